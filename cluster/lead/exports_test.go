package lead

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestARuleKeepsAnExportedSnapshot(t *testing.T) {
	const host = "nqn.2026-12.test:a"
	d := newDirectory(t)
	node := []state.Member{d.m.Current(0)}
	d.must(state.Command{SetPortal: &state.SetPortal{By: node[0], Addr: "10.0.0.1:4420"}})
	d.set("2 hourly")
	pass := func(hours int) (kept bool) {
		for range hours {
			for _, x := range d.follow() {
				d.must(*x.cmd)
			}
			d.freeze("a")
			d.now = d.now.Add(time.Hour)
		}
		_, err := d.m.Lookup("a", "1")
		return err == nil
	}
	pass(1)
	d.must(state.Command{GrantHost: &state.GrantHost{Name: "a", Snap: "1", Host: host, UUID: "00000000-0000-4000-8000-000000000000"}})
	if !pass(5) {
		t.Error("the exported snapshot is deleted")
	}
	d.must(state.Command{RevokeHost: &state.RevokeHost{Name: "a", Snap: "1", Host: host}})
	if pass(1) {
		t.Error("it stays after the revocation")
	}
}
