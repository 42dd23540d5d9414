package takeover

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// TestAnyOrderOfCrashes walks every interleaving of a takeover's steps with some troubles, with
// restarts, and with changes of the set. The primary acts by Decide, and a member rewinds by
// numbering.SharedEnd. No state may break an invariant, and each must lead to one in which the
// group serves or needs a person.
//
// Two or three members have any prefixes of three entries that were not flushed: a write to the
// object X, a write to Y, and the deletion of Z. X and Y also have flushed data, and X is copied in
// two parts. Raft is one atomic map. A node that has left the set does not join it again, and a
// drive that returns has lost nothing. There is no force, no dispute and no slow member.
func TestAnyOrderOfCrashes(t *testing.T) {
	for _, s := range []story{
		{name: "one trouble", copies: 3, minCopies: 2, budget: 1, kinds: all},
		{name: "a failover", copies: 3, minCopies: 2, budget: 1, kinds: all, failover: true, delays: true},
		{name: "a pair", copies: 2, minCopies: 1, budget: 2, kinds: all, delays: true},
		{name: "a pair that cannot shrink", copies: 2, minCopies: 2, budget: 2, kinds: all, delays: true},
	} {
		if !t.Run(s.name, s.walk) {
			return
		}
	}
	for _, s := range []story{
		{name: "two crashes", copies: 3, minCopies: 1, budget: 2, kinds: crashes},
		{name: "a failover with two troubles", copies: 3, minCopies: 1, budget: 2, kinds: all, failover: true},
	} {
		t.Run(s.name, func(t *testing.T) {
			tier.Slow(t)
			s.walk(t)
		})
	}
}

// TestAnyOrderOfManyTroubles has the larger walks.
func TestAnyOrderOfManyTroubles(t *testing.T) {
	tier.Long(t)
	for _, s := range []story{
		{name: "three crashes", copies: 3, minCopies: 1, budget: 3, kinds: crashes},
		{name: "two troubles", copies: 3, minCopies: 1, budget: 2, kinds: all},
		{name: "two troubles with min-copies 2", copies: 3, minCopies: 2, budget: 2, kinds: all},
		{name: "a set that cannot shrink", copies: 3, minCopies: 3, budget: 1, kinds: all, delays: true},
		{name: "a failover", copies: 3, minCopies: 2, budget: 2, kinds: all, failover: true, delays: true},
		{name: "a pair", copies: 2, minCopies: 1, budget: 3, kinds: all, delays: true},
		{name: "a pair that cannot shrink", copies: 2, minCopies: 2, budget: 3, kinds: all, delays: true},
	} {
		t.Run(s.name, s.walk)
	}
}

// kinds is a set of troubles.
type kinds uint8

const (
	crashes      kinds = 1 << iota // kills and power cuts
	silence                        // it ends, or the node does
	failedDrives                   // they may return
	fullDrives                     // and bad blocks that no node has read yet
	all          = crashes | silence | failedDrives | fullDrives
)

// story says how a walk begins, and what may happen in it.
type story struct {
	name      string
	budget    int8 // how many troubles
	kinds     kinds
	copies    int
	minCopies int
	// failover: the primary has ended, and the entries that all members have were acknowledged.
	// Otherwise all members return from a power cut, and all entries were.
	failover bool
	// delays lets answers, raft and the loading of objects take their time.
	delays bool

	view view
}

// beginnings have logs of all lengths.
func (s *story) beginnings() (list []group) {
	for lengths := range (entries + 1) * (entries + 1) * (entries + 1) {
		g := group{story: s, left: s.budget, kept: entries}.lead(Nobody)
		for m := range s.copies {
			n := &g.nodes[m]
			for object := range lengths % (entries + 1) {
				n.log += "\x01"
				n.changed[object] = true
			}
			lengths /= entries + 1
			n.is = absent
			if s.failover {
				g.kept = min(g.kept, int8(len(n.log)))
			}
		}
		if s.failover {
			for m := 1; m < s.copies; m++ {
				g.nodes[m].is, g.nodes[m].oldest = inService, g.kept+1
			}
		}
		list = append(list, g)
	}
	return list
}

// graph has the states that a walk has reached.
type graph struct {
	numbers map[[members]uint64]int32
	states  []state
	moves   [][2]int32 // from one state to another, without a trouble or a person
	queue   []visit
}

type state struct {
	by    event // how it was first reached
	from  int32
	left  int8 // the most troubles that were left in it
	rests bool // it does, or it leads to a state that does
}

type visit struct {
	group
	number int32
	first  bool
}

// reach queues a state unless it was reached before with as many troubles left.
func (w *graph) reach(from int32, by event, g *group) int32 {
	g.atOnce()
	key := g.key()
	number, known := w.numbers[key]
	if !known {
		number = int32(len(w.states))
		w.numbers[key] = number
		w.states = append(w.states, state{by: by, from: from, left: -1, rests: g.rests()})
	}
	if s := &w.states[number]; g.left > s.left {
		s.left = g.left
		w.queue = append(w.queue, visit{*g, number, !known})
	}
	return number
}

// stuck returns the first state that leads to no rest, or -1.
func (w *graph) stuck() int {
	for spreads := true; spreads; {
		spreads = false
		for _, move := range slices.Backward(w.moves) {
			if from := &w.states[move[0]]; !from.rests && w.states[move[1]].rests {
				from.rests, spreads = true, true
			}
		}
	}
	return slices.IndexFunc(w.states, func(s state) bool { return !s.rests })
}

// tell returns the shortest story of a state.
func (w *graph) tell(number int32) string {
	var lines []string
	for ; number >= 0; number = w.states[number].from {
		e := w.states[number].by
		line := strings.TrimSuffix(fmt.Sprintf("%d %s %d", e.node, e.verb, e.other), " -1")
		lines = slices.Insert(lines, 0, strings.TrimPrefix(line, "-1 "))
	}
	return strings.Join(lines, "\n")
}

// walk visits the states breadth first.
func (s *story) walk(t *testing.T) {
	w, served := &graph{numbers: map[[members]uint64]int32{}}, 0
	for _, g := range s.beginnings() {
		logs := fmt.Sprintf("the logs have %d, %d and %d entries", len(g.nodes[0].log), len(g.nodes[1].log), len(g.nodes[2].log))
		w.reach(-1, event{Nobody, logs, Nobody}, &g)
	}
	var v *visit
	mayHappen := func(e event, g group) { w.reach(v.number, e, &g) }
	happens := func(e event, g group) {
		to := w.reach(v.number, e, &g)
		if v.first {
			w.moves = append(w.moves, [2]int32{v.number, to})
		}
	}
	for level := []visit(nil); len(w.queue) > 0; {
		level, w.queue = w.queue, level[:0]
		for i := range level {
			v = &level[i]
			if v.isAtLimit() {
				continue
			}
			fault := v.fault()
			if fault == "" {
				fault = v.steps(happens)
			}
			if fault != "" {
				t.Fatalf("%s:\n%s", fault, w.tell(v.number))
			}
			v.changes(happens)
			v.repairs(mayHappen)
			v.troubles(mayHappen)
			if v.first && v.serves() {
				served++
			}
		}
	}
	if number := w.stuck(); number >= 0 {
		t.Fatalf("the takeover waits for nothing that must come:\n%s", w.tell(int32(number)))
	}
	t.Logf("%d states, in %d of which the group serves", len(w.states), served)
	if served == 0 {
		t.Error("the group never serves")
	}
}
