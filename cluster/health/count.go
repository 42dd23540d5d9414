package health

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// group is a placement group, with the nodes that can serve its newest data. Every statement about
// copies and shards derives from it (H1).
type group struct {
	*state.Group
	pool *state.Pool
	led  Led // its primary's report; zero: nothing is missing

	copies  []state.NodeID // in sync and in service, on a drive that works
	lacking []state.NodeID // in sync and in service by the map, but without the drive
	holders []state.NodeID // of shards, in service
	needed  int            // holders that it takes to decode

	// Of copies, those that have lost objects, and those that are not known to have all.
	incomplete, unproven []state.NodeID

	// unlisted says that nothing current is known of its shards (H2).
	unlisted bool
	// guests says that it belongs to a pool that more than the trash uses.
	guests bool
}

// count is the one place that counts copies and shards.
func (f *Facts) count() []group {
	m := f.Map
	led, lacks, changing := map[state.GroupID]Led{}, map[state.NodeID]map[state.GroupID]bool{}, map[state.NodeID]bool{}
	incomplete, listing := map[state.NodeID]map[state.GroupID]bool{}, map[state.NodeID]bool{}
	for id := range f.Reports {
		r := f.report(id)
		if r == nil {
			continue
		}
		for _, l := range r.Led {
			led[l.Group] = l
		}
		incomplete[id], listing[id] = setOf(r.Incomplete), r.Listing
		lacks[id], changing[id] = setOf(r.Lacks), lostDriveIsNews(m.Node(id), r)
	}
	used := guestPools(m)
	groups := make([]group, len(m.Groups))
	for i, g := range m.Groups {
		c := group{Group: g, pool: m.Pools[g.ID.Pool()], led: led[g.ID], needed: m.ShardsNeeded(g), guests: used[g.ID.Pool()]}
		for _, b := range g.InSync {
			switch {
			case !m.InService(b): // a set that may not get smaller names such nodes too
			case g.Lost() || lacks[b.Node][g.ID]:
				c.lacking = append(c.lacking, b.Node)
			default:
				c.copies = append(c.copies, b.Node)
			}
		}
		for _, id := range c.copies {
			if incomplete[id][g.ID] {
				c.incomplete = append(c.incomplete, id)
			}
			if incomplete[id][g.ID] || listing[id] {
				c.unproven = append(c.unproven, id)
			}
		}
		for _, id := range g.Holders {
			if n := m.Node(id); n != nil && n.Up {
				c.holders = append(c.holders, id)
				c.unlisted = c.unlisted || changing[id]
			}
		}
		c.unlisted = c.needed > 0 && (c.unlisted || c.led.Pending || f.unknown(g.Primary.Node))
		groups[i] = c
	}
	return groups
}

// lostDriveIsNews reports whether a node has lost a drive that the map still lists. Primaries learn
// of the loss from the map, so their reports are from before it.
func lostDriveIsNews(n *state.Node, r *Report) bool {
	return slices.ContainsFunc(r.Drives, func(d Drive) bool {
		return d.Absent() && slices.ContainsFunc(n.Disks, func(listed state.Disk) bool { return listed.UUID == d.ID })
	})
}

// guestPools are the pools that guests can notice. It needs the complete map.
func guestPools(m *state.Map) map[uint16]bool {
	used := map[uint16]bool{m.DefaultPool: true}
	for _, v := range m.VDIs {
		if v.State != state.Deleted || v.Held {
			used[v.Pool] = true
		}
	}
	for _, t := range m.Transfers {
		used[t.From], used[t.To] = true, true
	}
	return used
}

func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, x := range list {
		set[x] = true
	}
	return set
}

// standing is how well a group is. Each is worse than the one before.
type standing uint8

const (
	full standing = iota
	moving
	fewerShards
	degraded
	stalled // from here on, requests wait
	undecodable
	waiting
	lost
)

func (g *group) standing() standing {
	switch {
	case g.Lost() || len(g.copies) == 0 && len(g.lacking) > 0:
		return lost
	case g.Primary.Node == state.NoNode:
		return waiting
	case len(g.holders) < g.needed:
		return undecodable
	case len(g.copies) < g.pool.MinCopies:
		return stalled
	case len(g.copies) < g.pool.Copies, len(g.incomplete) > 0 && len(g.copies) > 1:
		return degraded
	case len(g.holders) < len(g.Holders):
		return fewerShards
	case !g.inPlace() || g.NextHolders != nil:
		return moving
	}
	return full
}

func (g *group) inPlace() bool {
	return len(g.InSync) == len(g.Target) && !slices.ContainsFunc(g.InSync, func(b state.Member) bool { return !slices.Contains(g.Target, b.Node) })
}

// involves reports whether is is true for a node with a copy or with shards.
func (g *group) involves(is func(state.NodeID) bool) bool {
	return slices.ContainsFunc(g.copies, is) || slices.ContainsFunc(g.holders, is)
}

// without returns what guests would notice of this group if the nodes for which gone is true were
// lost. It does not look at g.unlisted.
func (g *group) without(gone func(state.NodeID) bool) (impact state.Impact) {
	copies, complete := 0, false
	for _, id := range g.copies {
		if !gone(id) {
			copies, complete = copies+1, complete || !slices.Contains(g.incomplete, id)
		}
	}
	switch {
	case copies == 0, !complete && copies < len(g.copies):
		impact.Unreadable = 1
	case copies < g.pool.MinCopies:
		impact.Unwritable = 1
	}
	if !g.decodableWithout(gone) {
		impact.Undecodable = 1
	}
	return impact
}

// decodableWithout is true if enough holders with all their shards are left, or if even the worst
// stripe can spare a shard for each holder that is gone.
func (g *group) decodableWithout(gone func(state.NodeID) bool) bool {
	left, complete := 0, 0
	for _, id := range g.holders {
		if !gone(id) {
			if left++; !slices.Contains(g.led.Lacking, id) {
				complete++
			}
		}
	}
	switch {
	case left < g.needed || g.led.Unreadable > 0:
		return false
	case g.led.Missing == 0 || left == len(g.holders):
		return true
	}
	return len(g.led.Lacking) > 0 && complete >= g.needed || g.led.Spare >= len(g.holders)-left
}

// Tally counts groups by how well they are.
type Tally struct {
	Groups   int `json:"groups"`
	Full     int `json:"full"`     // all copies in sync, where they shall be
	Moving   int `json:"moving"`   // all copies in sync, but not yet where they shall be
	Degraded int `json:"degraded"` // fewer copies in sync than asked for; reads and writes go on
	Stalled  int `json:"stalled"`  // fewer than min-copies: writes wait, reads go on
	Waiting  int `json:"waiting"`  // no primary: reads and writes wait
	// the disks of all who answer have failed under them: reads and writes wait
	Lost   int `json:"lost"`
	Copies int `json:"copies"` // the largest number of copies asked for: for the words

	// fewer than K holders are in service: reads of encoded blocks wait
	Undecodable int `json:"undecodable,omitempty"`
	// the part of Degraded that has all its copies, and lacks only a holder of shards
	FewerShards int `json:"fewerShards,omitempty"`
}

// TallyOf counts the groups of a map, which may lack its VDIs.
func TallyOf(m *state.Map) Tally { return tally(m, (&Facts{Map: m}).count()) }

func tally(m *state.Map, groups []group) Tally {
	t := Tally{Groups: len(groups)}
	for _, p := range m.Pools {
		t.Copies = max(t.Copies, p.Copies)
	}
	counts := [...]*int{full: &t.Full, moving: &t.Moving, fewerShards: &t.FewerShards, degraded: &t.Degraded,
		stalled: &t.Stalled, undecodable: &t.Undecodable, waiting: &t.Waiting, lost: &t.Lost}
	for i := range groups {
		*counts[groups[i].standing()]++
	}
	t.Degraded += t.FewerShards
	return t
}

// Copies counts the copies of all groups, together with the holders of their shards.
type Copies struct{ InSync, Wanted int }

// CountCopies leaves out the additional copies of a move, which make up for no missing one.
func (f *Facts) CountCopies() (c Copies) {
	for _, g := range f.count() {
		c.InSync += min(len(g.copies), g.pool.Copies) + len(g.holders)
		c.Wanted += g.pool.Copies + len(g.Holders)
	}
	return c
}
