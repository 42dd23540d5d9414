package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// A drive has a class, such as ssd or hdd. A pool with a class keeps its groups on drives of that
// class, and a pool without one on all drives. Classes need level 3.

// AnyClass stands for "no class" in commands, where an empty class means "not specified".
const AnyClass = "any"

const classBytesMax = 32

// SetClass gives a drive a class, in place of the one that its node reports.
type SetClass struct {
	Disk  string // its UUID
	Class string // "": the one that its node reports
}

// CheckClassName refuses what cannot be the name of a class.
func CheckClassName(class string) error {
	if class == "" || len(class) > classBytesMax || class[0] == '-' || strings.Trim(class, "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
		return refuse(Invalid, "Invalid class %.40q: use a name like ssd, with up to %d lowercase letters, digits, - and _", class, classBytesMax)
	}
	return nil
}

// CheckDriveClass is CheckClassName for the class of a drive, which cannot be AnyClass.
func CheckDriveClass(class string) error {
	if class == AnyClass {
		return refuse(Invalid, "Invalid class %q for a drive: it stands for all drives", class)
	}
	return CheckClassName(class)
}

// ClassOf is the class of one of the node's drives; "": the node has not reported it yet.
func (n *Node) ClassOf(d Disk) string { return cmp.Or(n.Classes[d.UUID], d.Class) }

// HasClass reports whether the node has a working drive of a class. Every node has the empty class.
func (n *Node) HasClass(class string) bool {
	return class == "" || slices.ContainsFunc(n.Disks, func(d Disk) bool { return n.ClassOf(d) == class })
}

// ClassOf is the class of a VDI's pool. It changes when a transfer ends.
func (m *Map) ClassOf(v *VDI) string { return m.Pools[v.Pool].Class }

// Classes lists the classes of the drives of all nodes that store data, sorted.
func (m *Map) Classes() []string {
	var list []string
	for _, n := range m.Nodes {
		for _, d := range n.Disks {
			if class := n.ClassOf(d); class != "" && n.VNodes > 0 && !n.Removed {
				list = append(list, class)
			}
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// classOr is the class that a command asks for, as pools have it.
func classOr(asked, otherwise string) string {
	if asked == AnyClass {
		return ""
	}
	return cmp.Or(asked, otherwise)
}

// CheckClass refuses a class for a new VDI if too few nodes have drives of it. An empty class and 0
// copies mean the cluster's defaults.
func (m *Map) CheckClass(class string, copies int) error {
	return m.checkClass(m.Pool(m.DefaultPool), class, copies)
}

// checkClass is CheckClass with the defaults of another pool, which may be nil.
func (m *Map) checkClass(like *Pool, class string, copies int) error {
	if like == nil || class == "" && (copies == 0 || like.Class == "") {
		return nil
	}
	if class != "" {
		if err := CheckClassName(class); err != nil {
			return err
		}
	}
	if !m.AtLevel(3) {
		return refuse(Invalid, "drive classes need level 3 and the cluster is at %d: `sheep cluster upgrade` raises it", m.Level())
	}
	class, copies = classOr(class, like.Class), cmp.Or(copies, like.Copies)
	nodes := 0
	for _, n := range m.Nodes {
		if n.VNodes > 0 && !n.Removed && n.HasClass(class) {
			nodes++
		}
	}
	switch {
	case class == "" || nodes >= copies:
		return nil
	case nodes == 0:
		return refuse(Invalid, "no drive has the class %s (the classes are: %s)", class, cmp.Or(strings.Join(m.Classes(), ", "), "none yet"))
	}
	return refuse(Invalid, "number of copies (%d) is larger than number of nodes with %s drives (%d)", copies, class, nodes)
}

// setClass changes the class of a drive. Its node then moves the groups that do not belong there.
func (e *edit) setClass(c *SetClass) *Error {
	if c.Class != "" {
		if err := CheckDriveClass(c.Class); err != nil {
			return asError(err)
		}
	}
	i := slices.IndexFunc(e.m.Nodes, func(n *Node) bool { return !n.Removed && holdsDisk(n.Disks, c.Disk) })
	if i < 0 {
		return refuse(Missing, "no node has a working drive %.60q: a path names a drive only at its own node", c.Disk)
	}
	n := e.node(NodeID(i))
	classes := map[string]string{}
	maps.Copy(classes, n.Classes)
	if len(classes) >= disksMax { // until then, drives that are missing keep their classes
		maps.DeleteFunc(classes, func(uuid, _ string) bool { return !holdsDisk(n.Disks, uuid) })
	}
	if classes[c.Disk] = c.Class; c.Class == "" {
		delete(classes, c.Disk)
	}
	if n.Classes = classes; len(classes) == 0 {
		n.Classes = nil
	}
	e.res.Node = n.ID
	e.drivesChanged(n.ID)
	return nil
}

// withClasses copies a node's list of drives. Those without a class keep the one that they had: a
// node may not know the cluster's level when it registers, so it reports classes afterwards.
func withClasses(disks, before []Disk) []Disk {
	disks = slices.Clone(disks)
	for i, d := range disks {
		if j := slices.IndexFunc(before, func(o Disk) bool { return o.UUID == d.UUID }); j >= 0 && d.Class == "" {
			disks[i].Class = before[j].Class
		}
	}
	return disks
}
