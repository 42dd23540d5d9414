package world

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Reading a group's records takes longer than a call to another node may.
func TestAHolderIsReplacedAfterASlowSurvey(t *testing.T) {
	Run(t, Options{Nodes: 4, Groups: 1}, func(t *testing.T, w *World) {
		v := w.sharded("vm", shardCode21, 8)
		g := w.Map().Group(state.GroupID(v.files()[0].Group))
		primary := w.machineOfNode(g.Primary.Node)
		if err := primary.Node().Stores()[0].Checkpoint(); err != nil {
			t.Fatal(err)
		}
		var reads atomic.Int64
		primary.Disturb(func(op, name string) error {
			if op == "read" && strings.Contains(name, "/obj/") {
				reads.Add(1)
				time.Sleep(3 * time.Second)
			}
			return nil
		})
		defer primary.Disturb(nil)
		drained := g.Holders[slices.IndexFunc(g.Holders, func(id state.NodeID) bool { return !slices.Contains(g.Target, id) })]
		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: drained, Drain: true}})
		w.Until(3*time.Minute, "the holder is replaced", func() bool { return !slices.Contains(w.Map().Group(g.ID).Holders, drained) })
		if n := reads.Load(); n < 8 {
			t.Errorf("only %d reads were slow", n)
		}
	})
}
