package balance

import (
	"slices"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// codedModel has five equal nodes, and reports in which each holder has 8 GiB of a group's shards.
func codedModel(t *testing.T, code state.Coding) (*model, func() []*Report) {
	c := newModel(t)
	for range 5 {
		c.join("", 1<<40)
	}
	c.do(state.Command{Format: &state.Format{Cluster: "c", PGs: 64, Level: 3, Code: &code}})
	return c, func() []*Report {
		list := c.reports()
		for _, g := range c.m.Groups {
			for _, id := range g.Holders {
				d := &list[id].Drives[0]
				d.Copies = append(d.Copies, Copy{Group: g.ID, Bytes: 8 << 30, Shards: true})
			}
		}
		return list
	}
}

func TestShardsLeaveAFullDrive(t *testing.T) {
	for _, code := range []state.Coding{{Data: 2, Parity: 1}, {Data: 1, Parity: 2, Compress: true}} {
		c, report := codedModel(t, code)
		reports := report()
		reports[0].Drives[0].Usable /= 2
		moves := Even(c.m, reports, func(state.GroupID) bool { return false })
		if len(moves) == 0 {
			t.Fatalf("%+v: nothing moves", code)
		}
		c.do(state.Command{Rebalance: &state.Rebalance{Moves: moves}})
		for _, mv := range moves {
			g := c.m.Group(mv.Group)
			if mv.From != 0 || mv.Shards != (code.Data > 1) || g.Successor(slices.Index(g.Holders, 0)) != mv.To {
				t.Errorf("%+v: move %+v gives the plan %v for %v", code, mv, g.NextHolders, g.Holders)
			}
		}
		if more := Even(c.m, reports, func(state.GroupID) bool { return false }); more != nil {
			t.Errorf("%+v: %d more moves while shards are under way", code, len(more))
		}
	}
}

func TestSuccessorWithoutRoomIsReplaced(t *testing.T) {
	c, report := codedModel(t, state.Coding{Data: 2, Parity: 1})
	id := c.m.Groups[0].ID
	c.do(state.Command{NodeOut: &state.NodeOut{Node: c.m.Group(id).Holders[1], Drain: true}})
	c.copy()
	full := c.m.Group(id).Successor(1)
	reports := report()
	reports[0].Shortages = []Shortage{{Group: id, Node: full, Bytes: 8 << 30}}
	c.do(state.Command{Rebalance: &state.Rebalance{Moves: Redirect(c.m, reports)}})
	if next := c.m.Group(id).Successor(1); next == full || next == state.NoNode {
		t.Errorf("the successor is node %d, and node %d has no room", next, full)
	}
}
