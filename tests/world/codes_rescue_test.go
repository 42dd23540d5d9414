package world

import (
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Two of four nodes are left, and so are K shards of each stripe. New nodes get the others.
func TestRescueWithKHolders(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 2}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode22, 4)
		var voters []string
		w.Until(time.Minute, "three nodes vote", func() bool { voters = w.Leader().Node().Voters(); return len(voters) >= 3 })
		lost := slices.DeleteFunc(slices.Clone(w.Machines()), func(m *Machine) bool {
			return !slices.Contains(voters, w.Map().Node(m.Node().Self().Node).UUID)
		})[:2]
		survivors := w.Others(lost...)
		w.lose(lost...)
		p := mustRescue(t, survivors[0])
		if len(p.Survivors) != 2 || p.Groups.Undecodable != 0 || len(p.VDIs) != 1 || p.VDIs[0].Fate != rescue.Unconfirmed {
			t.Errorf("preview %+v", p)
		}
		v.holds("on the survivors")

		for _, m := range lost {
			m.Replace()
			m.Start()
		}
		w.Until(time.Minute, "the new nodes serve", func() bool { return w.AllServe() })
		for _, n := range p.Lost {
			w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: n.ID, Remove: true}})
		}
		v.awaitComplete("on the new nodes")
		for _, m := range survivors {
			for _, f := range v.filesOn(m) {
				f.lose()
			}
		}
		v.holds("from the rebuilt shards alone")
	})
}
