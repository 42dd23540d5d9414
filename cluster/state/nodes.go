package state

import (
	"slices"
	"unicode/utf8"
)

const (
	vnodesMax    = 1 << 20
	wordBytesMax = 255 // of addresses, zones, identities
)

// register makes a node or a node's new incarnation known (R5, R6).
func (e *edit) register(c *Register) *Error {
	if err := c.check(); err != nil {
		return err
	}
	if c.Cluster != "" && c.Cluster != e.m.Cluster {
		return refuse(Wrong, "the directory belongs to cluster %s, this one is %q", c.Cluster, e.m.Cluster)
	}
	if err := e.m.CheckReplaced(c.UUID); err != nil {
		return err
	}
	n := e.m.NodeByUUID(c.UUID)
	if n == nil && c.Replaces != "" {
		return e.replaceNode(c)
	}
	if err := e.checkDisks(n, c.Disks); err != nil {
		return err
	}
	if err := e.registerKey(c); err != nil {
		return err
	}
	if n == nil {
		return e.newNode(c)
	}
	e.res.Node = n.ID
	switch {
	case n.Removed:
		return refuse(Wrong, "node %d was removed from this cluster: %s", n.ID, e.m.removedAdvice("empty its directory to join anew"))
	case n.Inc == c.Inc && n.Ended:
		return refuse(Stale, "incarnation %x of node %d has ended: take a new one", c.Inc, n.ID)
	case n.Inc == c.Inc:
		e.update(n.ID, c)
		return nil
	case c.Diverged && n.Ended && e.m.MissedRescue(n.ID):
		// It returns from another history, so it may not know this one's incarnation.
	case n.Inc != c.PrevInc && !slices.Contains(c.History, n.Inc):
		return refuse(Wrong, "the directory is not node %d's latest: it does not know incarnation %x (an older copy, or a second daemon with a copy of it)", n.ID, n.Inc)
	case !n.Ended && n.Boot != c.Boot && slices.Contains(c.Leased, Member{n.ID, n.Inc}):
		// A process of the same boot holds the directory's lock, so its predecessor is dead. After
		// a reboot, or on another machine, the lease alone counts (R8).
		return refuse(Busy, "node %d still has a lease, given to it on another machine or before a reboot: wait until it ends", n.ID)
	}
	e.newIncarnation(n.ID, c)
	return nil
}

func (c *Register) check() *Error {
	for _, s := range [...]string{c.UUID, c.Addr, c.Gossip, c.NBD, c.Zone, c.Cluster, c.Boot} {
		if len(s) > wordBytesMax || !utf8.ValidString(s) {
			return refuse(Invalid, "register: %.40q… is too long or not UTF-8", s)
		}
	}
	switch {
	case c.UUID == "":
		return refuse(Invalid, "register: a node needs an identity")
	case c.Inc == 0:
		return refuse(Invalid, "register: a node needs an incarnation")
	case c.VNodes < 0 || c.VNodes > vnodesMax:
		return refuse(Invalid, "register: %d vnodes, allowed are 0 to %d", c.VNodes, vnodesMax)
	}
	return nil
}

func (e *edit) newNode(c *Register) *Error {
	if c.Cluster != "" {
		return refuse(Wrong, "the directory was part of this cluster, which does not know it (%s)", c.UUID)
	}
	id := e.m.NextNode
	e.m.NextNode++
	e.m.Nodes, e.ownNodes = append(slices.Clip(slices.Clone(e.m.Nodes)), &Node{ID: id, UUID: c.UUID, Since: e.now}), true
	e.res.Node = id
	e.update(id, c)
	return nil
}

// update notes what a registration says about a node. If the node is new, or has another weight or
// zone, groups are given out anew.
func (e *edit) update(id NodeID, c *Register) {
	n := e.node(id)
	moved := n.Zone != c.Zone || n.VNodes != c.VNodes
	n.Addr, n.Gossip, n.NBD, n.Zone, n.VNodes, n.Disk, n.Inc, n.Boot = c.Addr, c.Gossip, c.NBD, c.Zone, c.VNodes, c.Disk, c.Inc, c.Boot
	n.Disks, n.Diverged = withClasses(c.Disks, n.Disks), c.Diverged
	if moved {
		e.retarget()
	} else {
		e.drivesChanged(id)
	}
}

func (e *edit) newIncarnation(id NodeID, c *Register) {
	n := e.node(id)
	if n.Up {
		e.nodesMoved = true
	}
	n.Up, n.Ended, n.Since = false, false, e.now
	e.releaseSessions(func(s *Session) bool { return s.Holder.Node == id && s.Holder.Inc != c.Inc })
	e.update(id, c)
	e.settleAll(c.Leased, func(touched NodeID) bool { return touched == id })
	if e.m.AtLevel(2) {
		e.node(id).Kept = e.named(id, c.Kept)
		e.oldReturned(id)
	}
}

// named are the incarnations of a node that sets name.
func (e *edit) named(id NodeID, incs []uint64) (list []uint64) {
	for _, g := range e.m.Groups {
		for _, b := range g.InSync {
			if b.Node == id && !slices.Contains(list, b.Inc) && slices.Contains(incs, b.Inc) {
				list = append(list, b.Inc)
			}
		}
	}
	return list
}

// ended ends incarnations (R8).
func (e *edit) ended(c *Ended) *Error {
	var over []NodeID
	known := false
	for _, b := range c.Members {
		n := e.m.Node(b.Node)
		if n == nil || n.Inc != b.Inc {
			continue
		}
		known = true
		if n.Ended || c.IfDown && n.Up {
			continue
		}
		n = e.node(b.Node)
		if n.Up {
			e.nodesMoved = true
		}
		n.Up, n.Ended, n.Since = false, true, e.now
		over = append(over, b.Node)
	}
	if !known {
		return refuse(Stale, "these incarnations were followed by others already")
	}
	e.releaseSessions(func(s *Session) bool { return s.Holder.Node != NoNode && !e.m.Intact(s.Holder) })
	e.settleAll(c.Leased, func(id NodeID) bool { return slices.Contains(over, id) })
	return nil
}

// inService says that members got their first lease.
func (e *edit) inService(c *InService) *Error {
	known, back := false, false
	for _, b := range c.Members {
		if !e.m.Intact(b) {
			continue
		}
		known = true
		n := e.m.Nodes[b.Node]
		if n.Up {
			continue
		}
		n = e.node(b.Node)
		n.Up, n.Since = true, e.now
		n.endRestart()
		e.nodesMoved = true
		if n.Out && !n.Draining { // it was down for long; a drained node stays out
			n.Out, back = false, true
		}
	}
	if !known {
		return refuse(Stale, "these incarnations have ended")
	}
	if back {
		e.retarget()
	}
	e.settleAll(c.Leased, func(NodeID) bool { return false })
	return nil
}

// nodeOut gives a node's groups to others, takes that back, drains or removes it.
func (e *edit) nodeOut(c *NodeOut) *Error {
	n := e.m.Node(c.Node)
	if n == nil || n.Removed {
		return refuse(Missing, "no node %d", c.Node)
	}
	if c.Remove {
		return e.removeNode(n.ID)
	}
	if c.IfDown && n.Up {
		return refuse(Busy, "node %d is in service again", n.ID)
	}
	out := c.Out || c.Drain
	if n.Out == out && n.Draining == c.Drain {
		return nil
	}
	if out && e.storesAlone(n.ID) {
		return refuse(Busy, "node %s is the only one that stores: add another first", e.m.NodeName(n.ID))
	}
	n = e.node(n.ID)
	n.Out, n.Draining = out, c.Drain
	e.retarget()
	return nil
}

func (e *edit) storesAlone(id NodeID) bool {
	return e.m.Formatted() && !slices.ContainsFunc(e.m.Nodes, func(n *Node) bool { return n.ID != id && n.stores() })
}

// removeNode forgets a node for ever. One that is still alive and needed is drained first.
func (e *edit) removeNode(id NodeID) *Error {
	if err := e.mayRemove(id); err != nil {
		return err
	}
	n := e.m.Nodes[id]
	if n.Up {
		e.nodesMoved = true
	}
	n = e.node(id)
	n.Up, n.Out, n.Removed, n.Ended, n.Since = false, true, true, true, e.now
	n.Maintenance = nil
	e.distrust(n.UUID)
	e.releaseSessions(func(s *Session) bool { return s.Holder.Node == id })
	for i, g := range e.m.Groups {
		if g.KeepsOld(id) {
			e.group(i) // keepOld forgets the copy
		}
		if g.HoldsShards(id) {
			e.dropHolders(i, func(holder NodeID) bool { return holder == id })
		}
		if !slices.ContainsFunc(g.InSync, func(b Member) bool { return b.Node == id }) {
			continue
		}
		g = e.group(i)
		g.InSync = slices.DeleteFunc(slices.Clone(g.InSync), func(b Member) bool { return b.Node == id })
		g.Back = slices.DeleteFunc(slices.Clone(g.Back), func(b Member) bool { return b.Node == id })
		if len(g.Back) == 0 {
			g.Back = nil
		}
	}
	e.retarget()
	return nil
}

// mayRemove refuses to remove a node that is needed.
func (e *edit) mayRemove(id NodeID) *Error {
	if e.m.AtLevel(2) {
		return e.m.Removal(id).refuse(e.m.Nodes[id], e.m.NodeName(id))
	}
	var in, alone int
	for _, g := range e.m.Groups {
		if slices.ContainsFunc(g.InSync, func(b Member) bool { return b.Node == id }) {
			in++
			if len(g.InSync) == 1 {
				alone++
			}
		}
	}
	n := e.m.Nodes[id]
	switch {
	case alone > 0:
		return refuse(Busy, "node %d holds the only current copy of %d groups: bring it back, or `sheep cluster recover force` gives them up", id, alone)
	case in > 0 && !n.Ended:
		return refuse(Busy, "node %d is still in sync for %d groups: `sheep node drain %d` first", id, in, id)
	}
	return nil
}
