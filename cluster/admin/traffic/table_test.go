package traffic_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin/admintest"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestTableFollowsItsVDI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := admintest.New("a:7000")
		node := cluster.Node(0)
		if err := node.Format(t.Context(), manage.FormatRequest{Copies: 1, PGs: 1}); err != nil {
			t.Fatal(err)
		}
		cluster.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: "old", Size: 512}})
		var table traffic.Table
		go table.Run(t.Context(), node.Map)
		counter := table.Counter(node.Map().Working("old"))
		cluster.Apply(&state.Command{CloseVDI: &state.CloseVDI{Name: "old"}})
		cluster.Apply(&state.Command{RenameVDI: &state.RenameVDI{Name: "old", New: "new"}})
		time.Sleep(time.Second / 2)
		for range 10 {
			counter.Observe(traffic.Write, 4096, time.Second/4, false)
			counter.Observe(traffic.Write, 4096, 3*time.Second/4, true)
			time.Sleep(time.Second)
		}
		load := table.Loads(node.Map)["new"]
		if load.Write != (traffic.Rate{Requests: 2, Bytes: 4096, Latency: 0.5}) || load.History[traffic.Steps-1] != 4096 {
			t.Errorf("load %+v", load)
		}
		if sum := load.Write.Plus(traffic.Rate{Requests: 6, Latency: 2.5}); sum.Latency != 2 {
			t.Errorf("the mean of two nodes is %v", sum.Latency)
		}
		time.Sleep(traffic.Steps * traffic.Step)
		if n := table.Counts(node.Map)["new"][traffic.Write]; n.Requests() != 20 || n.Errors != 10 || len(table.Loads(node.Map)) > 0 {
			t.Errorf("idle: %+v, %v", n, table.Loads(node.Map))
		}
		cluster.Apply(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "new"}})
		if left := table.Counts(node.Map); len(left) > 0 {
			t.Errorf("deleted: %v", left)
		}
	})
}
