package state

import (
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// A name can pass to another VDI between the moment at which a proposer decides and the one at
// which its command is applied. From level 12 on, a command can say which VDI it means:
//
//	UID    8c1f04d2a97be350        the disk, for its whole life
//	ETag   8c1f04d2a97be350.4711   the disk, until its next change
//
// A command that has been applied with an ETag changes that ETag, so it is refused if it comes
// again. No request is remembered for that.

// Precondition is what must be true of a VDI for a command to be applied.
type Precondition struct {
	Name string
	// Match is the VDI's UID or its ETag.
	Match string
	// Snap, if set, is a tag that must still mean the snapshot with the number SnapID.
	Snap   string `json:",omitempty"`
	SnapID uint32 `json:",omitempty"`
	// SessGen, if set, requires that no other writer has opened the VDI since (VDI.SessGen).
	SessGen uint64 `json:",omitempty"`
}

// UID tells the disk of a name from all others, also if only its snapshots are left. It is "" if
// there is no such disk, and below level 12.
func (m *Map) UID(name string) string {
	if v := m.Working(name); v != nil {
		return v.UID
	}
	n := m.dir.naming(name)
	outlived := n != nil && len(n.snaps) > 0 && !m.hidesWorking(name)
	if !outlived || !m.AtLevel(12) {
		return ""
	}
	for _, vid := range n.snaps {
		if s := m.VDI(vid); s.UID != "" {
			return s.UID
		}
	}
	return uidOf(name, m.VDI(n.snaps[0]).RootGen) // it was deleted before it had one
}

// ETag is the UID of a name with the revision of its disk; "" if there is no UID.
func (m *Map) ETag(name string) string {
	uid, revision := m.UID(name), uint64(0)
	if uid == "" {
		return ""
	}
	if v := m.Working(name); v != nil {
		revision = v.Revision
	}
	return fmt.Sprint(uid, ".", revision)
}

// SameVDI returns p without what it requires beyond the UID.
func (p Precondition) SameVDI() Precondition {
	uid, _, _ := strings.Cut(p.Match, ".")
	return Precondition{Name: p.Name, Match: uid}
}

// IsETag reports whether p names an ETag, which a successful command renews.
func (p Precondition) IsETag() bool { return p.Match != p.SameVDI().Match }

// Check refuses a map in which p does not hold.
func (p Precondition) Check(m *Map) error {
	uid, v := m.UID(p.Name), m.Newest(p.Name)
	switch {
	case v == nil:
		return refuse(Missing, textNoVDI)
	case uid == "" || uid != p.SameVDI().Match:
		return refuse(Changed, "the name %s belongs to another VDI than the one that was meant", p.Name)
	case p.Match != uid && p.Match != m.ETag(p.Name):
		return refuse(Changed, "VDI %s has changed since it was read", p.Name)
	case p.SessGen != 0 && p.SessGen != v.SessGen:
		return refuse(Changed, "VDI %s has another writer by now", p.Name)
	case p.Snap == "":
		return nil
	}
	s, err := m.Lookup(p.Name, p.Snap)
	if err == nil && s.SnapID != p.SnapID {
		return refuse(Changed, "%s is another snapshot than the one that was meant", s.Address())
	}
	return err
}

// Preconditions are those of a command. The list is behind a pointer, so that commands stay
// comparable.
type Preconditions struct {
	VDIs *[]Precondition `json:"vdis"`
}

// List returns the preconditions.
func (p Preconditions) List() []Precondition {
	if p.VDIs == nil {
		return nil
	}
	return *p.VDIs
}

// And returns p with more preconditions.
func (p Preconditions) And(more ...Precondition) Preconditions {
	if len(more) == 0 {
		return p
	}
	return Preconditions{new(slices.Concat(p.List(), more))}
}

// spendETags follows a command that was applied, so that its ETags match no second time.
func (e *edit) spendETags(c *Command) {
	for _, p := range c.If.List() {
		if p.IsETag() {
			e.revise(p.Name)
		}
	}
}

// revise gives the working VDI of a name, if there is one, a new ETag.
func (e *edit) revise(name string) {
	if v := e.m.Working(name); v != nil && v.UID != "" && v.Revision != e.index {
		v = e.vdi(v.Vid)
		v.Revision = e.index
		e.putVDI(v)
	}
}

// identify gives a working VDI that is being put its UID, if it is new, and its revision.
func (e *edit) identify(v *VDI) {
	if v.State > Closing || !e.m.AtLevel(12) {
		return
	}
	was := e.old.Working(v.Name)
	if v == was {
		return
	}
	if v.UID == "" {
		v.UID = uidOf(e.index, e.now.UnixNano(), v.Vid)
	}
	if was != nil && sameRevision(was, v) {
		v.Revision = max(v.Revision, was.Revision)
	} else {
		v.Revision = e.index
	}
}

// sameRevision ignores what happens at any time by itself: guests come and go, and rules, backups
// and mirrors take snapshots.
func sameRevision(a, b *VDI) bool {
	of := func(v *VDI) []any {
		return []any{v.UID, v.Disk, v.Size, v.Shared, v.Handover, v.Encryption, v.Settings, v.Attributes}
	}
	return reflect.DeepEqual(of(a), of(b))
}

func uidOf(parts ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, parts...))
	return fmt.Sprintf("%x", sum[:8])
}

// identifyAll gives the VDIs of a cluster that has just reached level 12 their UIDs.
func (e *edit) identifyAll() {
	for _, v := range e.m.VDIs {
		if v.State <= Closing {
			e.putVDI(e.vdi(v.Vid))
		}
	}
}

// leaveUID passes the UID of a VDI that was just deleted to the snapshots that outlive it.
func (e *edit) leaveUID(was *VDI) {
	if was.SnapID != 0 || was.UID == "" {
		return
	}
	for _, s := range e.m.Snapshots(was.Name) {
		s = e.vdi(s.Vid)
		s.UID = was.UID
		e.putVDI(s)
	}
}
