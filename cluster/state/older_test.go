package state

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// five makes a cluster of level 2 with five nodes and one group of three copies. It returns those
// that hold the group, and the others.
func five(t *testing.T) (m *Map, set, others []Member) {
	t.Helper()
	m, all := cluster(t, 5, 3, 1)
	m, _ = must(t, m, raise(all...))
	return m, m.Groups[0].InSync, minus(all, m.Groups[0].InSync)
}

func ended(t *testing.T, m *Map, who []Member, leased ...Member) *Map {
	t.Helper()
	m, _ = must(t, m, Command{Ended: &Ended{Members: who, Leased: leased}})
	return m
}

// came has node i return and come into service.
func came(t *testing.T, m *Map, i NodeID, leased ...Member) (*Map, Member) {
	t.Helper()
	m, b := returned(t, m, int(i), true, leased...)
	m, _ = must(t, m, Command{InService: &InService{Members: []Member{b}, Leased: append(slices.Clip(leased), b)}})
	return m, b
}

func forced(t *testing.T, m *Map, leased ...Member) *Map {
	t.Helper()
	m, _ = must(t, m, Command{Force: &Force{Groups: []GroupTerm{{0, m.Groups[0].Term}}, Leased: leased}})
	return m
}

// A node that left the set keeps its copy, though the group is given to others. If they are lost,
// force has the group go on with that copy, and not with the empty disks of those who shall hold
// it.
func TestForceGoesOnWithTheNewestOlderCopy(t *testing.T) {
	m, set, others := five(t)
	a, b, c := set[0], set[1], set[2]
	m = ended(t, m, []Member{c}, a, b, others[0], others[1])
	left := m.Groups[0].Term - 1
	m, _ = must(t, m, Command{NodeOut: &NodeOut{Node: c.Node, Out: true, IfDown: true}})
	m = ended(t, m, []Member{a, b}, others...)
	m, c = came(t, m, c.Node, others...)
	g := m.Groups[0]
	if !slices.ContainsFunc(g.Old, func(o OldCopy) bool { return o.Node == c.Node && o.Term == left }) {
		t.Fatalf("node %d left at term %d, and the group has %+v", c.Node, left, g.Old)
	}
	m = forced(t, m, append(others, c)...)
	if g := m.Groups[0]; !slices.Equal(g.InSync, []Member{c}) || g.Primary != c || g.Forced != 0 {
		t.Errorf("after force: %+v", g)
	}
	// The lost ones may come back after all, and the group may need them.
	if g := m.Groups[0]; !g.KeepsOld(a.Node) || !g.KeepsOld(b.Node) {
		t.Errorf("%+v", g.Old)
	}
}

// Where the newest older copy turns out to be lost, too, the group waits for another word, and goes
// on with the next one.
func TestForceGoesThroughOlderCopies(t *testing.T) {
	m, set, others := five(t)
	m, _ = must(t, m, Command{Raise: &Raise{Level: 3, Members: append(set[:3:3], others...)}})
	a, b, c := set[0], set[1], set[2]
	m = ended(t, m, []Member{c}, a, b, others[0], others[1])
	m, _ = must(t, m, Command{Sync: &SyncChange{By: m.Groups[0].Primary, Changes: []SetChange{{Group: 0, Term: m.Groups[0].Term, To: NoNode, Add: others[:1]}}}})
	d := others[0]
	m = ended(t, m, []Member{d}, a, b, others[1])
	m = ended(t, m, []Member{a, b}, others[1])
	m, c = came(t, m, c.Node, others[1])
	m, d = came(t, m, d.Node, others[1], c)
	m = forced(t, m, c, d, others[1])
	if g := m.Groups[0]; g.Primary != d {
		t.Fatalf("%+v, node %d left last", g, d.Node)
	}
	m, _ = must(t, m, Command{Sync: &SyncChange{By: d, Changes: []SetChange{{Group: 0, Term: m.Groups[0].Term, To: NoNode, NoCopy: true}}}})
	m = forced(t, m, c, d, others[1])
	if g := m.Groups[0]; g.Primary != c || g.Forced != 0 {
		t.Errorf("%+v, node %d has an older copy", g, c.Node)
	}
	m, _ = must(t, m, Command{Sync: &SyncChange{By: c, Changes: []SetChange{{Group: 0, Term: m.Groups[0].Term, To: NoNode, NoCopy: true}}}})
	m = forced(t, m, c, d, others[1])
	if g := m.Groups[0]; g.Forced == 0 {
		t.Errorf("%+v, but nodes %d and %d have both reported no copy", g, c.Node, d.Node)
	}
}

// A node may delete its older copy when its disk is nearly full, but not the last one.
func TestOlderCopyMakesRoom(t *testing.T) {
	m, set, others := five(t)
	a, b, c := set[0], set[1], set[2]
	m = ended(t, m, []Member{c}, a, b, others[0], others[1])
	m, c = came(t, m, c.Node, a, b, others[0], others[1])
	no := func(m *Map) Command {
		return Command{Sync: &SyncChange{By: c, Changes: []SetChange{{Group: 0, Term: m.Groups[0].Term, To: NoNode, NoOld: true}}}}
	}
	gone, _ := must(t, m, no(m))
	if g := gone.Groups[0]; g.KeepsOld(c.Node) || g.Term != m.Groups[0].Term {
		t.Errorf("%+v", g)
	}
	refused(t, gone, no(gone), Stale, "does not count on")
	m = ended(t, m, []Member{a}, b, c, others[0], others[1])
	refused(t, m, no(m), TooFew, "may need")
}

// copies is what nodes have of groups, in a cluster whose replicas do what they should.
type copies struct {
	t     *testing.T
	r     *rand.Rand
	m     *Map
	stamp int              // of the newest write
	has   []map[NodeID]int // by group: the newest write that a node has; missing: no copy
}

func (c *copies) do(cmd Command) Result {
	next, res := c.m.Apply(c.m.Index+1, &cmd)
	c.m = next
	for i, g := range next.Groups { // as package replica does
		for id := range c.has[i] {
			named := slices.ContainsFunc(g.InSync, func(b Member) bool { return b.Node == id })
			if next.Intact(next.Current(id)) && !named && !slices.Contains(g.Target, id) && !g.KeepsOld(id) && g.Primary.Node != NoNode {
				delete(c.has[i], id)
			}
		}
	}
	return res
}

func (c *copies) up() (list []Member) {
	for _, n := range c.m.Nodes {
		if n.Up {
			list = append(list, Member{n.ID, n.Inc})
		}
	}
	return list
}

// write has every group that can be written to take a write.
func (c *copies) write() {
	for i, g := range c.m.Groups {
		if c.m.hasPrimary(g) && c.m.intactIn(g) == len(g.InSync) {
			c.stamp++
			for _, b := range g.InSync {
				c.has[i][b.Node] = c.stamp
			}
		}
	}
}

// primaries bring some targets up to date and retire some copies, as they do in the course of time.
func (c *copies) primaries() {
	for i, g := range c.m.Groups {
		if !c.m.hasPrimary(g) || c.r.IntN(2) == 0 {
			continue
		}
		ch := SetChange{Group: g.ID, Term: g.Term, To: NoNode}
		all := true
		for _, id := range g.Target {
			if b := c.m.Current(id); !slices.Contains(g.InSync, b) {
				all = false
				if c.m.InService(b) && len(ch.Add) == 0 {
					ch.Add = []Member{b}
				}
			}
		}
		switch {
		case all && !slices.Contains(g.Target, g.Primary.Node):
			ch.To = g.Target[0]
		case all:
			for _, b := range g.InSync {
				if !slices.Contains(g.Target, b.Node) {
					ch.Remove = append(ch.Remove, b)
				}
			}
		}
		if len(ch.Add)+len(ch.Remove) == 0 && ch.To == NoNode {
			continue
		}
		for _, b := range ch.Add {
			c.has[i][b.Node] = c.has[i][g.Primary.Node]
		}
		c.do(Command{Sync: &SyncChange{By: g.Primary, Changes: []SetChange{ch}, Leased: c.up()}})
	}
}

// force is an administrator who doesn't wait. Each group goes on with the newest copy that any node
// in service has.
func (c *copies) force() {
	var list []GroupTerm
	for _, g := range c.m.Groups {
		if !c.m.hasPrimary(g) {
			list = append(list, GroupTerm{g.ID, g.Term})
		}
	}
	before := make([]int, len(c.has))
	for i := range c.has {
		for _, b := range c.up() {
			before[i] = max(before[i], c.has[i][b.Node])
		}
	}
	if len(list) == 0 || c.do(Command{Force: &Force{Groups: list, Leased: c.up()}}).Code != OK {
		return
	}
	for _, f := range list {
		i := f.Group.Index()
		g := c.m.Groups[i]
		best := 0
		for _, b := range g.InSync {
			best = max(best, c.has[i][b.Node])
		}
		if g.Primary.Node != NoNode && best < before[i] {
			c.t.Fatalf("group %d goes on with %v, which have write %d; a node in service has %d", i, g.InSync, best, before[i])
		}
	}
	c.write() // a primary begins with an entry of its own
}

// TestNothingIsGivenUpThatExists: nodes die, return, join, are drained and given up, in random
// order.
func TestNothingIsGivenUpThatExists(t *testing.T) {
	forces := 0
	for seed := range uint64(100) {
		c := &copies{t: t, r: rand.New(rand.NewPCG(seed, 1))}
		c.m, _ = cluster(t, 4+c.r.IntN(3), 3, 4)
		c.m, _ = must(t, c.m, raise(c.up()...))
		for _, g := range c.m.Groups {
			has := map[NodeID]int{}
			for _, b := range g.InSync {
				has[b.Node] = 0
			}
			c.has = append(c.has, has)
		}
		for range 60 {
			n := c.m.Nodes[c.r.IntN(len(c.m.Nodes))]
			switch k := c.r.IntN(12); {
			case k < 3 && n.Up:
				c.do(Command{Ended: &Ended{Members: []Member{{n.ID, n.Inc}}, Leased: minus(c.up(), []Member{{n.ID, n.Inc}})}})
			case k < 5 && !n.Up:
				b := Member{n.ID, n.Inc + 100}
				c.do(Command{Register: &Register{UUID: n.UUID, VNodes: 64, Inc: b.Inc, PrevInc: n.Inc, Boot: n.Boot, Cluster: c.m.Cluster, Leased: c.up()}})
				c.do(Command{InService: &InService{Members: []Member{b}, Leased: append(c.up(), b)}})
			case k == 5 && len(c.m.Nodes) < 9:
				b := Member{c.m.NextNode, 99}
				c.do(Command{Register: &Register{UUID: fmt.Sprint("new", b.Node), VNodes: 64, Inc: b.Inc, Boot: "b"}})
				c.do(Command{InService: &InService{Members: []Member{b}, Leased: append(c.up(), b)}})
			case k == 6:
				c.do(Command{NodeOut: &NodeOut{Node: n.ID, Out: true, IfDown: true}})
			case k == 7:
				drain := c.r.IntN(2) == 0
				c.do(Command{NodeOut: &NodeOut{Node: n.ID, Out: drain, Drain: drain}})
			case k == 8 && c.r.IntN(3) == 0:
				forces++
				c.force()
			default:
				c.write()
				c.primaries()
			}
		}
	}
	if forces == 0 {
		t.Error("nothing was forced")
	}
}
