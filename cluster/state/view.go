package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
)

// A view is the part of the map that a user below an operator sees. Commands cannot be applied to
// it, and they name other users' disks. So a watcher gets its view once, and then what differs.

// View is the map with only the disks that the user's grants name, their ancestors, their sessions
// and the ceilings of their tenants.
func (m *Map) View(u *User) *Map {
	if u.Tenant != "" {
		return m.tenantView(u)
	}
	shown := map[uint32]*VDI{}
	show := func(v *VDI) {
		for ; v != nil && shown[v.Vid] == nil; v = m.VDI(v.Parent) {
			shown[v.Vid] = u.sees(v)
		}
	}
	for _, v := range m.VDIs {
		if v.State != Deleted && u.Knows(v.Name) {
			show(v)
		}
	}
	view := m.outline(u)
	for _, s := range m.Sessions {
		if v := m.VDI(s.Vid); u.Owns(s.Client) || v.State != Deleted && u.Knows(v.Name) {
			show(v)
			view.Sessions = append(view.Sessions, s)
		}
	}
	view.VDIs = byVid(shown)
	view.Tenants = m.ceilingsOf(view.VDIs)
	view.Mirrors = m.mirrorsOf(view.VDIs)
	view.Exports = slices.DeleteFunc(m.exportsOf(view.VDIs), func(x *Export) bool { return u.RightTo(m.VDI(x.Vid).Name) < MayWrite })
	return view.indexed()
}

// Listing is the map for a reader: it has all disks and sessions.
func (m *Map) Listing(u *User) *Map {
	view := m.outline(u)
	view.Epochs, view.Sessions, view.VDIs, view.Mirrors = m.Epochs, m.Sessions, slices.Clone(m.VDIs), m.Mirrors
	view.Tenants = m.Tenants
	view.Exports = m.Exports
	for i, v := range view.VDIs {
		view.VDIs[i] = u.sees(v)
	}
	return view.indexed()
}

// Hides says that m is a view which leaves out any disk of this name.
func (m *Map) Hides(name string) bool {
	u := m.Access.User(m.Access.Viewer)
	return u != nil && !u.Knows(name) || m.OutOfScope(name)
}

// sees is v without its attributes and its wrapped key, unless a grant names it. No grant names
// what is in the trash, because its name may have passed to another user.
func (u *User) sees(v *VDI) *VDI {
	if v.Trash == nil && (v.Attributes == nil && v.Encryption == nil || u.Knows(v.Name)) {
		return v
	}
	bare := *v
	if v.Trash != nil {
		bare.Trash = new(*v.Trash)
		bare.Trash.Attributes = nil
	}
	if bare.Attributes = nil; v.Encryption != nil {
		bare.Encryption = new(*v.Encryption)
		bare.Encryption.Wrapped = "hidden"
	}
	return &bare
}

// outline is what every user sees. It names each field, so a new one stays hidden.
func (m *Map) outline(u *User) *Map {
	return &Map{
		Index: m.Index, Raised: m.Raised, Cluster: m.Cluster, Created: m.Created, Epoch: m.Epoch, Settings: m.Settings,
		Pools: m.Pools, Nodes: m.Nodes, Groups: m.Groups, ShutDown: m.ShutDown, NextNode: m.NextNode, NextSess: m.NextSess,
		FirstTerm: m.FirstTerm, DefaultPool: m.DefaultPool, Transfers: m.Transfers, TrashClock: m.TrashClock,
		Access: Access{Users: []*User{u}, Viewer: u.Name}, Trust: m.Trust.Public(), Rescues: m.Rescues,
		Lineage: m.History().Recent().Marks, starts: m.starts,
	}
}

// indexed makes the index of a part of a valid map. Unlike derive it checks nothing again.
func (m *Map) indexed() *Map {
	m.dir = newIndex()
	for _, v := range m.VDIs {
		m.dir.vids.put(v.Vid, &node{vdi: v})
	}
	if err := m.dir.fill(m.VDIs); err != nil {
		panic(fmt.Sprintf("a part of map %d: %v", m.Index, err))
	}
	return m
}

func byVid(set map[uint32]*VDI) []*VDI {
	return slices.SortedFunc(maps.Values(set), func(a, b *VDI) int { return cmp.Compare(a.Vid, b.Vid) })
}

// viewChange leads from one view to the next.
type viewChange struct {
	Next Map      // with only the nodes, groups and VDIs that are new or changed
	Gone []uint32 // vids
}

// EncodeChange writes what differs between two views of one cluster. Maps share what stays the
// same, so it compares pointers.
func EncodeChange(old, next *Map) ([]byte, error) {
	c := viewChange{Next: *next}
	c.Next.Nodes = slices.DeleteFunc(slices.Clone(next.Nodes), func(n *Node) bool { return n == old.Node(n.ID) })
	c.Next.Groups = slices.DeleteFunc(slices.Clone(next.Groups), func(g *Group) bool { return g == old.Group(g.ID) })
	c.Next.VDIs = slices.DeleteFunc(slices.Clone(next.VDIs), func(v *VDI) bool {
		was := old.VDI(v.Vid)
		return v == was || reflect.DeepEqual(v, was) // a view has its own copies of what it disguises
	})
	for _, v := range old.VDIs {
		if next.VDI(v.Vid) == nil {
			c.Gone = append(c.Gone, v.Vid)
		}
	}
	return encode("view", next.Level(), &c)
}

// ApplyChange makes the next view out of the last one and what EncodeChange wrote.
func ApplyChange(old *Map, encoded []byte) (*Map, error) {
	var c viewChange
	if err := decode("view", encoded, &c); err != nil {
		return nil, err
	}
	m := &c.Next
	if old == nil || old.Cluster != m.Cluster || slices.Contains(m.Nodes, nil) || slices.Contains(m.Pools, nil) || slices.Contains(m.Groups, nil) || slices.Contains(m.VDIs, nil) {
		return nil, errors.New("decode view: it does not follow the last one")
	}
	m.Nodes = overlay(old.Nodes, m.Nodes, func(n *Node) int { return int(n.ID) })
	m.Groups = overlay(old.Groups, m.Groups, func(g *Group) int { return old.groupAt(g.ID) })
	if removed := func(g *Group) bool { return m.GroupRemoved(g.ID) }; slices.ContainsFunc(m.Groups, removed) {
		m.Groups = slices.DeleteFunc(slices.Clone(m.Groups), removed)
	}
	set := map[uint32]*VDI{}
	for _, v := range slices.Concat(old.VDIs, m.VDIs) {
		set[v.Vid] = v
	}
	for _, vid := range c.Gone {
		delete(set, vid)
	}
	m.VDIs = byVid(set)
	if err := m.derive(); err != nil {
		return nil, fmt.Errorf("decode view at index %d: %w", m.Index, err)
	}
	return m, nil
}

// overlay puts changed entries into their places, and appends those that have none.
func overlay[T any](old, changed []T, place func(T) int) []T {
	if len(changed) == 0 {
		return old
	}
	list := slices.Clone(old)
	for _, x := range changed {
		if i := place(x); i >= 0 && i < len(old) {
			list[i] = x
		} else {
			list = append(list, x)
		}
	}
	return list
}
