package state

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// Survival must agree with what happens to the map when the nodes really end.
func TestSurvivalIsWhatALossDoes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := New()
		do := func(m *Map, c Command) *Map {
			next, res := m.Apply(m.Index+1, &c)
			if res.Err() != nil {
				t.Fatal(res.Err())
			}
			return next
		}
		var all []Member
		var voters []string
		for i := range rapid.IntRange(1, 7).Draw(t, "nodes") {
			uuid := fmt.Sprint("u", i)
			m = do(m, Command{Register: &Register{UUID: uuid, Inc: 1, VNodes: 64, Zone: rapid.SampledFrom([]string{"", "a", "b", "c"}).Draw(t, "zone")}})
			if all = append(all, Member{NodeID(i), 1}); i == 0 || rapid.Bool().Draw(t, "votes") {
				voters = append(voters, uuid)
			}
		}
		m = do(m, Command{Format: &Format{Cluster: "c", Copies: rapid.IntRange(1, min(3, len(all))).Draw(t, "copies"), PGs: 8, Level: 3}})
		m = do(m, Command{InService: &InService{Members: all, Leased: all}})
		survives := func(lost func(*Node) bool) bool {
			gone := slices.DeleteFunc(slices.Clone(all), func(b Member) bool { return !lost(m.Node(b.Node)) })
			after := do(m, Command{Ended: &Ended{Members: gone, Leased: minus(all, gone)}})
			votes := slices.DeleteFunc(slices.Clone(voters), func(uuid string) bool { return !after.NodeByUUID(uuid).Up })
			return 2*len(votes) > len(voters) && !slices.ContainsFunc(after.Groups, func(g *Group) bool { return !after.Spares(g) })
		}
		s := m.Survival(voters)
		for _, n := range m.Nodes {
			if want := survives(func(x *Node) bool { return x == n }); s.Nodes[n.ID].Survived() != want || m.ImpactOf(voters, n.ID) != s.Nodes[n.ID] {
				t.Fatalf("node %d: %+v, but survived is %v", n.ID, s.Nodes[n.ID], want)
			}
			if want := survives(func(x *Node) bool { return x.Zone == n.Zone }); n.Zone != "" && s.Zones[n.Zone].Survived() != want {
				t.Fatalf("zone %s: %+v, but survived is %v", n.Zone, s.Zones[n.Zone], want)
			}
		}
	})
}

func TestBlockingNodes(t *testing.T) {
	m, set, others := five(t)
	want := func(when string, m *Map, nodes ...NodeID) {
		t.Helper()
		if slices.Sort(nodes); !slices.Equal(m.BlockingNodes(), nodes) {
			t.Errorf("%s: blocking are %v, want %v", when, m.BlockingNodes(), nodes)
		}
	}
	left := append([]Member{set[0]}, others...)
	want("one is down", ended(t, m, set[2:], append(left, set[1])...))
	want("all are down", ended(t, m, set, others...))
	want("no node is spare", ended(t, m, slices.Concat(set[1:], others), set[0]))

	m = ended(t, m, set[1:], left...)
	want("two are down", m, set[1].Node, set[2].Node)
	back, _ := came(t, m, set[1].Node, left...)
	want("one is back, and not in sync yet", back)
	out, _ := must(t, m, Command{NodeOut: &NodeOut{Node: set[1].Node, Out: true}})
	want("one was given up", out)
}

func TestSpaceHistoryIsBounded(t *testing.T) {
	m, start := fourPools(t, 3), time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	record := func(at time.Duration) {
		m, _ = must(t, m, Command{Time: start.Add(at), RecordSpace: &RecordSpace{Bytes: map[string]uint64{"": 1}}})
	}
	for day := range time.Duration(10) {
		record(day * 24 * time.Hour)
	}
	if len(m.SpaceHistory) != 8 {
		t.Errorf("%d samples of ten days, want those of the last week", len(m.SpaceHistory))
	}
	if record(0); len(m.SpaceHistory) != 1 {
		t.Errorf("%d samples after the clock went back, want 1", len(m.SpaceHistory))
	}
	for i := range time.Duration(2 * samplesMax) {
		record(i * time.Second)
	}
	if len(reread(t, m).SpaceHistory) != samplesMax {
		t.Errorf("%d samples, want %d", len(m.SpaceHistory), samplesMax)
	}
}
