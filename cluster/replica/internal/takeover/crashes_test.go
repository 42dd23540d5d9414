package takeover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// TestAnyOrderOfCrashes walks every interleaving of a takeover's steps with crashes, restarts and
// changes of the set. The primary acts by Decide, and a member rewinds by numbering.SharedEnd.
//
// Three members return from a power cut with any prefixes of three entries that were acknowledged
// and not flushed: a write to the object X, a write to Y, and the deletion of Z. X and Y also have
// flushed data, and X is copied in two parts. Raft is one atomic map. Drives do not fail, and a
// node that has left the set does not join it again. A member may leave whenever the product would
// allow that with min-copies 1, and need not, which covers the other values.
func TestAnyOrderOfCrashes(t *testing.T) {
	t.Run("one crash", func(t *testing.T) { walk(t, 1) })
	t.Run("three crashes", func(t *testing.T) {
		tier.Slow(t)
		walk(t, 3)
	})
}

const (
	members = 3
	entries = 3 // entry i+1 changes object i
	long    = 0 // the object that is copied in parts
	deleted = 2 // the object that its entry deletes
)

// disk is what survives a kill.
type disk struct {
	log      string // each entry's term
	changed  [entries]bool
	half     [entries]bool // the object is unreadable, because its copy broke off
	mixture  bool
	hides    bool // objstore's hidesChanges
	unsynced bool // the last entry is a takeover's, and a power cut takes it
	hid      bool // hides, before that entry
}

type presence uint8

const (
	out      presence = iota // of the set
	absent                   // the set names it, and it does not run
	starting                 // it runs, and has no lease yet
	inService
)

// group is one state of the model.
type group struct {
	disks   [members]disk
	is      [members]presence
	oldest  [members]int8 // the LSN from which a node can send entries
	crashes int8          // that may still come

	// The takeover that is under way.
	primary, resyncs int8 // Nobody, or a member
	equal            [members]bool
	signed           bool

	resuming bool
	kept     int8 // clients do not send the entries up to here again
}

// key is equal for states that differ only in the nodes' numbers, in nodes that have left, or in
// how many crashes may still come.
func (g *group) key() (key [members]uint64) {
	for m, d := range g.disks {
		if g.is[m] == out {
			continue
		}
		k := uint64(g.kept)<<6 | uint64(g.is[m])<<4 | uint64(g.oldest[m])
		for _, flag := range []bool{d.changed[0], d.changed[1], d.changed[2], d.half[long], d.mixture, d.hides, d.unsynced, d.hid,
			g.equal[m], int(g.primary) == m, int(g.resyncs) == m, g.signed, g.resuming} {
			if k <<= 1; flag {
				k++
			}
		}
		for i := range len(d.log) {
			k += uint64(d.log[i]) << (22 + 4*i)
		}
		key[m] = k
	}
	slices.Sort(key[:])
	return key
}

func (d *disk) history() *numbering.History {
	h := new(numbering.History)
	for i := range len(d.log) {
		n := wire.Number{Term: uint64(d.log[i]), LSN: uint64(i + 1)}
		if n.Term != h.Last.Term {
			h.Terms = append(h.Terms, n)
		}
		h.Last = n
	}
	return h
}

// claims reports whether the log has the entry that changes an object.
func (d *disk) claims(object int) bool { return object < len(d.log) && d.log[object] == 1 }

func (d *disk) incomplete() bool { return slices.Contains(d.half[:], true) }

func (d *disk) copy() *Copy {
	h := d.history()
	c := &Copy{Position: wire.Position{Last: h.Last, Terms: h.Terms, Syncing: d.mixture}, Incomplete: d.incomplete(), Ahead: d.hides}
	for object := range deleted { // as objstore.Group.AheadOfLog reads the versions
		c.Ahead = c.Ahead || d.changed[object] && object >= len(d.log) && h.Last.Term <= 1
	}
	return c
}

func (d *disk) append(term byte) {
	d.log, d.unsynced, d.hid, d.hides = d.log+string(term), true, d.hides, false
}

// rewind makes it a mixture that is about to get objects from another.
func (d *disk) rewind(source *disk) {
	if shared := numbering.SharedEnd(d.history(), source.history()); int(shared.LSN) < len(d.log) {
		d.log, d.hides = d.log[:shared.LSN], true
	}
	d.mixture, d.unsynced, d.hid = true, false, false
}

func (g *group) count(is ...presence) (n int) {
	for _, p := range g.is {
		if slices.Contains(is, p) {
			n++
		}
	}
	return n
}

// orders are those in which a set may list the members. Any two come in both.
var orders = [2][members]int8{{0, 1, 2}, {2, 1, 0}}

// situation also returns the node of each member.
func (g *group) situation(order [members]int8) (s *Situation, nodes []int8) {
	s = &Situation{Copy: *g.disks[g.primary].copy(), OldestEntry: uint64(g.oldest[g.primary]), Loaded: true,
		LacksMember: g.resuming && g.count(absent) > 0}
	for _, m := range order {
		if m != g.primary && g.is[m] >= starting {
			s.Members = append(s.Members, Member{Copy: g.disks[m].copy(), InService: g.is[m] == inService, Equal: g.equal[m]})
			nodes = append(nodes, m)
		}
	}
	return s, nodes
}

func (g *group) knowsCopy() bool {
	s, _ := g.situation(orders[0])
	return KnowsCopy(s)
}

// lead begins a takeover.
func (g group) lead(primary int8) group {
	g.primary, g.resyncs, g.equal, g.signed = primary, Nobody, [members]bool{}, false
	return g
}

// event is a change of the group, told as "node verb other".
type event struct {
	node  int8
	verb  string
	other int8
}

// settled reports that no crash can harm any more: all members have the same complete objects, and
// clients send again what those lack. No step changes an object then.
func (g *group) settled() bool {
	first := g.disks[slices.IndexFunc(g.is[:], func(p presence) bool { return p != out })]
	for m, d := range g.disks {
		if g.is[m] != out && (d.changed != first.changed || d.incomplete()) {
			return false
		}
	}
	return !slices.Contains(first.changed[:g.kept], false)
}

// troubles are the events that need not happen.
func (g group) troubles(next func(event, group)) {
	if g.settled() {
		return
	}
	for m := range int8(members) {
		if g.is[m] < starting || g.crashes == 0 {
			continue
		}
		n := g
		n.crashes--
		n.is[m], n.equal[m], n.oldest[m] = absent, false, 0
		if m == g.primary {
			n = n.lead(Nobody)
		} else if m == g.resyncs {
			n.resyncs = Nobody
		}
		next(event{m, "is killed", Nobody}, n)
		if d := &n.disks[m]; d.unsynced {
			d.log, d.unsynced, d.hides, d.hid = d.log[:len(d.log)-1], false, d.hid, false
			next(event{m, "loses power", Nobody}, n)
		}
	}
}

// changes are those of the cluster map.
func (g group) changes(next func(event, group)) {
	mayLeave := g.count(inService) > 0
	if mayLeave && g.resuming {
		mayLeave = g.primary != Nobody && g.knowsCopy()
	}
	for m := range int8(members) {
		n := g
		switch g.is[m] {
		case inService:
			if g.primary == Nobody {
				next(event{m, "becomes the primary", Nobody}, g.lead(m))
			}
		case starting:
			n.is[m] = inService
			next(event{m, "comes into service", Nobody}, n)
		case absent:
			if mayLeave {
				n.is[m] = out
				next(event{m, "leaves the set", Nobody}, n.lead(g.primary))
			}
			if !g.disks[m].mixture {
				n.oldest[m] = int8(len(g.disks[m].log) + 1)
			}
			switch {
			case g.count(starting, inService) == 0:
				if g.resuming { // clients cannot know what the last resume recovered
					n.kept = 0
				}
				n.is[m], n.resuming = inService, true
				next(event{m, "resumes the set", Nobody}, n.lead(Nobody))
			case g.resuming:
				n.is[m] = starting
				next(event{m, "returns", Nobody}, n.lead(Nobody))
			}
		}
	}
}

// steps are the primary's. It returns a fault that one of them would be.
func (g group) steps(next func(event, group)) (fault string) {
	p := g.primary
	if p == Nobody {
		return ""
	}
	ours := &g.disks[p]
	behind := false
	for m := range int8(members) {
		if d := g.disks[m]; g.equal[m] && len(d.log) < len(ours.log) {
			n := g
			n.disks[m].append(ours.log[len(d.log)])
			next(event{p, "sends an entry to", m}, n)
			behind = true
		}
	}
	if g.resyncs != Nobody {
		return g.resync(next)
	}
	if g.signed {
		return ""
	}
	return cmp.Or(g.act(orders[0], behind, next), g.act(orders[1], behind, next))
}

// act carries out what Decide says. behind: entries are on their way to a member.
func (g group) act(order [members]int8, behind bool, next func(event, group)) (fault string) {
	s, nodes := g.situation(order)
	a, n, m := Decide(s), g, int8(Nobody)
	p, ours := g.primary, &g.disks[g.primary]
	if a.Member != Nobody {
		m = nodes[a.Member]
	}
	switch a.Step {
	case Wait:
	case HandOver:
		next(event{p, "hands the group to", m}, g.lead(m))
	case SendEntries:
		n.equal[m] = true
		next(event{p, "can send entries to", m}, n)
	case MakeEqual:
		n.disks[m].rewind(ours)
		n.resyncs, n.oldest[m] = m, 0
		next(event{p, "begins to resync", m}, n)
	case MakeWhole:
		n.disks[p].mixture, n.oldest[p] = false, int8(len(ours.log)+1)
		next(event{p, "becomes whole", Nobody}, n)
	case Sign:
		if g.resuming && !behind {
			n.resuming, n.kept = false, min(g.kept, int8(a.Recovered))
			next(event{p, "reports what was recovered", Nobody}, n)
		} else if !g.resuming {
			term := byte(1)
			for _, d := range g.disks {
				term = max(term, byte(d.history().Last.Term))
			}
			n.disks[p].append(term + 1)
			n.signed = true
			next(event{p, "numbers its first entry", Nobody}, n)
		}
	default:
		return fmt.Sprintf("step %d without a failed drive", a.Step)
	}
	return ""
}

// resync copies the objects that differ, in any order.
func (g group) resync(next func(event, group)) (fault string) {
	p, m := g.primary, g.resyncs
	ours, theirs, done := g.disks[p], g.disks[m], true
	for object := range entries {
		n := g
		d := &n.disks[m]
		switch {
		case ours.half[object]:
			if fault := g.fetch(object, next); fault != "" {
				return fault
			}
		case theirs.changed[object] == ours.changed[object] && !theirs.half[object]:
			continue
		case object == long && !theirs.half[object]:
			d.half[object], d.changed[object] = true, false
			next(event{p, "copies half of X to", m}, n)
		default:
			d.half[object], d.changed[object] = false, ours.changed[object]
			d.hides = d.hides || object == deleted && d.changed[object]
			next(event{p, "copies " + "XYZ"[object:][:1] + " to", m}, n)
		}
		done = false
	}
	if done {
		d := &g.disks[m]
		d.log, d.mixture, g.equal[m], g.resyncs, g.oldest[m] = ours.log, false, true, Nobody, int8(len(ours.log)+1)
		next(event{p, "has made equal", m}, g)
	}
	return ""
}

// fetch replaces an object that the primary cannot read by that of any member.
func (g group) fetch(object int, next func(event, group)) (fault string) {
	fault = "an object is written off"
	for m := range int8(members) {
		source, n := g.disks[m], g
		if g.is[m] < starting || source.half[object] {
			continue
		}
		fault = ""
		ours := &n.disks[g.primary]
		if g.resuming && ours.claims(object) && !source.claims(object) {
			ours.rewind(&source)
			next(event{g.primary, "rewinds its log to that of", m}, n.lead(g.primary))
			continue
		}
		ours.half[object], ours.changed[object] = false, source.changed[object]
		next(event{g.primary, "fetches X from", m}, n)
	}
	return fault
}

// serves reports whether all members that run have the primary's first entry.
func (g *group) serves() bool {
	for m, d := range g.disks {
		if !g.signed || g.is[m] >= starting && d.log != g.disks[g.primary].log {
			return false
		}
	}
	return true
}

// fault names the first invariant that does not hold.
func (g *group) fault() string {
	for m, d := range g.disks {
		for object := range entries {
			switch {
			case g.is[m] != out && d.claims(object) && !d.changed[object] && !d.half[object]:
				return "a member's log claims an entry that its objects lack"
			case !g.serves() || g.is[m] < starting:
			case d.half[object]:
				return "flushed data is unreadable"
			case d.changed[object] != g.disks[g.primary].changed[object]:
				return "members that are in sync differ"
			case object < int(g.kept) && !d.changed[object]:
				return "an acknowledged write is lost, and is not sent again"
			}
		}
	}
	return ""
}

// beginnings have logs of all lengths, on nodes that have yet to start.
func beginnings(crashes int8) (list []group) {
	for lengths := range (entries + 1) * (entries + 1) * (entries + 1) {
		g := group{crashes: crashes, primary: Nobody, resyncs: Nobody, kept: entries, is: [members]presence{absent, absent, absent}}
		for m := range g.disks {
			for object := range lengths % (entries + 1) {
				g.disks[m].log += "\x01"
				g.disks[m].changed[object] = true
			}
			lengths /= entries + 1
		}
		list = append(list, g)
	}
	return list
}

// walk visits the states breadth first, so it tells the shortest story of a fault.
func walk(t *testing.T, crashes int8) {
	type visit struct {
		group
		from int32
		by   event
	}
	var visits []visit
	most := map[[members]uint64]int8{} // crashes that were left when a state was reached
	served := 0
	for _, g := range beginnings(crashes) {
		visits = append(visits, visit{group: g, from: -1})
	}
	for i := 0; i < len(visits) && !t.Failed(); i++ {
		g, moves := visits[i].group, false
		next := func(e event, n group) {
			moves = true
			key := n.key()
			if left, seen := most[key]; !seen || n.crashes > left {
				most[key] = n.crashes
				visits = append(visits, visit{n, int32(i), e})
			}
		}
		fault := g.fault()
		if fault == "" {
			g.changes(next)
			fault = g.steps(next)
		}
		if g.serves() {
			served++
		} else if fault == "" && !moves {
			fault = "the takeover waits for nothing that could come"
		}
		if fault == "" {
			g.troubles(next)
		} else {
			var story []string
			v := visits[i]
			for ; v.from >= 0; v = visits[v.from] {
				story = slices.Insert(story, 0, strings.TrimSuffix(fmt.Sprintf("%d %s %d", v.by.node, v.by.verb, v.by.other), " -1"))
			}
			t.Errorf("%s. The logs have %d, %d and %d entries, and then:\n%s", fault,
				len(v.disks[0].log), len(v.disks[1].log), len(v.disks[2].log), strings.Join(story, "\n"))
		}
	}
	t.Logf("%d states, in %d of which the group serves", len(most), served)
	if served == 0 {
		t.Error("the group never serves")
	}
}
