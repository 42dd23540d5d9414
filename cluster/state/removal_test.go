package state

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// handedOver is what primaries do while a node is being drained: whoever shall hold a group gets a
// copy if it is in service, then leads it, and copies that are not wanted go.
func handedOver(t *testing.T, m *Map) *Map {
	t.Helper()
	for i := range m.Groups {
		for range 3 {
			g := m.Groups[i]
			ch := SetChange{Group: g.ID, Term: g.Term, To: NoNode}
			leased := []Member{}
			for _, id := range g.Target {
				if b := m.Current(id); m.InService(b) {
					leased = append(leased, b)
				}
			}
			switch add := minus(leased, g.InSync); {
			case len(add) > 0:
				ch.Add = add
			case len(leased) < len(g.Target):
				continue
			case g.Primary.Node != g.Target[0]:
				ch.To = g.Target[0]
			default:
				if ch.Remove = minus(g.InSync, leased); len(ch.Remove) == 0 {
					continue
				}
			}
			m, _ = must(t, m, Command{Sync: &SyncChange{By: g.Primary, Leased: leased, Changes: []SetChange{ch}}})
		}
	}
	return m
}

func drained(t *testing.T, m *Map, id NodeID) *Map {
	t.Helper()
	m, _ = must(t, m, Command{NodeOut: &NodeOut{Node: id, Out: true, Drain: true}})
	return m
}

// A drained node keeps the copies that no other can take, leads nothing, and says what its removal
// costs.
func TestDrainedNodeKeepsCopiesThatNobodyTakes(t *testing.T) {
	remove := func(id NodeID) Command { return Command{NodeOut: &NodeOut{Node: id, Remove: true}} }
	m, all := cluster(t, 3, 3, 4)
	m, _ = must(t, m, raise(all...))
	refused(t, m, remove(2), Busy, "drain 2")
	m = drained(t, m, 2)
	refused(t, m, remove(2), Busy, "being drained")
	m = handedOver(t, m)
	for _, g := range m.Groups {
		if len(g.InSync) != 3 || len(g.Target) != 3 || g.Target[2] != 2 || g.Primary.Node == 2 {
			t.Errorf("node 2 of three was drained: %+v", g)
		}
	}
	if r := m.Removal(2); !reflect.DeepEqual(r, Removal{InSync: 4, Fewer: []Left{{4, 2}}}) {
		t.Errorf("removal costs %+v", r)
	}
	must(t, m, remove(2))

	back, _ := must(t, m, Command{NodeOut: &NodeOut{Node: 2}})
	if back = handedOver(t, back); !slices.ContainsFunc(back.Groups, func(g *Group) bool { return g.Primary.Node == 2 }) {
		t.Error("taken back, and leads nothing")
	}

	more, _ := must(t, m, Command{Register: &Register{UUID: "node3", VNodes: 64, Inc: 7}})
	more, _ = must(t, more, Command{InService: &InService{Members: []Member{{3, 7}}, Leased: append(all, Member{3, 7})}})
	refused(t, more, remove(2), Busy, "being drained")
	if more = handedOver(t, more); more.Removal(2).InSync != 0 {
		t.Errorf("another node took all over: %+v", more.Removal(2))
	}
	must(t, more, remove(2))

	// Both others are drained, too. One may go; without the next writes would wait.
	m = handedOver(t, drained(t, m, 1))
	m, _ = must(t, m, remove(2))
	if g := m.Groups[0]; len(g.InSync) != 2 || g.Primary.Node != 0 {
		t.Errorf("%+v", g)
	}
	refused(t, m, remove(1), Busy, "min-copies")
}

// While another node is down, the drained one has copies that are to be two of the last.
func TestDrainWaitsForNodesThatAreDown(t *testing.T) {
	m, all := cluster(t, 4, 3, 8)
	m, _ = must(t, m, raise(all...))
	m = ended(t, m, all[:1], all[1:]...)
	m = handedOver(t, drained(t, m, 3))
	if r := m.Removal(3); r.Busy == 0 || !slices.Equal(r.Down, []NodeID{0}) {
		t.Fatalf("node 0 is down, and the removal of node 3 costs %+v", r)
	}
	refused(t, m, Command{NodeOut: &NodeOut{Node: 3, Remove: true}}, Busy, "being drained")
	m, _ = must(t, m, Command{NodeOut: &NodeOut{Node: 0, Out: true, IfDown: true}})
	m = handedOver(t, m)
	if r := m.Removal(3); r.Busy > 0 || len(r.Fewer) != 1 || r.Fewer[0].Copies != 2 {
		t.Errorf("node 0 was given up, and the removal of node 3 costs %+v", r)
	}
}

// With one copy a drained node gives all away, and can't be removed before.
func TestDrainOfTheOnlyCopies(t *testing.T) {
	m, all := cluster(t, 2, 1, 4)
	m, _ = must(t, m, raise(all...))
	m = drained(t, m, 1)
	refused(t, m, Command{NodeOut: &NodeOut{Node: 1, Remove: true}}, Busy, "being drained")
	m = handedOver(t, m)
	if r := m.Removal(1); r.InSync != 0 {
		t.Errorf("%+v", r)
	}
	refused(t, m, Command{NodeOut: &NodeOut{Node: 0, Drain: true}}, Busy, "only one")
}

// The node with the newest copy that is left of a lost group may not be removed.
func TestNewestOlderCopyIsNotRemoved(t *testing.T) {
	m, set, others := five(t)
	m = ended(t, m, set[2:], append(others, set[:2]...)...)
	m = ended(t, m, set[:2], others...)
	remove := Command{NodeOut: &NodeOut{Node: set[2].Node, Remove: true}}
	refused(t, m, remove, Busy, "newest copy that is left")
	m, _ = came(t, m, set[2].Node, others...)
	m = forced(t, m, m.Current(set[2].Node))
	m = ended(t, m, []Member{m.Current(set[2].Node)}, others...)
	refused(t, m, remove, Busy, "only current copy")
}

// Of several dead nodes that a group waits for, any may be the one that can be repaired.
func TestNodeThatGroupsWaitForIsNotRemoved(t *testing.T) {
	m, set, others := five(t)
	remove := &Command{NodeOut: &NodeOut{Node: set[0].Node, Remove: true}}
	if err := ended(t, m, set[:1], append(others, set[1:]...)...).Admit(remove); err != nil {
		t.Errorf("while other nodes serve its group: %v", err)
	}
	m = ended(t, m, set, others...)
	err := m.Admit(remove)
	if err == nil {
		t.Fatal("a node with a current copy of a waiting group may be removed")
	}
	if back, force := strings.Index(err.Error(), "bring it back"), strings.Index(err.Error(), "recover force"); back < 0 || force < back {
		t.Errorf("the way without loss does not come first: %v", err)
	}
	if err := m.Admit(&Command{NodeOut: &NodeOut{Node: 99, Remove: true}}); err != nil {
		t.Errorf("an unknown node is for Apply to refuse: %v", err)
	}
}
