package state

import (
	"cmp"
	"errors"
	"slices"
)

// From level 8 on, a dispute costs only the blocks that the group has lost (R40). The primary
// compares each disputing copy with its own, and reports the difference. The group then serves all
// other objects, and keeps its members whatever a person decides.
//
//	disputed ──compared──▶ narrowed ──Force, with the copy──▶ chosen ──restored──▶ settled
//	    │                      └──────Force, without it─────▶ given up                ▲
//	    └─────────────────────────────nothing differs─────────────────────────────────┘

// Difference is what a disputing copy has, and its group lacks.
type Difference struct {
	Node NodeID `json:"node"`
	// Flushed is the copy's last flushed entry, by which it is recognised. Last is its last one.
	Flushed LogEntry    `json:"flushed"`
	Last    LogEntry    `json:"last"`
	Layers  []LostLayer `json:"layers,omitempty"` // in the order of their objects
	// Chosen says that the primary is to write these blocks again. Absent says that it cannot,
	// because the node no longer has them.
	Chosen bool `json:"chosen,omitempty"`
	Absent bool `json:"absent,omitempty"`
}

// LostLayer is one VDI's layer of one object, in which the group lacks writes.
type LostLayer struct {
	Root  uint32 `json:"root"`
	Index uint32 `json:"index"`
	Vid   uint32 `json:"vid"`
	// Since is the LSN of the last entry that both copies of the object have taken.
	Since uint64 `json:"since,omitempty"`
	// Blocks counts the lost blocks, and Rewritten those of them that may have been written again.
	Blocks    uint16 `json:"blocks"`
	Rewritten uint16 `json:"rewritten,omitempty"`
}

// LogEntry is the number of an entry in a group's log.
type LogEntry struct {
	Term uint64 `json:"term"`
	LSN  uint64 `json:"lsn"`
}

func (a LogEntry) compare(b LogEntry) int {
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.LSN, b.LSN))
}

// Settlement says that a log which includes the entry By has the writes of another history up to
// the entry UpTo.
type Settlement struct {
	UpTo LogEntry `json:"upTo"`
	By   LogEntry `json:"by"`
}

// Comparison is a primary's report about a disputing copy. Without Layers, the group lacks nothing
// of that copy from its entry At on.
type Comparison struct {
	Difference Difference
	At         LogEntry
}

// Narrowed reports whether the group is disputed, and all disputing copies have been compared.
func (g *Group) Narrowed() bool { return len(g.Disputed) > 0 && len(g.Differences) == len(g.Disputed) }

// Choice returns the difference that Force would have restored in a narrowed group: the largest
// that is within reach. nil: it would give all up.
func (m *Map) Choice(g *Group, leased []Member) (best *Difference) {
	for i := range g.Differences {
		d := &g.Differences[i]
		if b := m.Current(d.Node); d.Absent || !m.Intact(b) || !slices.Contains(leased, b) {
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(d.blocks(), best.blocks()), d.Last.compare(best.Last)) > 0 {
			best = d
		}
	}
	return best
}

func (d *Difference) blocks() (n int) {
	for _, l := range d.Layers {
		n += int(l.Blocks)
	}
	return n
}

// compared takes a primary's report.
func (e *edit) compared(i int, c *Comparison) *Error {
	g, d := e.m.Groups[i], c.Difference
	at := slices.IndexFunc(g.Differences, func(o Difference) bool { return o.Node == d.Node })
	// The collector may be merging a layer that was deleted during the comparison.
	deleted := func(l LostLayer) bool { return e.m.VDI(l.Vid) == nil || e.m.VDI(l.Vid).Dead() }
	if !slices.Contains(g.Disputed, d.Node) || at < 0 && (d.Chosen || slices.ContainsFunc(d.Layers, deleted)) || at >= 0 && !g.Differences[at].Chosen {
		return refuse(Stale, "the dispute of group %x has changed since the comparison", uint32(g.ID))
	}
	e.regrant(i)
	g = e.group(i)
	if len(d.Layers) == 0 && (g.Settled == nil || d.Last.compare(g.Settled.UpTo) >= 0) {
		g.Settled = &Settlement{UpTo: d.Last, By: c.At}
	} else if len(d.Layers) == 0 {
		g.Settled = &Settlement{UpTo: g.Settled.UpTo, By: c.At}
	}
	switch {
	case at < 0:
		e.collectAgain(Setbacks{g.ID: 0}) // the group may have lost the collector's entries too
		if len(d.Layers) > 0 {
			g.Differences = append(slices.Clip(g.Differences), d)
		} else if g.Disputed = slices.DeleteFunc(slices.Clone(g.Disputed), func(id NodeID) bool { return id == d.Node }); len(g.Disputed) == 0 {
			g.Disputed, g.DisputedTerm = nil, 0
		}
	case len(d.Layers) > 0:
		g.Differences = slices.Clone(g.Differences)
		g.Differences[at].Absent = d.Absent
	default: // a copy that has more than this one disputes again
		e.alterDiffering(i)
		g.Disputed, g.DisputedTerm, g.Differences = nil, 0, nil
	}
	return nil
}

// decide is Force for a narrowed group that keeps its members.
func (e *edit) decide(i int, leased []Member) {
	choice := e.m.Choice(e.m.Groups[i], leased)
	if choice == nil {
		e.alterDiffering(i)
		e.endDispute(i, Empty, nil)
		return
	}
	e.regrant(i)
	g := e.group(i)
	g.Differences = slices.Clone(g.Differences)
	for k := range g.Differences {
		g.Differences[k].Chosen = g.Differences[k].Node == choice.Node
	}
}

// alterDiffering is setBack for the VDIs that read a lost layer. Each has had two contents, and a
// backup may have read either.
func (e *edit) alterDiffering(i int) {
	reads := map[uint32]bool{0: false}
	for _, d := range e.m.Groups[i].Differences {
		for _, l := range d.Layers {
			reads[l.Vid] = true
		}
	}
	var differs func(*VDI) bool
	differs = func(v *VDI) bool {
		if _, known := reads[v.Vid]; !known {
			parent := e.m.VDI(v.Parent)
			reads[v.Vid] = parent != nil && differs(parent)
		}
		return reads[v.Vid]
	}
	e.giveUpStripes(i) // the lost entries may have freed some
	e.alter(func(v *VDI) bool { return v.Fill == nil && differs(v) })
	e.voidProgress(differs)
}

// disputedFamilies are the roots of all lost layers. The collector leaves those families alone, so
// that the layers stay what the primary has compared.
func (m *Map) disputedFamilies() map[uint32]bool {
	roots := map[uint32]bool{}
	for _, g := range m.Groups {
		for _, d := range g.Differences {
			for _, l := range d.Layers {
				roots[l.Root] = true
			}
		}
	}
	return roots
}

func (g *Group) checkDifferences() error {
	for i, d := range g.Differences {
		if !slices.Contains(g.Disputed, d.Node) || slices.ContainsFunc(g.Differences[:i], func(o Difference) bool { return o.Node == d.Node }) {
			return errors.New("a difference is of no disputing node, or there twice")
		}
	}
	return nil
}
