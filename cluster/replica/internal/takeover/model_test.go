package takeover

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// The states of the model that crashes_test.go walks, and what must hold in them.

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
	half     bool // X is unreadable, because its copy broke off or has yet to begin
	rotten   bool // a block of a fourth object is bad, and no node has read it yet
	mixture  bool
	lost     bool // it replaces the copy on a missing drive, and its resync has not ended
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

type drive uint8

const (
	works   drive = iota
	full          // it has no room for a resync
	failed        // the node answers with an error
	missing       // the node has started without it, and answers that its copy is lost
)

type node struct {
	disk
	is     presence
	drive  drive
	silent bool // it is cut off, or has crashed and still has its lease
	oldest int8 // the LSN from which it can send entries
}

func (n *node) runs() bool    { return n.is >= starting }
func (n *node) answers() bool { return n.runs() && !n.silent }
func (n *node) works() bool   { return n.answers() && n.drive <= full }

// answer is the last one of a member.
type answer uint8

const (
	unasked answer = iota
	hasCopy
	hasNoCopy
	hasFailed
)

func (n *node) answer() answer {
	switch {
	case n.drive == failed:
		return hasFailed
	case n.drive == missing || n.lost:
		return hasNoCopy
	}
	return hasCopy
}

// seen is what the primary knows of a member.
type seen struct {
	said                       answer
	suspected                  bool
	takenOut                   bool // it is suspected because of a step, and not for what it did
	skipped, equal, unrepaired bool
}

// attempt is what the primary forgets when it begins again.
type attempt struct {
	seen            [members]seen
	resyncs, chosen int8 // Nobody, or a member
	loaded          bool
	signing, signed bool
	recovered       int8
}

// change is a proposal on its way through raft.
type change struct {
	pending   bool
	forgotten bool // the primary has begun again since
	remove    [members]bool
	to        int8
	noCopy    bool
}

// group is one state of the model.
type group struct {
	*story
	nodes [members]node
	left  int8 // how many troubles may still come

	primary int8 // Nobody, or a member
	attempt
	change change

	resuming, reportedLost bool
	kept                   int8 // clients do not send the entries up to here again
}

// key is equal for states that differ only in the nodes' numbers, in nodes that have left, or in
// how many troubles may still come.
func (g *group) key() (key [members]uint64) {
	c := &g.change
	shared := pack(uint64(g.kept)<<4|uint64(g.recovered), g.loaded, g.signing, g.signed, g.resuming, g.reportedLost, c.pending, c.forgotten, c.noCopy)
	for m := range int8(members) {
		n, s := &g.nodes[m], &g.seen[m]
		if n.is == out {
			continue
		}
		k := shared<<10 | uint64(n.is)<<8 | uint64(n.drive)<<6 | uint64(s.said)<<4 | uint64(n.oldest)
		k = pack(k, n.changed[0], n.changed[1], n.changed[2], n.half, n.rotten, n.mixture, n.lost, n.hides, n.unsynced, n.hid, n.silent,
			s.suspected, s.takenOut, s.skipped, s.equal, s.unrepaired,
			g.primary == m, g.resyncs == m, g.chosen == m, c.remove[m], c.pending && c.to == m) << termsMax
		for i := range len(n.log) { // term 1 has up to three entries, and a later one has one
			if term := n.log[i]; term == 1 {
				k++
			} else {
				k += 1 << term
			}
		}
		key[m] = k
	}
	slices.Sort(key[:])
	return key
}

const termsMax = 15

func pack(k uint64, flags ...bool) uint64 {
	for _, flag := range flags {
		if k <<= 1; flag {
			k++
		}
	}
	return k
}

// histories saves the walk most of its allocations.
var histories = map[string]*numbering.History{}

func (d *disk) history() *numbering.History {
	if h := histories[d.log]; h != nil {
		return h
	}
	h := new(numbering.History)
	for i := range len(d.log) {
		n := wire.Number{Term: uint64(d.log[i]), LSN: uint64(i + 1)}
		if n.Term != h.Last.Term {
			h.Terms = append(h.Terms, n)
		}
		h.Last = n
	}
	histories[d.log] = h
	return h
}

// claims reports whether the log has the entry that changes an object.
func (d *disk) claims(object int) bool { return object < len(d.log) && d.log[object] == 1 }

func (d *disk) copy() Copy {
	h := d.history()
	c := Copy{Position: wire.Position{Last: h.Last, Terms: h.Terms, Syncing: d.mixture}, Incomplete: d.half, Ahead: d.hides}
	for object := range deleted { // as objstore.Group.AheadOfLog reads the versions
		c.Ahead = c.Ahead || d.changed[object] && object >= len(d.log) && h.Last.Term <= 1
	}
	return c
}

var noCopy = Copy{Position: wire.Position{Lost: true}}

func (d *disk) append(term byte) {
	if term == 1 {
		d.changed[len(d.log)] = true
		d.log += "\x01"
		return
	}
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
	for m := range g.nodes {
		if slices.Contains(is, g.nodes[m].is) {
			n++
		}
	}
	return n
}

// takesPart reports whether a node is the primary, or a member that it has to make equal.
func (g *group) takesPart(m int8) bool { return g.nodes[m].runs() && !g.seen[m].skipped }

// orders are those in which a set may list the members. Any two come in both.
var orders = [2][members]int8{{0, 1, 2}, {2, 1, 0}}

// view has the memory of a situation, and the node of each member.
type view struct {
	Situation
	members [members]Member
	copies  [members]Copy
	nodes   [members]int8
}

// situation is valid until the next call.
func (g *group) situation(order [members]int8) *view {
	v, p := &g.story.view, &g.nodes[g.primary]
	v.Situation = Situation{Copy: p.copy(), Members: v.members[:0], OldestEntry: uint64(p.oldest), DriveFailed: p.drive == failed,
		Loaded: g.loaded || !g.delays, Chosen: g.chosen == g.primary, Changing: g.change.pending && !g.change.forgotten,
		MinCopies: g.minCopies, ReportedLost: g.reportedLost, Resuming: g.resuming, LacksMember: g.resuming && g.count(absent, starting) > 0}
	if p.answer() == hasNoCopy {
		v.Copy = noCopy
	}
	switch {
	case g.serves():
		v.Phase = Serving
	case g.signing:
		v.Phase = Signing
	case g.resyncs != Nobody:
		v.Phase = Resyncing
	}
	for _, m := range order {
		n, s := &g.nodes[m], &g.seen[m]
		if m == g.primary || n.is == out {
			continue
		}
		x := Member{Gone: !g.takesPart(m), Skipped: s.skipped, Failed: s.said == hasFailed, Driveless: s.said >= hasNoCopy,
			InService: n.is == inService, Suspected: s.suspected, Equal: s.equal, ResyncFailed: s.unrepaired, Chosen: g.chosen == m}
		switch s.said {
		case hasCopy:
			v.copies[m] = n.copy()
			x.Copy = &v.copies[m]
		case hasNoCopy:
			x.Copy = &noCopy
		}
		v.Returned = v.Returned || s.skipped && n.works()
		v.nodes[len(v.Members)] = m
		v.Members = append(v.Members, x)
	}
	return v
}

// settled reports that no crash can harm any more: all members have the same complete objects, and
// clients send again what those lack. No step changes an object then.
func (g *group) settled() bool {
	first := &g.nodes[slices.IndexFunc(g.nodes[:], func(n node) bool { return n.is != out })]
	for m := range g.nodes {
		n := &g.nodes[m]
		if n.is != out && (n.changed != first.changed || n.half) {
			return false
		}
	}
	return !slices.Contains(first.changed[:g.kept], false)
}

// serves reports whether all members that take part have the primary's first entry.
func (g *group) serves() bool {
	for m := range int8(members) {
		if !g.signed || g.takesPart(m) && g.nodes[m].log != g.nodes[g.primary].log {
			return false
		}
	}
	return true
}

// rests reports whether the group has come as far as it can without a person.
func (g *group) rests() bool {
	var usable, complete, returned, needsRoom bool
	for m := range g.nodes {
		n, s := &g.nodes[m], &g.seen[m]
		if n.is != out && n.answer() == hasCopy {
			usable, complete = true, complete || !n.half
		}
		returned = returned || s.skipped && n.works()
		needsRoom = needsRoom || s.unrepaired && n.drive == full
	}
	switch {
	case g.serves():
		return !returned
	case g.isAtLimit():
		return true
	case !usable:
		return g.reportedLost
	}
	return !complete || needsRoom
}

// isAtLimit reports the cases in which the product does not wait for the only complete copy
// (docs/design/doubt.md): outside a resume, and for a drive if both other copies are incomplete.
// The walk ends there, because only the repair from older copies can help (R34).
func (g *group) isAtLimit() bool {
	halves, complete, working, driveless := 0, 0, false, false
	for m := range g.nodes {
		if n := &g.nodes[m]; n.is != out && n.half {
			halves++
		} else if n.is != out {
			complete++
			working, driveless = working || n.works(), driveless || n.drive >= failed
		}
	}
	if halves == 0 || complete == 0 || working {
		return false
	}
	return !g.resuming || halves == 2 && driveless
}

// fault names the first invariant that does not hold.
func (g *group) fault() string {
	serves, complete := g.serves(), false
	for m := range int8(members) {
		n := &g.nodes[m]
		complete = complete || n.is != out && !n.half
		for object := range entries {
			unreadable := n.half && object == long
			switch {
			case n.is == out:
			case n.claims(object) && !n.changed[object] && !unreadable:
				return "a member's log claims an entry that its objects lack"
			case !serves || !g.takesPart(m):
			case unreadable || n.drive == missing:
				return "flushed data is unreadable"
			case n.changed[object] != g.nodes[g.primary].changed[object]:
				return "members that are in sync differ"
			case object < int(g.kept) && !n.changed[object]:
				return "an acknowledged write is lost, and is not sent again"
			}
		}
	}
	if !complete {
		return "the set names no copy that has all flushed data"
	}
	return ""
}

// isNeeded reports whether a member has given no cause for its removal, and alone has a good block.
func (g *group) isNeeded(m int8) bool {
	s := &g.seen[m]
	if !g.takesPart(m) || s.said >= hasNoCopy || s.suspected && !s.takenOut {
		return false
	}
	for other := range int8(members) {
		if n := &g.nodes[other]; n.is != out && n.rotten == (other == m) {
			return false
		}
	}
	return true
}
