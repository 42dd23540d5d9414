package state

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

var (
	code42     = Coding{Data: 4, Parity: 2, Compress: true}
	compressed = Coding{Data: 1, Parity: 2, Compress: true}
)

// codedCluster has a node in each of the zones, and 8 groups in a default pool with this code.
func codedCluster(t rapid.TB, code *Coding, zones ...string) *Map {
	m := New()
	for _, zone := range zones {
		m = withNode(t, m, zone)
	}
	return applied(t, m, Command{Format: &Format{Cluster: "c", Copies: 3, PGs: 8, Level: 3, Code: code}})
}

func applied(t rapid.TB, m *Map, c Command) *Map {
	t.Helper()
	m, res := apply(t, m, &c)
	if err := res.Err(); err != nil {
		t.Fatalf("%v", err)
	}
	return m
}

func withNode(t rapid.TB, m *Map, zone string) *Map {
	id := m.NextNode
	m = applied(t, m, Command{Register: &Register{UUID: fmt.Sprint("node", id), VNodes: 64, Inc: 1, Boot: "b", Zone: zone}})
	return applied(t, m, Command{InService: &InService{Members: []Member{{id, 1}}, Leased: append(membersUp(m), Member{id, 1})}})
}

func membersUp(m *Map) (list []Member) {
	for _, n := range m.Nodes {
		if n.Up {
			list = append(list, m.Current(n.ID))
		}
	}
	return list
}

func withoutNodes(t rapid.TB, m *Map, ids ...NodeID) *Map {
	for _, id := range ids {
		m = applied(t, m, Command{Ended: &Ended{Members: []Member{m.Current(id)}, Leased: membersUp(m)}})
	}
	return m
}

// replacement is what a group's primary proposes when all successors have their shards.
func replacement(m *Map, g *Group) Command {
	c := HolderChange{Group: g.ID, Term: g.Term, HoldersAt: g.HoldersAt}
	for at := range g.Holders {
		if id := g.Successor(at); id != NoNode {
			c.To = append(c.To, m.Current(id))
		}
	}
	return Command{ReplaceHolders: &ReplaceHolders{By: g.Primary, Changes: []HolderChange{c}}}
}

func allReplaced(t rapid.TB, m *Map) *Map {
	for _, g := range m.Groups {
		if g.NextHolders != nil {
			m = applied(t, m, replacement(m, g))
		}
	}
	return m
}

// checkE6: a position gets another node only by its primary's report, and loses its node only by
// an operator's command. Every change has a new HoldersAt.
func checkE6(old, now *Map, cmd *Command) error {
	return eachGroup(old, now, func(was, is *Group) error {
		if changed := !slices.Equal(was.Holders, is.Holders) || !slices.Equal(was.NextHolders, is.NextHolders); changed && is.HoldersAt != now.Index {
			return fmt.Errorf("the holders changed, but HoldersAt is %d", is.HoldersAt)
		}
		for at, before := range was.Holders {
			switch id := is.Holders[at]; {
			case id == before:
			case id == NoNode && (cmd.Force != nil || now.Nodes[before].Removed):
			case cmd.ReplaceHolders == nil || id != was.Successor(at):
				return fmt.Errorf("holder %d became node %d without its shards", at, id)
			}
		}
		return nil
	})
}

func TestLayoutWith(t *testing.T) {
	plain, coded, packed := Layout{Copies: 3}, Layout{3, code42, "hdd"}, Layout{3, compressed, ""}
	for _, c := range []struct {
		from   Layout
		copies int
		code   *Coding
		want   string
	}{
		{plain, 0, nil, "3 copies"},
		{plain, 0, &Coding{Compress: true}, "3 compressed copies"},
		{plain, 1, &Coding{Compress: true}, "1 compressed copy"},
		{plain, 0, &Coding{Data: 8, Parity: 3}, "code 8:3 without compression"},
		{coded, 0, nil, "code 4:2"},
		{coded, 3, nil, "3 copies"},
		{coded, 0, &Coding{}, "code 4:2 without compression"},
		{coded, 2, &Coding{Compress: true}, "2 compressed copies"},
		{packed, 0, &Coding{}, "3 copies"},
	} {
		l := c.from.With(c.copies, c.code, "")
		if l.Redundancy() != c.want || l.Class != c.from.Class || l.Check() != nil {
			t.Errorf("%+v with %d, %+v is %+v (%v), want %s", c.from, c.copies, c.code, l, l.Check(), c.want)
		}
	}
}

func FuzzParseCoding(f *testing.F) {
	for _, s := range []string{"4:2", "16:8", "1:2", "17:1", "4:0", "4", "4:2:1", "-4:2", ":"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		c, err := ParseCoding(text)
		if again, _ := ParseCoding(c.Erasure()); err == nil && (again != c || Layout{}.With(0, &c, "").Check() != nil) {
			t.Errorf("%q gives %+v", text, c)
		}
	})
}

func TestCodesThatDoNotFitAreRefused(t *testing.T) {
	create := &Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20, Code: &code42}}
	for want, zones := range map[string][]string{
		"code 4:2 needs 6 nodes that store data, one for each shard, and there are 5":                                    make([]string, 5),
		"code 4:2 would have 3 shards in one zone and survives the loss of only 2: it needs nodes in 3 zones, 2 in each": {"a", "a", "a", "b", "b", "b"},
	} {
		if err := codedCluster(t, nil, zones...).Admit(create); err == nil || err.Error() != want {
			t.Errorf("zones %q: %v", zones, err)
		}
	}
	for _, zones := range [][]string{make([]string, 6), {"a", "a", "b", "b", "c", "c"}, {"a", "a", "a", "a", "a", "a"}} {
		if err := codedCluster(t, nil, zones...).Admit(create); err != nil {
			t.Errorf("zones %q: %v", zones, err)
		}
	}
	m := codedCluster(t, nil, make([]string, 6)...)
	for _, bad := range []Coding{{Data: 17, Parity: 1}, {Data: 4}, {Parity: 2}, {Data: 1, Parity: 2}, {Data: -1, Parity: 1}} {
		refused(t, m, Command{CreateVDI: &CreateVDI{Name: "a", Size: 1 << 20, Code: &bad}}, Invalid, "")
	}
	old, _ := cluster(t, 6, 3, 4)
	if _, err := old.EncodeCommand(create); err == nil || old.Admit(create) == nil {
		t.Error("a code was accepted at level 1")
	}
}

func TestHoldersSpreadOverZones(t *testing.T) {
	m := codedCluster(t, &code42, "a", "a", "a", "b", "b", "b", "c", "c", "c")
	for _, g := range m.Groups {
		zones := map[string]int{}
		for _, id := range g.Holders {
			zones[m.Nodes[id].Zone]++
		}
		if zones["a"] != 2 || zones["b"] != 2 || zones["c"] != 2 || !m.MayEncode(g) || len(g.Target) != 3 {
			t.Errorf("group %x has the holders %v, the plan %v and the targets %v", g.ID, g.Holders, g.NextHolders, g.Target)
		}
	}
}

func TestHoldersWaitForEnoughNodes(t *testing.T) {
	m := codedCluster(t, &code42, make([]string, 5)...)
	if g := m.Groups[0]; g.Holders != nil || m.MayEncode(g) || m.Undecodable(g) {
		t.Fatalf("five nodes: holders %v", g.Holders)
	}
	if m = withNode(t, m, ""); !m.MayEncode(m.Groups[0]) {
		t.Errorf("six nodes: holders %v", m.Groups[0].Holders)
	}
}

func TestE6HolderStaysUntilItsSuccessorHasTheShards(t *testing.T) {
	m := codedCluster(t, &code42, make([]string, 7)...)
	id := m.Groups[0].Holders[2]
	refused(t, m, Command{NodeOut: &NodeOut{Node: id, Remove: true}}, Busy, "drain")
	drain := Command{NodeOut: &NodeOut{Node: id, Drain: true}}
	m = applied(t, m, drain)
	g := m.Groups[0]
	if g.Holders[2] != id || g.Successor(2) == NoNode || m.MayEncode(g) || m.Removal(id).Busy == 0 {
		t.Fatalf("holders %v, plan %v", g.Holders, g.NextHolders)
	}
	late := replacement(m, g)

	// The group may encode between two drains, and the first report knows nothing of that.
	again := applied(t, applied(t, m, Command{NodeOut: &NodeOut{Node: id}}), drain)
	refused(t, again, late, Stale, "")
	refused(t, withoutNodes(t, m, g.Successor(2)), late, Stale, "")
	other := replacement(m, g)
	other.ReplaceHolders.By = g.InSync[1]
	refused(t, m, other, Stale, "")

	m = allReplaced(t, m)
	if now := m.Groups[0]; !slices.Equal(now.Holders, g.NextHolders) || !m.MayEncode(now) || m.Removal(id).Shards != 0 {
		t.Errorf("holders %v after the plan %v", now.Holders, g.NextHolders)
	}
}

func TestCompressedCopiesFollowTheReplicas(t *testing.T) {
	m := codedCluster(t, &Coding{Compress: true}, make([]string, 4)...)
	g := m.Groups[0]
	spare := NodeID(6) - g.Target[0] - g.Target[1] - g.Target[2]
	m = applied(t, m, Command{Rebalance: &Rebalance{Moves: []Move{{Group: g.ID, Term: g.Term, From: g.Target[1], To: spare}}}})
	for _, m := range []*Map{m, withNode(t, m, "")} {
		for _, g := range allReplaced(t, m).Groups {
			if !slices.Equal(slices.Sorted(slices.Values(g.Holders)), slices.Sorted(slices.Values(g.Target))) {
				t.Errorf("group %x has the holders %v and the targets %v", g.ID, g.Holders, g.Target)
			}
		}
	}
}

func TestTooFewHolders(t *testing.T) {
	m := codedCluster(t, &code42, make([]string, 6)...)
	g := m.Groups[0]
	away := slices.DeleteFunc(slices.Clone(g.Holders), func(id NodeID) bool { return slices.Contains(g.Target, id) })
	if i := m.ImpactOf(nil, away[:2]...); i.Undecodable != 0 {
		t.Errorf("without two nodes: %+v", i)
	}
	m = withoutNodes(t, m, away[:2]...)
	if s := m.Survival(nil); s.Now.Undecodable != 0 || s.Nodes[away[2]].Undecodable != 8 {
		t.Errorf("with two nodes down: %+v", s)
	}
	if o := m.StopObstacles(away[2:], nil, membersUp(m)); o.Permit(true) {
		t.Errorf("a third node may stop: %+v", o)
	}
	m = withoutNodes(t, m, away[2])
	remove := Command{NodeOut: &NodeOut{Node: away[0], Remove: true}}
	refused(t, m, remove, Busy, "recover force")

	g = m.Groups[0]
	m = applied(t, m, Command{Force: &Force{Shards: []GroupTerm{{g.ID, g.Term}}, Leased: membersUp(m)}})
	if now := m.Groups[0]; !m.Undecodable(m.Groups[1]) || m.Undecodable(now) || now.GaveUp != g.Term+1 || now.Term != now.GaveUp || slices.Contains(now.Holders, away[0]) {
		t.Errorf("after force: %+v", now)
	}
}

func TestHoldersUnderRandomChanges(t *testing.T) {
	codes, starts := []Coding{{Data: 2, Parity: 1}, {Data: 2, Parity: 2}, compressed}, map[Coding]*Map{}
	for _, code := range codes {
		starts[code] = codedCluster(t, &code, make([]string, 4)...)
	}
	rapid.Check(t, func(t *rapid.T) {
		code := rapid.SampledFrom(codes).Draw(t, "code")
		m := starts[code]
		for range 12 {
			node := func() NodeID { return NodeID(rapid.IntRange(0, len(m.Nodes)-1).Draw(t, "node")) }
			id, g := node(), rapid.SampledFrom(m.Groups).Draw(t, "group")
			c := rapid.SampledFrom([]Command{
				{Register: &Register{UUID: fmt.Sprint("node", m.NextNode), VNodes: 64, Inc: 1}},
				{InService: &InService{Members: []Member{m.Current(id)}, Leased: membersUp(m)}},
				{Ended: &Ended{Members: []Member{m.Current(id)}, Leased: membersUp(m)}},
				{NodeOut: &NodeOut{Node: id, Out: true}},
				{NodeOut: &NodeOut{Node: id}},
				{NodeOut: &NodeOut{Node: id, Remove: true}},
				{Force: &Force{Shards: []GroupTerm{{g.ID, g.Term}}, Leased: membersUp(m)}},
				{Rebalance: &Rebalance{Moves: []Move{{Group: g.ID, Term: g.Term, From: id, To: node(), Shards: code.Data > 1}}}},
				replacement(m, g),
			}).Draw(t, "command")
			next, _ := m.Apply(m.Index+1, &c)
			if err := errors.Join(next.checkGroups(nil), checkE6(m, next, &c)); err != nil {
				t.Fatal(err)
			}
			m = next
		}
		storing := len(m.Weights(""))
		for _, g := range m.Groups {
			leaves := func(id NodeID) bool { return id == NoNode || !m.Nodes[id].stores() }
			if storing >= code.Shards() && slices.ContainsFunc(g.PlannedHolders(), leaves) {
				t.Fatalf("group %x has the plan %v, although %d nodes store", g.ID, g.PlannedHolders(), storing)
			}
		}
	})
}
