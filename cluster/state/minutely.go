package state

import "slices"

// This file has the commands on minutely snapshots. Their rules are in
// docs/design/rewind.md.

// Transient reports whether v is a minutely snapshot that its VDI's rule deletes within hours.
// Lists leave those out, and they give way when space is short. Without a rule they stay, and so
// does a protected one.
func (m *Map) Transient(v *VDI) bool {
	if !v.Minutely || v.State != Frozen || v.Protected() {
		return false
	}
	work := m.Working(v.Name)
	return work != nil && work.Settings[SnapshotsSetting] != "" || work == nil && m.OutOfScope(v.Name)
}

// mayExpire reports whether the cluster may delete a snapshot by itself. v may be nil.
func (m *Map) mayExpire(v *VDI) bool { return v != nil && m.Transient(v) && m.ExportOf(v) == nil }

// closeMinutely carries out CloseVDI.Minutely. A refusal that will pass stops the whole batch, so
// that no guest is split (W1). A VDI that can have no more snapshots is left out.
func (e *edit) closeMinutely(c *CloseVDI) *Error {
	if v := e.m.Working(c.Name); v == nil || v.Gen != c.ByRule || c.Quiesce {
		return refuse(Stale, "%s is not due for a minutely snapshot", c.Name)
	}
	var all []*VDI
	for _, name := range append([]string{c.Name}, c.Also...) {
		work := e.m.Working(name)
		if work == nil || work.Quiesce != nil {
			return refuse(Stale, "%s is not due for a minutely snapshot", name)
		}
		switch v, err := e.close(name, &CloseVDI{Tag: c.Tag, ByRule: work.Gen}); {
		case err == nil:
			v.Minutely, all = true, append(all, v)
		case err.Code != Invalid:
			return err
		}
	}
	e.closeTogether(all)
	return nil
}

// mayBeWritten records that the contents of a working VDI may change from now on (W3).
func (e *edit) mayBeWritten(v *VDI) *VDI {
	if v.Unwritten || v.RolledBackTo != (VidGen{}) {
		v = e.vdi(v.Vid)
		v.Unwritten, v.RolledBackTo = false, VidGen{}
		e.putVDI(v)
	}
	return v
}

// ExpireMinutely purges minutely snapshots that their rules no longer keep. It skips all others.
type ExpireMinutely struct{ Snapshots []VidGen }

func (e *edit) expireMinutely(c *ExpireMinutely) *Error {
	e.expire(c.Snapshots)
	return nil
}

// expire returns the names of the VDIs that have lost a snapshot.
func (e *edit) expire(list []VidGen) (names []string) {
	for _, of := range list {
		if v := e.m.VDI(of.Vid); e.m.mayExpire(v) && v.Gen == of.Gen {
			e.putVDI(e.deleted(v.Vid))
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ShortNode is a node that has a nearly full drive, and the pools with data on that drive.
type ShortNode struct {
	Node  NodeID   `json:"node"`
	Pools []uint16 `json:"pools"`
}

// YieldHistory is a node's report that minutely snapshots have to give way to guests (W4). Without
// pools it says that the node has room again.
type YieldHistory struct {
	Node  NodeID
	Pools []uint16 `json:",omitempty"`
	// Snapshots are purged, as by ExpireMinutely.
	Snapshots []VidGen `json:",omitempty"`
}

func (e *edit) yieldHistory(c *YieldHistory) *Error {
	if e.m.Node(c.Node) == nil {
		return refuse(Missing, "no node %d", c.Node)
	}
	e.m.ShortNodes = nil
	for _, s := range e.old.ShortNodes {
		if s.Node != c.Node {
			e.m.ShortNodes = append(e.m.ShortNodes, s)
		}
	}
	if len(c.Pools) > 0 {
		e.m.ShortNodes = append(e.m.ShortNodes, ShortNode{c.Node, c.Pools})
	}
	for _, name := range e.expire(c.Snapshots) {
		v := e.vdi(e.m.Working(name).Vid)
		v.Shortened = e.now
		e.putVDI(v)
	}
	return nil
}

// HistoryPauses reports whether a working VDI gets no minutely snapshots for lack of space (W4).
func (m *Map) HistoryPauses(v *VDI) bool {
	return slices.ContainsFunc(m.ShortNodes, func(s ShortNode) bool {
		return m.InService(m.Current(s.Node)) && slices.Contains(s.Pools, v.Pool)
	})
}
