package state

import (
	"cmp"
	"slices"
	"strings"
)

// Scope names the disks that a client follows in place of the whole cluster. It only grows: a disk
// that has had one of the names stays in it through renames and rollbacks. With sorts its lists,
// which the other methods require.
type Scope struct {
	Names []string `json:"names"`
	// Disks are the identities (VDI.Disk) that these names have had. They find a disk that was
	// renamed while the client was disconnected.
	Disks []uint64 `json:"disks,omitempty"`
	// Client has all its sessions in the scope, and those of its links, whose ids begin with
	// "CLIENT+".
	Client string `json:"client,omitempty"`
}

// Covers reports whether v is a working VDI or a snapshot of a disk in the scope. v may be nil.
func (s Scope) Covers(v *VDI) bool {
	return v != nil && v.State != Deleted && (inSorted(s.Names, v.Name) || inSorted(s.Disks, v.Disk))
}

// CoversSession reports whether a session is the client's, or uses a disk of m that s covers.
func (s Scope) CoversSession(m *Map, ses *Session) bool {
	return s.owns(ses) || s.Covers(m.VDI(ses.Vid))
}

func (s Scope) owns(ses *Session) bool {
	rest, ok := strings.CutPrefix(ses.Client, s.Client)
	return ok && s.Client != "" && (rest == "" || rest[0] == '+')
}

// With returns s with the names and identities that its disks have in some entries of m. It must
// be given all entries once, and from then on at least those that have changed.
func (s Scope) With(m *Map, entries []*VDI) Scope {
	if !slices.IsSorted(s.Names) || !slices.IsSorted(s.Disks) {
		s.Names, s.Disks = slices.Sorted(slices.Values(s.Names)), slices.Sorted(slices.Values(s.Disks))
	}
	for _, v := range entries {
		if !s.Covers(v) {
			continue
		}
		s.Disks = withOnce(s.Disks, v.Disk)
		if !inSorted(s.Names, v.Name) {
			s.Names = withOnce(s.Names, v.Name)
			for _, other := range m.named(v.Name) {
				s.Disks = withOnce(s.Disks, other.Disk)
			}
		}
	}
	return s
}

func inSorted[T cmp.Ordered](list []T, x T) bool {
	_, found := slices.BinarySearch(list, x)
	return found
}

// withOnce returns a sorted list that has x, and leaves the given one as it is.
func withOnce[T cmp.Ordered](list []T, x T) []T {
	if i, found := slices.BinarySearch(list, x); !found {
		return slices.Insert(slices.Clip(list), i, x)
	}
	return list
}

// named returns the snapshots and the working VDI of a name.
func (m *Map) named(name string) []*VDI {
	list := m.Snapshots(name)
	if v := m.Working(name); v != nil {
		list = append(list, v)
	}
	return list
}

// DiskView is the map with only the disks that a scope names, their snapshots, ancestors and
// sessions, and the sessions of its client. Below an operator it is a part of View(u). u is nil for
// a caller that has all rights. The cost does not depend on the number of other VDIs.
func (m *Map) DiskView(u *User, s Scope) *Map {
	shown, roots := map[uint32]*VDI{}, map[uint32]bool{}
	for _, name := range s.Names {
		for _, v := range m.named(name) {
			shown[v.Vid] = v
		}
	}
	view := m.outline(&User{})
	view.Access, view.Tenants, view.Trust, view.Lineage = m.Access, m.Tenants, m.Trust, m.Lineage
	for _, ses := range m.Sessions {
		if shown[ses.Vid] != nil || s.owns(ses) {
			view.Sessions = append(view.Sessions, ses)
		}
	}
	for _, ses := range view.Sessions {
		shown[ses.Vid] = m.VDI(ses.Vid)
	}
	for _, v := range byVid(shown) {
		roots[v.Root] = true
		for a := m.VDI(v.Parent); a != nil && shown[a.Vid] == nil; a = m.VDI(a.Parent) {
			shown[a.Vid] = a
		}
	}
	view.VDIs = byVid(shown)
	view.Mirrors, view.Exports = m.mirrorsOf(view.VDIs), m.exportsOf(view.VDIs)
	view.Transfers = nil
	for _, t := range m.Transfers {
		if roots[t.Root] {
			view.Transfers = append(view.Transfers, t)
		}
	}
	if view = view.indexed(); u != nil && !u.Operates() {
		view = view.View(u)
	}
	view.dir.scope = &s
	return view
}

// AsDiskView checks the fields of a DiskView that came from a node, and returns them as a Map that
// can be used. s is the scope that the client has asked for. last is its previous view, or nil; the
// groups that m shares with it are not checked again.
func (m *Map) AsDiskView(s Scope, last *Map) (*Map, error) {
	view := *m
	if err := view.deriveAfter(last); err != nil {
		return nil, err
	}
	view.dir.scope = new(s.With(&view, view.VDIs))
	return &view, nil
}

// IsDiskView reports whether m has only the disks of a Scope.
func (m *Map) IsDiskView() bool { return m.dir != nil && m.dir.scope != nil }

// OutOfScope reports whether m is a DiskView that does not follow this name.
func (m *Map) OutOfScope(name string) bool {
	return m.IsDiskView() && !slices.Contains(m.dir.scope.Names, name)
}
