package simulation

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// What a rescue may lose is decided for each family and group, from the maps of the lost cluster:
//
//	a survivor is in sync                   the registers fall back to        snapshots
//	to the end                              the last flush                    are unchanged
//	in the rescued map, but left later      the last flush before it left     are unchanged
//	not even in the rescued map             anything                          may change, once
//
// VDIs and snapshots that the survivors' maps had must exist. Later ones may be gone, and later
// deletions and rollbacks may be undone: such a volume's history continues.

// disaster is the loss of a majority, and the rescue that followed.
type disaster struct {
	survivors, lost []*machine
	began, ended    int64      // by sim.seq: the destruction, and the end of the rescue
	known           uint64     // the highest index that a survivor had applied at the destruction
	last            *state.Map // the newest of the lost history
	rescued         *state.Map // an early one of the new history
}

// sighting is a map, and the last moment at which it was known to be the newest.
type sighting struct {
	m     *state.Map
	until int64
}

func (c *disaster) record() state.Rescue { return c.rescued.Rescues[len(c.rescued.Rescues)-1] }

// inSync are the survivors in a group's in-sync set. g may be nil.
func (c *disaster) inSync(g *state.Group) (list []state.NodeID) {
	if g == nil {
		return nil
	}
	for _, b := range g.InSync {
		if slices.Contains(c.record().Survivors, b.Node) {
			list = append(list, b.Node)
		}
	}
	return list
}

// checkRescued compares the rescued map with the newest one of the lost history.
func (w *sim) checkRescued(c *disaster) bool {
	r := c.record()
	if r.End.Index < c.last.Index {
		w.seen.add("rescue: from a log that was behind")
	}
	if r.End.Index < c.known {
		w.t.Errorf("N1: the rescue continues from index %d, and a survivor had applied %d", r.End.Index, c.known)
	}
	if len(r.Layers) > 0 {
		w.t.Errorf("R27: the survivors have layers that their map does not know: %+v", r.Layers)
	}
	if len(r.Survivors) != len(c.survivors) {
		w.t.Errorf("%s survive, but the rescue continues with nodes %v", hosts(c.survivors), r.Survivors)
	}
	for _, g := range c.rescued.Groups {
		if old := c.last.Group(g.ID); old != nil && g.Term <= old.Term {
			w.t.Errorf("N3: group %d has term %d after the rescue, and the lost nodes used terms up to %d", g.ID, g.Term, old.Term)
		}
	}
	if c.rescued.Index <= c.last.Index {
		w.t.Errorf("N3: the rescued map has index %d, and the lost nodes used indexes up to %d", c.rescued.Index, c.last.Index)
		return false
	}
	return true
}

// reconcile tells the model what the rescue may have lost, and what exists now.
func (w *sim) reconcile(c *disaster) {
	m := w.Map()
	unknown := w.noteLosses(c)
	for _, v := range w.volumes {
		if d := m.Working(v.name); v.isClosed() || d != nil && v.was(d) {
			continue
		} else if d == nil && v.since <= c.known {
			w.t.Errorf("%s is gone, though the survivors knew it at index %d", v.name, v.since)
		}
		v.close()
	}
	all := slices.Concat(w.snapshots, w.old)
	existed := len(w.snapshots)
	w.snapshots, w.old = nil, nil
	for i, s := range all {
		for n, r := range s.v.regs {
			s.void[n] = s.void[n] || unknown[s.v.family][r.group]
		}
		if _, err := m.Lookup(s.v.name, s.tag); err == nil {
			s.since = m.Index
			w.snapshots = append(w.snapshots, s)
			continue
		}
		if i < existed && s.since <= c.known {
			w.t.Errorf("snapshot %s is gone, though the survivors knew it at index %d", s.export(), s.since)
		}
		w.old = append(w.old, s)
	}
}

// fellBack says that a rescue has lost flushed writes.
func (w *sim) fellBack() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.losses, loss.ofFlushed)
}

func (l loss) ofFlushed() bool { return l.anything || l.left != 0 }

// reopenAll resumes the use of volumes whose deletion or rollback the rescue has undone.
func (w *sim) reopenAll() {
	for _, v := range w.volumes {
		if d := w.Map().Working(v.name); d != nil && v.isClosed() && v.was(d) && w.reopen(v.name) {
			w.event("%s is back", v.name)
		}
	}
}

// noteLosses adds a loss for each family and group. It returns those that may hold anything.
func (w *sim) noteLosses(c *disaster) (unknown map[uint64]map[state.GroupID]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	unknown = map[uint64]map[state.GroupID]bool{}
	earlier := w.losses
	for _, d := range c.rescued.VDIs {
		if unknown[d.RootGen] != nil {
			continue
		}
		unknown[d.RootGen] = map[state.GroupID]bool{}
		for index := range c.rescued.Pools[d.Pool].PGs {
			home := c.rescued.Home(d, index)
			l := loss{group: place(home), before: c.began, after: c.ended, families: map[uint64]bool{d.RootGen: true}}
			l.left, l.anything = w.leftAt(c, d.RootGen, home)
			// The survivor may have writes that a power cut took from the others after it left.
			l.anything = l.anything || l.left != 0 && slices.ContainsFunc(earlier, func(o loss) bool {
				return o.group == l.group && o.after > l.left && o.after < c.began
			})
			switch {
			case l.anything:
				w.seen.add("rescue: a group had no survivor in sync")
			case l.left != 0:
				w.seen.add("rescue: a survivor had left a set without knowing")
			default:
				w.seen.add("rescue: a survivor was in sync to the end")
			}
			unknown[d.RootGen][l.group] = l.anything
			w.losses = append(w.losses, l)
		}
	}
	return unknown
}

// leftAt is the last moment at which a survivor surely was in sync for a family's home in the lost
// history; 0: to its end. none says that the rescued map has no survivor there. mu is held.
func (w *sim) leftAt(c *disaster, family uint64, home state.GroupID) (left int64, none bool) {
	holders := c.inSync(c.rescued.Group(home))
	if len(holders) == 0 {
		return 0, true
	}
	left = 1
	for _, s := range append(slices.Clip(w.sightings), sighting{m: c.last}) {
		if s.m.Cluster == c.last.Cluster && s.m.Index >= c.known {
			now := c.inSync(s.m.Group(home))
			holders = slices.DeleteFunc(holders, func(id state.NodeID) bool { return !slices.Contains(now, id) })
			if len(holders) == 0 || !servedBy(home, s.m)[family] {
				return min(left, c.began), false
			}
		}
		left = s.until
	}
	return 0, false
}
