package lead

import (
	"fmt"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The map has one group. In a larger cluster, other groups often wait at the same time.
func TestR6LeaderNoticesAMissedReturn(t *testing.T) {
	d, l := &directory{T: t, m: state.New()}, &Leader{}
	register := func(node state.NodeID, inc, prev uint64) state.Member {
		d.must(state.Command{Register: &state.Register{UUID: fmt.Sprint("node", node), VNodes: 64, Inc: inc, PrevInc: prev, Boot: "b", Cluster: d.m.Cluster}})
		return state.Member{Node: node, Inc: inc}
	}
	resume := func(leased state.Member) {
		d.must(state.Command{Resume: &state.Resume{Groups: []state.GroupTerm{{Term: d.m.Groups[0].Term}}, Leased: []state.Member{leased}}})
	}
	all := []state.Member{register(0, 10, 0), register(1, 11, 0)}
	d.must(state.Command{InService: &state.InService{Members: all, Leased: all}})
	d.must(state.Command{Format: &state.Format{Cluster: "here", Copies: 2, PGs: 1, Level: state.OldestLevel}})
	d.must(state.Command{Ended: &state.Ended{Members: all}})
	primary := register(0, 20, 10)
	resume(primary)
	register(1, 21, 11) // before the primary has its first lease
	if l.look(d.m); d.m.Groups[0].Primary != primary || !l.waits {
		t.Fatalf("the leader overlooks %+v", d.m.Groups[0])
	}
	resume(primary)
	if l.look(d.m); l.waits {
		t.Errorf("the leader still waits for %+v", d.m.Groups[0])
	}
}
