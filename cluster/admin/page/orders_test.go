package page

import (
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/admintest"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestOrders(t *testing.T) {
	cluster := admintest.New("a:7000")
	if err := cluster.Node(0).Format(t.Context(), manage.FormatRequest{Copies: 1, PGs: 1}); err != nil {
		t.Fatal(err)
	}
	for _, name := range strings.Fields("exempt fresh never old") {
		cluster.Apply(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 512 * uint64(10-len(name))}})
	}
	cluster.Apply(&state.Command{SetVDI: &state.SetVDI{Name: "exempt", Settings: map[string]string{"backup": "false"}}})
	o := &admin.Overview{Time: time.Now(), Map: cluster.Node(0).Map()}
	o.Map.Working("fresh").LastBackup, o.Map.Working("old").LastBackup = o.Time.Add(-time.Hour), o.Time.Add(-99*time.Hour)
	o.Status.Mirrors = []manage.MirrorStatus{{Lag: new(5.0), VDIs: []string{"exempt", "old"}, Uncopied: []string{"old"}}, {Lag: new(600.0), VDIs: []string{"fresh"}}}
	o.Traffic = map[string]traffic.Load{"never": {Read: traffic.Rate{Bytes: 1}}}
	for order, want := range map[string]string{"size": "old |fresh |never |exempt |", "traffic": "never |exempt |fresh |old |",
		"backup": "never no backup|old |fresh |", "mirror": "old not mirrored yet|fresh mirrored 10 min ago|exempt mirrored 5 s ago|"} {
		got := ""
		for _, b := range newView(o, listing{Order: order}, admin.Viewer{}).Family.Roots {
			got += b.Name + " " + b.Protection + "|"
		}
		if got != want {
			t.Errorf("by %s: %s", order, got)
		}
	}
}
