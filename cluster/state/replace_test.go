package state

import (
	"slices"
	"testing"
)

func TestReplaceNode(t *testing.T) {
	m := fourPools(t, 3)
	do := func(want Code, c Command) {
		t.Helper()
		var res Result
		if m, res = m.Apply(m.Index+1, &c); res.Code != want {
			t.Fatalf("%+v: %v, want code %d", c.Register, res.Err(), want)
		}
	}
	replace := func(uuid string, history ...uint64) Command {
		return Command{Register: &Register{UUID: uuid, Replaces: "b", Inc: 2, History: history, Kept: history, VNodes: 64}}
	}
	do(Busy, replace("new", 1))
	do(OK, Command{Ended: &Ended{Members: []Member{{1, 1}}}})
	do(Wrong, replace("new", 9))
	before := m
	for range 2 {
		do(OK, replace("new", 1))
		if n := m.Node(1); n.UUID != "new" || n.Inc != 2 || !slices.Equal(n.Former, []string{"b"}) || n.Kept != nil || len(m.Nodes) != 5 {
			t.Fatalf("node %+v", n)
		}
	}
	for i, g := range m.Groups {
		if !slices.Equal(g.Target, before.Groups[i].Target) {
			t.Errorf("group %x has new targets", g.ID)
		}
	}
	do(Wrong, replace("rival", 1))
	do(Wrong, Command{Register: &Register{UUID: "b", Inc: 3, PrevInc: 1, VNodes: 64}})
}
