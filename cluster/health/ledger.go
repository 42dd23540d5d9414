package health

import (
	"math"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// ledger books the copies that a trial makes and drops.
type ledger struct {
	*inventory
	refused []Shortage // by the nodes themselves, who know the real sizes
	short   []Shortage // what the trial could not place
	changed bool
}

func (t *trial) openLedger() *ledger {
	l := &ledger{inventory: t.inventory(), refused: t.reportedShortages()}
	for _, d := range l.drives {
		for _, s := range d.shares {
			if s.arrived > 0 { // copies that have begun are booked whole
				l.book(d, -s.arrived)
			}
		}
	}
	return l
}

func (l *ledger) book(d *drive, bytes float64) {
	bytes = max(bytes, -float64(d.Data))
	own := *d.Drive
	own.Data, d.Drive, l.changed = uint64(float64(own.Data)+bytes), &own, true
	d.fs.book(bytes)
}

// accepts reports whether a node has not refused copies of a class already.
func (l *ledger) accepts(id state.NodeID, class string) bool {
	return !slices.ContainsFunc(l.refused, func(s Shortage) bool { return s.Node == id && s.Class == class })
}

// place books a copy or a share of shards for a member of a set. If that node has no room, it books
// it on the one that the balancer would choose. It returns the node, or state.NoNode.
func (l *ledger) place(p *state.Pool, set []state.NodeID, id state.NodeID, bytes float64, urgent bool) state.NodeID {
	if l.byNode[id] == nil {
		return id // it has not reported, and is assumed to have room
	}
	class := p.Class
	if urgent || !l.m.ClassExists(class) {
		class = ""
	}
	var best *drive
	if l.accepts(id, p.Class) {
		best = l.emptiest(l.receivers(id, class), bytes, urgent)
	}
	if best == nil {
		limit := l.inZone(set, id, l.m.Node(id))
		best = l.emptiest(slices.DeleteFunc(l.substitutes(class, set, id), func(d *drive) bool {
			return !l.accepts(d.node.ID, p.Class) || l.inZone(set, id, d.node) > limit
		}), bytes, urgent)
		if i := slices.IndexFunc(l.m.Nodes, func(n *state.Node) bool {
			return n.Up && !n.Out && !n.Draining && storesData(n) && l.byNode[n.ID] == nil && n.HasClass(class) &&
				!slices.Contains(set, n.ID) && l.inZone(set, id, n) <= limit
		}); best == nil && i >= 0 {
			return l.m.Nodes[i].ID // the trial has started it, and it is assumed to have room
		}
	}
	if best == nil {
		if l.accepts(id, p.Class) {
			l.short = addShortage(l.short, Shortage{Node: id, Class: p.Class, Groups: 1, Bytes: uint64(bytes)})
		}
		return state.NoNode
	}
	l.book(best, bytes)
	return best.node.ID
}

// drop frees what a node had of a group, on the fullest of its drives that may hold it.
func (l *ledger) drop(p *state.Pool, id state.NodeID, bytes float64) {
	var fullest *drive
	for _, d := range l.receivers(id, p.Class) {
		if fullest == nil || d.Data > fullest.Data {
			fullest = d
		}
	}
	if fullest != nil {
		l.book(fullest, -bytes)
	}
}

// even moves data from a node's other drives to one of them until they are equally full, as the
// node does. Where a pool asks for the class of a drive, its data stays within that class.
func (l *ledger) even(f *Facts, s Subject) {
	i := slices.IndexFunc(l.byNode[s.Node], func(d *drive) bool { return d.Path == s.Name })
	if i < 0 {
		return
	}
	to := l.byNode[s.Node][i]
	drives := slices.DeleteFunc(slices.Clone(l.byNode[s.Node]), func(d *drive) bool { return d.Class != to.Class && f.classInUse(d.Class) != "" })
	var data, usable float64
	for _, d := range drives {
		data, usable = data+float64(d.Data), usable+max(0, float64(d.Data)+d.fs.writable)
	}
	for _, d := range drives {
		if surplus := float64(d.Data) - max(0, float64(d.Data)+d.fs.writable)*data/max(usable, 1); d != to && surplus > 0 {
			l.book(d, -surplus)
			l.book(to, surplus)
		}
	}
}

// closeLedger writes the drives back. The reported shares no longer hold, so the map stands in.
func (t *trial) closeLedger(l *ledger) {
	if t.sizes = l.sizes; !l.changed {
		return
	}
	for id, drives := range l.byNode {
		r := t.editReport(id)
		r.Shares = []Share{}
		for _, d := range drives {
			to := t.drive(d.subject())
			gained := int64(d.fs.writable) - to.Writable
			to.Data, to.Writable, to.Free = d.Data, to.Writable+gained, uint64(max(0, int64(to.Free)+gained))
			if gained > 0 {
				to.Full, to.Near = state.Full(to.Writable), to.Near && d.fs.isLow()
			}
		}
	}
}

// gainRoom has a drive take its part of its node's data, and of the copies that were refused.
func (t *trial) gainRoom(s Subject) {
	l, d := t.openLedger(), t.drive(s)
	l.even(&t.Facts, s)
	t.closeLedger(l)
	t.endShortages(func(x Shortage) bool { return x.Node == s.Node && d.takes(x.Class) })
}

// setFillLimit has a node take the copies that it has refused, if their real size fits now.
func (t *trial) setFillLimit(percent string) error {
	if err := t.command(state.Command{Set: &state.Set{Key: "fill-limit", Value: percent}}); err != nil {
		return err
	}
	inv, l := t.inventory(), t.openLedger()
	for _, s := range l.refused {
		if inv.roomFor(s) >= float64(s.Bytes) {
			l.credit(s)
			t.endShortages(func(x Shortage) bool { return x.Node == s.Node && x.Class == s.Class })
		}
	}
	t.closeLedger(l)
	return nil
}

// credit makes up for refused groups that are smaller than the mean, with which they get booked.
func (l *ledger) credit(s Shortage) {
	mean := math.Inf(1)
	for _, p := range l.m.LivePools() {
		for _, bytes := range []float64{l.groupBytes(p), l.shardBytes(p)} {
			if p.Class == s.Class && bytes > 0 {
				mean = min(mean, bytes)
			}
		}
	}
	if d := l.emptiest(l.receivers(s.Node, s.Class), 0, false); d != nil && !math.IsInf(mean, 1) {
		l.book(d, min(0, float64(s.Bytes)-mean*float64(s.Groups)))
	}
}

// endShortages removes refusals from the reports, so that the trial places those copies again.
func (t *trial) endShortages(ends func(Shortage) bool) {
	for id, r := range t.Reports {
		if slices.ContainsFunc(r.Shortages, ends) {
			t.editReport(id).Shortages = slices.DeleteFunc(slices.Clone(r.Shortages), ends)
		}
	}
}
