package state

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// missedReturn makes a group whose set resumes with node 0 as its primary. Node 1 has returned, but
// the leader wrote its registration before the primary had its first lease.
func missedReturn(t *testing.T, level int) (m *Map, primary, late Member) {
	t.Helper()
	m, all := cluster(t, 2, 2, 1)
	m, _ = must(t, m, Command{Raise: &Raise{Level: level, Members: all}})
	m, _ = must(t, m, Command{Ended: &Ended{Members: all}})
	m, primary = returned(t, m, 0, false)
	m = resumed(t, m, primary)
	m, late = returned(t, m, 1, false)
	if g := m.Groups[0]; g.Primary != primary || !slices.Equal(g.InSync, []Member{primary, all[1]}) {
		t.Fatalf("%+v", g)
	}
	return m, primary, late
}

func dueNow(m *Map, leased ...Member) []GroupTerm {
	return m.ResumeDue(leased, func(*Group) bool { return true })
}

func TestR6MissedReturnIsTakenBack(t *testing.T) {
	m, primary, late := missedReturn(t, 11)
	was := m.Groups[0]
	if due := dueNow(m); due != nil {
		t.Errorf("due while no member is in service: %v", due)
	}
	refused(t, m, Command{Resume: &Resume{Groups: []GroupTerm{{0, was.Term}}, Leased: []Member{late}}}, Stale, "moved on")
	if dueNow(m, primary) == nil {
		t.Fatal("the leader has no reason to take the node back")
	}
	m = resumed(t, m, primary)
	if g := m.Groups[0]; !slices.Equal(g.InSync, []Member{primary, late}) || g.Granted != g.Term || g.Resumes != was.Resumes {
		t.Errorf("%+v", g)
	}
	if due := dueNow(m, primary, late); due != nil {
		t.Errorf("due again: %v", due)
	}
}

func TestR6MissedReturnStaysNamedIfItStopsAgain(t *testing.T) {
	m, primary, late := missedReturn(t, 11)
	m, _ = must(t, m, Command{Ended: &Ended{Members: []Member{late}, Leased: []Member{primary}}})
	if g := m.Groups[0]; !slices.Equal(g.InSync, []Member{primary, late}) || !slices.Contains(g.Unasked, late) {
		t.Errorf("%+v", g)
	}
}

// Nodes of release 0.10 apply the same commands, and must get the same map.
func TestMissedReturnBelowLevel11(t *testing.T) {
	m, primary, late := missedReturn(t, 10)
	all := []Member{primary, late}
	if due := dueNow(m, all...); due != nil {
		t.Errorf("due: %v", due)
	}
	refused(t, m, Command{Resume: &Resume{Groups: []GroupTerm{{0, m.Groups[0].Term}}, Leased: all}}, Stale, "moved on")
	ended, _ := must(t, m, Command{Ended: &Ended{Members: all[1:], Leased: all[:1]}})
	if g := ended.Groups[0]; !slices.Equal(g.InSync, all[:1]) {
		t.Errorf("%+v", g)
	}
	m, _ = must(t, m, Command{Raise: &Raise{Level: 11, Members: all}})
	if dueNow(m, all...) == nil {
		t.Error("raising the level does not heal the group")
	}
}

// TestR6SetThatSeeksACopyInAnyOrder visits every state that restarts and lost copies can give one
// group, with every list of leases that a leader may have written. A set that seeks a copy must not
// lose a node on the way, and must get all its members back when their nodes run again.
func TestR6SetThatSeeksACopyInAnyOrder(t *testing.T) {
	tier.Slow(t)
	for _, copies := range []int{2, 3} {
		m, all := cluster(t, copies, copies, 1)
		m, _ = must(t, m, Command{Raise: &Raise{Level: NewestLevel, Members: all}})
		ways := map[string]string{shapeOf(m): shapeOf(m)}
		for todo := []*Map{m}; len(todo) > 0; todo = todo[1:] {
			m, way := todo[0], ways[shapeOf(todo[0])]
			if healed := withAllRunning(m); !isWhole(healed) {
				t.Fatalf("%s\nhangs as %s", way, shapeOf(healed))
			}
			for _, c := range possibleCommands(m) {
				next, _ := m.Apply(m.Index+1, &c)
				if was := m.Groups[0]; m.seeksCopy(was) && len(next.Groups[0].InSync) < len(was.InSync) {
					t.Fatalf("%s\nloses a node: %s", way, shapeOf(next))
				}
				if shape := shapeOf(next); ways[shape] == "" {
					ways[shape] = way + "\n" + shape
					todo = append(todo, next)
				}
			}
		}
		t.Logf("%d copies: %d states", copies, len(ways))
	}
}

// shapeOf describes the first group and the nodes, without the numbers of terms and incarnations.
func shapeOf(m *Map) string {
	var s strings.Builder
	g := m.Groups[0]
	for _, n := range m.Nodes {
		fmt.Fprintf(&s, "node %d up=%t ended=%t; ", n.ID, n.Up, n.Ended)
	}
	for _, b := range g.InSync {
		fmt.Fprintf(&s, "member %d current=%t; ", b.Node, b == m.Current(b.Node))
	}
	fmt.Fprintf(&s, "primary=%d back=%d lost=%t resuming=%t", g.Primary.Node, len(g.Back), g.Lost(), g.RecoveredAt != g.Resumes)
	return s.String()
}

func nextIncarnation(m *Map, n *Node, leased []Member) Command {
	return Command{Register: &Register{UUID: n.UUID, VNodes: 64, Inc: n.Inc + 100, PrevInc: n.Inc, Boot: n.Boot, Cluster: m.Cluster, Leased: leased}}
}

// possibleCommands lets any member lack its lease: it may have lapsed, or be on its way.
func possibleCommands(m *Map) (list []Command) {
	g := m.Groups[0]
	for some := range 1 << len(m.Nodes) {
		var leased []Member
		for i, n := range m.Nodes {
			if some&(1<<i) != 0 && n.Up {
				leased = append(leased, m.Current(n.ID))
			}
		}
		for _, n := range m.Nodes {
			b := []Member{m.Current(n.ID)}
			list = append(list, nextIncarnation(m, n, leased),
				Command{Ended: &Ended{Members: b, Leased: leased}},
				Command{InService: &InService{Members: b, Leased: append(b, leased...)}})
			if g.Primary.Node != NoNode {
				list = append(list, Command{Sync: &SyncChange{By: g.Primary, Leased: leased, Changes: []SetChange{{Term: g.Term, To: n.ID}}}})
			}
		}
		list = append(list, Command{Resume: &Resume{Groups: []GroupTerm{{0, g.Term}}, Leased: leased}})
	}
	if g.Primary.Node == NoNode {
		return list
	}
	return append(list, Command{Sync: &SyncChange{By: g.Primary, Changes: []SetChange{{Term: g.Term, To: NoNode, NoCopy: true}}}},
		Command{Recovered: &Recovered{By: g.Primary, Groups: []GroupRecovered{{0, g.Term, 1}}}})
}

// withAllRunning starts the nodes that have ended, and does what a leader then does.
func withAllRunning(m *Map) *Map {
	var leased []Member
	for _, n := range m.Nodes {
		if n.Up {
			leased = append(leased, m.Current(n.ID))
		}
	}
	for _, n := range m.Nodes {
		if n.Ended {
			c := nextIncarnation(m, n, leased)
			m, _ = m.Apply(m.Index+1, &c)
		}
		if !n.Up {
			leased = append(leased, m.Current(n.ID))
			m, _ = m.Apply(m.Index+1, &Command{InService: &InService{Members: leased, Leased: leased}})
		}
	}
	m, _ = m.Apply(m.Index+1, &Command{Resume: &Resume{Groups: dueNow(m, leased...), Leased: leased}})
	return m
}

// isWhole reports that the first group has a primary, which can reach every copy that it seeks.
func isWhole(m *Map) bool {
	g := m.Groups[0]
	absent := func(b Member) bool { return !m.InService(b) }
	return m.InService(g.Primary) && !(m.seeksCopy(g) && slices.ContainsFunc(g.InSync, absent))
}
