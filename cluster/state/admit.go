package state

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
)

// Admit refuses a command that Apply would carry out, but that no proposer may have. Apply cannot
// do this: its results at released levels are frozen. The leader calls Admit for every command. So
// does the node that takes a command by HTTP, because the leader may run an older release.
func (m *Map) Admit(c *Command) error {
	if _, repeated := m.Recent.find(c.ID); repeated {
		return nil // it gets its first outcome
	}
	switch {
	case c.CreateVDI != nil:
		return m.admitCreate(c.CreateVDI)
	case c.CloseVDI != nil:
		names := append([]string{c.CloseVDI.Name}, c.CloseVDI.Also...)
		if slices.Sort(names); len(slices.Compact(names)) <= len(c.CloseVDI.Also) {
			return refuse(Invalid, "a group snapshot names a VDI twice")
		}
	case c.AlterCopy != nil:
		return m.admitAlter(c.AlterCopy)
	case c.DefaultCopies != nil:
		return m.CheckNew(c.DefaultCopies.Copies, c.DefaultCopies.Code, c.DefaultCopies.Class)
	case (c.SetUser != nil || c.SetGrants != nil || c.SetPublic != nil) && m.Formatted() && m.Trust == nil:
		// Anybody could plant an administrator for the day when the cluster is secured.
		return refuse(Invalid, "this cluster is not secure, so it has no users")
	case c.SetTenant != nil && m.Formatted() && m.Trust == nil:
		return refuse(Invalid, "this cluster is not secure, so it has no tenants")
	case c.SetTenant != nil:
		return m.admitTerms(c.SetTenant)
	case c.NodeOut != nil && c.NodeOut.Remove:
		return cmp.Or(m.admitRemoval(c.NodeOut.Node), m.admitPortalRemoval(c.NodeOut.Node))
	case c.RestoreVDI != nil:
		return m.admitRestore(c.RestoreVDI)
	case c.AddPool != nil:
		return m.CheckCopies(c.AddPool.Copies)
	}
	return nil
}

// admitCreate lets a copy or a restore keep the number of copies of its source, also after nodes
// were removed.
func (m *Map) admitCreate(c *CreateVDI) error {
	if _, staged := cutRestoring(c.Name); staged && m.Formatted() && c.Copies != 0 &&
		m.poolFor(m.Pools[m.DefaultPool].Layout().With(c.Copies, c.Code, c.Class), 0) != nil {
		return nil
	}
	return m.CheckNew(c.Copies, c.Code, c.Class)
}

// CheckNew refuses what the cluster cannot hold, if a new VDI asks for these changes to the default
// layout.
func (m *Map) CheckNew(copies int, code *Coding, class string) error {
	return m.checkChange(m.Pool(m.DefaultPool), copies, code, class)
}

func (m *Map) checkChange(like *Pool, copies int, code *Coding, class string) error {
	return cmp.Or(m.admitCode(like, copies, code, class), m.CheckCopies(copies), m.checkClass(like, class, copies))
}

// admitAlter always lets a transfer between classes or codes turn back, whatever drives are left.
func (m *Map) admitAlter(c *AlterCopy) error {
	if v := m.Working(c.Name); v != nil {
		from, next := m.Pools[v.Pool], m.Destination(v)
		if from == next || next.Layout().With(c.Copies, c.Code, c.Class) != from.Layout() {
			return m.checkChange(next, c.Copies, c.Code, c.Class)
		}
	}
	return m.CheckCopies(c.Copies)
}

// CheckCopies refuses more copies than there are nodes that store data. The groups of such a pool
// would be degraded permanently.
func (m *Map) CheckCopies(copies int) error {
	nodes := 0
	for _, n := range m.Nodes {
		if n.VNodes > 0 && !n.Removed {
			nodes++
		}
	}
	if m.Formatted() && copies > nodes {
		return refuse(Invalid, "number of copies (%d) is larger than number of nodes (%d)", copies, nodes)
	}
	return nil
}

// AdmitName refuses a command that gives a VDI a new name with spaces, or the name "." or "..". It
// applies to commands that come by HTTP. The leader does not call it: the original protocol allows
// spaces, and a restore or an import must be able to keep a name.
func (m *Map) AdmitName(c *Command) error {
	name := ""
	switch {
	case c.CreateVDI != nil:
		name = c.CreateVDI.Name
	case c.CloneVDI != nil && c.CloneVDI.New != c.CloneVDI.Name:
		name = c.CloneVDI.New
	case c.RenameVDI != nil:
		name = c.RenameVDI.New
	case c.Undelete != nil && c.Undelete.Snap == "":
		name = c.Undelete.As
	}
	_, repeated := m.Recent.find(c.ID)
	if _, staged := cutRestoring(name); staged || repeated {
		return nil
	}
	return cmp.Or(checkNoSpaces(name), CheckNoDots(name))
}

// CheckNewName is CheckName for a name that a user chooses. Existing VDIs may have spaces in their
// names (AdmitName), or be called "." or "..".
func CheckNewName(name string) error {
	return cmp.Or(CheckName(name), checkNoSpaces(name), CheckNoDots(name))
}

// CheckNoDots refuses the names that HTTP clients remove from the path of a URL.
func CheckNoDots(name string) error {
	if name == "." || name == ".." {
		return refuse(Invalid, "Invalid VDI name %q: it cannot be part of a URL", name)
	}
	return nil
}

func checkNoSpaces(name string) error {
	if strings.ContainsFunc(name, unicode.IsSpace) {
		return refuse(Invalid, "Invalid VDI name %.255q: it must not contain spaces", name)
	}
	return nil
}
