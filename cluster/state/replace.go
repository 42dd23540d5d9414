package state

import "slices"

// A node that has lost its first directory comes back with its old number and a new UUID
// (docs/design/replacement.md). Sets and targets name numbers, so the copies on its other drives
// still count. Raft and the list of keys name UUIDs, so there it is a new node.

// NodeEverOf finds the node that has this UUID, or had it before it was replaced; nil if none does.
func (m *Map) NodeEverOf(uuid string) *Node {
	for _, n := range m.Nodes {
		if n.UUID == uuid || slices.Contains(n.Former, uuid) {
			return n
		}
	}
	return nil
}

// CheckReplaced refuses a UUID that was replaced.
func (m *Map) CheckReplaced(uuid string) *Error {
	if n := m.NodeEverOf(uuid); n != nil && n.UUID != uuid {
		return refuse(Wrong, "this first directory of node %d was replaced and cannot be used again: start the node on its new one", n.ID)
	}
	return nil
}

// replaceNode registers a new UUID as the next incarnation of the node that it replaces.
func (e *edit) replaceNode(c *Register) *Error {
	old := e.m.NodeByUUID(c.Replaces)
	switch {
	case old == nil || old.Removed:
		return refuse(Wrong, "node %.40q, which this one replaces, was removed or replaced meanwhile", c.Replaces)
	case !slices.Contains(c.History, old.Inc) || c.Inc == old.Inc:
		return refuse(Wrong, "the drives are not node %d's latest: they do not know incarnation %x", old.ID, old.Inc)
	case !old.Ended:
		return refuse(Busy, "node %d may still be running: wait until its lease ends", old.ID)
	}
	if err := e.checkDisks(old, c.Disks); err != nil {
		return err
	}
	if err := e.registerKey(c); err != nil {
		return err
	}
	e.distrust(old.UUID)
	n := e.node(old.ID)
	n.UUID, n.Former = c.UUID, append(slices.Clip(n.Former), c.Replaces)
	e.res.Node = n.ID
	e.newIncarnation(n.ID, c)
	e.node(n.ID).Kept = nil // nothing says whether unflushed writes survived
	return nil
}
