package state

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A rescue continues a cluster that has lost its quorum from the nodes that are left
// (docs/design/rescue.md). It is not a command, since there is no raft to carry one. One survivor
// computes Map.Rescued, and the result is the first snapshot of a new raft.

// rescueStep is added to every counter that the lost nodes may have advanced too (N3).
const rescueStep = 1 << 32

// RescueFloor is the lowest term and map index that a cluster uses after this many rescues. All
// that it used before are lower (N3).
func RescueFloor(rescues int) uint64 { return uint64(rescues) * rescueStep }

// RescueLevel is the level that a rescue raises the cluster to. Older programs can follow neither
// Map.Rescues nor the new identity.
const RescueLevel = 3

// BaseIdentity is the part of a cluster's identity that a rescue keeps. Drives carry only this part
// (N2).
func BaseIdentity(cluster string) string {
	base, _, _ := strings.Cut(cluster, "+")
	return base
}

// Related reports whether two identities are different histories of the same cluster.
func Related(a, b string) bool { return a != b && BaseIdentity(a) == BaseIdentity(b) }

// LogEnd is the last entry of a raft log. It is zero for an empty log.
type LogEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// After reports whether a log is newer than another, by raft's rule for elections.
func (a LogEnd) After(b LogEnd) bool { return a.Term > b.Term || a.Term == b.Term && a.Index > b.Index }

// Layer is the data of one VDI generation on a node's drives.
type Layer struct {
	Vid   uint32 `json:"vid"`
	Gen   uint64 `json:"gen"`
	Bytes uint64 `json:"bytes"`
}

// Rescue records one rescue.
type Rescue struct {
	From      string    `json:"from"` // the cluster's identity before it
	Time      time.Time `json:"time"`
	Survivors []NodeID  `json:"survivors"`
	Lost      []Member  `json:"lost,omitempty"` // the last incarnations of the other nodes
	End       LogEnd    `json:"end"`            // of the log that it continued from
	// Sure is the index up to which that log is known to have been committed. The lost nodes may
	// have replaced later entries.
	Sure uint64 `json:"sure"`
	// Complete means that the lost nodes could commit nothing without the survivors.
	Complete bool `json:"complete,omitempty"`
	// Layers are data on the survivors of VDIs that the log does not know. The collector leaves
	// them alone, and their vids are not given out again (N5).
	Layers []Layer `json:"layers,omitempty"`
}

// Covers reports whether the rescued history includes everything that a node has applied, given the
// end of that node's log. Nothing is known of a node that has lost its log.
func (r *Rescue) Covers(end LogEnd) bool { return r.Complete || end.Index != 0 && !end.After(r.End) }

// RescueFrom finds the rescue that replaced an identity; nil if there is none.
func RescueFrom(list []Rescue, cluster string) *Rescue {
	if i := slices.IndexFunc(list, func(r Rescue) bool { return r.From == cluster }); i >= 0 {
		return &list[i]
	}
	return nil
}

// Continues reports whether m belongs to a history that includes old. A client may go on from old
// to m only then.
func (m *Map) Continues(old *Map) bool {
	r := RescueFrom(m.Rescues, old.Cluster)
	return m.Cluster == old.Cluster || r != nil && old.Index <= r.Sure && m.History().Contains(old.History())
}

// MissedRescue reports whether a rescue has given up a node that has not registered since. Its
// drives may hold data of the lost history.
func (m *Map) MissedRescue(id NodeID) bool {
	return slices.ContainsFunc(m.Rescues, func(r Rescue) bool { return slices.Contains(r.Lost, m.Current(id)) })
}

// diverged are the members of a group that have returned after a rescue or from an old image, if
// they report no usable copy. They may hold a copy of the lost history. Force tries them alone
// first, because the empty copy of another node would win against theirs.
func (m *Map) diverged(g *Group, leased []Member) []Member {
	if !g.Lost() || g.RecoveredAt == g.Resumes || g.Forced == g.Granted {
		return nil
	}
	return slices.DeleteFunc(m.serving(g.InSync, leased), func(b Member) bool { return !m.mayHaveDiverged(b.Node) })
}

// mayHaveDiverged reports that a node has returned from an old image, or was lost in a rescue.
func (m *Map) mayHaveDiverged(id NodeID) bool {
	n := m.Node(id)
	return n != nil && n.Diverged || slices.ContainsFunc(m.Rescues, func(r Rescue) bool {
		return slices.ContainsFunc(r.Lost, func(l Member) bool { return l.Node == id })
	})
}

// Preserved reports whether a rescue found this layer and protects it from the collector.
func (m *Map) Preserved(vid uint32, gen uint64) bool {
	return m.preserves(func(l Layer) bool { return l.Vid == vid && l.Gen == gen })
}

// reserved reports whether a preserved or a merged layer has this vid.
func (m *Map) reserved(vid uint32) bool {
	_, merged := m.mergedAt(vid)
	return merged || m.preserves(func(l Layer) bool { return l.Vid == vid })
}

func (m *Map) preserves(match func(Layer) bool) bool {
	return slices.ContainsFunc(m.Rescues, func(r Rescue) bool { return slices.ContainsFunc(r.Layers, match) })
}

// Rescued returns the first map of the rescued cluster, whose identity is the base identity of m, a
// plus sign and suffix. m is the result of the whole log that r describes. To the groups, the
// change looks like a power cut after which only the survivors return.
func (m *Map) Rescued(r Rescue, suffix string) (*Map, error) {
	if err := m.checkRescue(&r); err != nil {
		return nil, err
	}
	r.From, r.Time, r.Lost = m.Cluster, normal(r.Time), nil
	e := &edit{old: m, m: new(Map), index: max(m.Index, r.End.Index) + rescueStep, now: r.Time}
	*e.m = *m
	var all []Member
	for _, n := range m.Nodes {
		all = append(all, m.Current(n.ID))
	}
	for level := m.Level() + 1; level <= RescueLevel; level++ {
		if err := e.raise(&Raise{Level: level, Members: all}); err != nil {
			return nil, err
		}
	}
	e.m.ShutDown = false
	if e.m.AtLevel(6) {
		e.alter(func(v *VDI) bool { return v.Origin == "" && v.FrozenAt > r.Sure })
	}
	e.keepOrigins(&r)
	for _, v := range m.VDIs {
		if e.m.VDI(v.Vid).State == Closing {
			e.giveUp(v.Vid)
		}
		e.mayBeWritten(e.m.VDI(v.Vid)) // the lost history may have had a writer
	}
	if err := e.ended(&Ended{Members: all}); err != nil {
		return nil, err
	}
	for _, n := range m.Nodes {
		if !slices.Contains(r.Survivors, n.ID) {
			e.node(n.ID).Out = true
			r.Lost = append(r.Lost, m.Current(n.ID))
		} else if !n.Draining {
			e.node(n.ID).Out = false
		}
	}
	e.retarget()
	e.seal()
	e.advanceCounters()
	e.m.Cluster = BaseIdentity(m.Cluster) + "+" + suffix
	e.m.Rescues = append(slices.Clip(m.Rescues), r)
	return e.m, nil
}

func (m *Map) checkRescue(r *Rescue) error {
	if !m.Formatted() {
		return ErrUnformatted
	}
	if len(r.Survivors) == 0 {
		return refuse(Invalid, "a rescue needs at least one surviving node")
	}
	for _, id := range r.Survivors {
		if n := m.Node(id); n == nil || n.Removed {
			return refuse(Missing, "no node %d", id)
		}
	}
	return nil
}

// advanceCounters moves all counters past the values that the lost nodes may have used (N3).
func (e *edit) advanceCounters() {
	e.m.Index = e.index
	e.m.NextSess += rescueStep
	if e.m.Trust != nil {
		e.trust().Tokens = nil // the lost nodes may have counted uses, or deleted tokens
	}
	e.m.FirstTerm += rescueStep
	for i := range e.m.Groups {
		e.group(i).Term += rescueStep
	}
}

// keepOrigins writes down the origins of snapshots, which would change with the identity, so that
// backups continue incrementally. A snapshot gets a new origin if its bytes may differ from those
// of the lost history: a group has no survivor in sync, or its freeze may not have been committed.
func (e *edit) keepOrigins(r *Rescue) {
	incomplete := map[uint16]bool{} // by pool
	for _, g := range e.m.Groups {
		if !slices.ContainsFunc(g.InSync, func(b Member) bool { return slices.Contains(r.Survivors, b.Node) }) {
			incomplete[g.ID.Pool()] = true
		}
	}
	var changed []*VDI
	for _, v := range e.m.VDIs {
		snapshot := v.State == Frozen || v.Trash != nil && v.SnapID != 0
		if !snapshot || v.Origin != "" || slices.ContainsFunc(e.m.PoolsOf(v), func(p uint16) bool { return incomplete[p] }) {
			continue
		}
		// The freeze created the VDI that took over the name.
		if next := e.m.VDI(v.Next); next != nil && next.Gen > r.Sure {
			continue
		}
		v = e.vdi(v.Vid)
		v.Origin = e.m.firstOrigin(v)
		changed = append(changed, v)
	}
	e.putVDI(changed...)
}

func (m *Map) checkRescues() error {
	for i, r := range m.Rescues {
		if !Related(r.From, m.Cluster) || r.Sure > m.Index {
			return fmt.Errorf("rescue %d is from cluster %q at index %d", i, r.From, r.Sure)
		}
	}
	return nil
}

// LastChange is the time of the newest command, by its proposer's clock.
func (m *Map) LastChange() time.Time {
	if m.Recent.n == 0 {
		return m.Created
	}
	last := m.Recent.parts[len(m.Recent.parts)-1]
	return time.UnixMilli(last[len(last)-1].At).UTC()
}
