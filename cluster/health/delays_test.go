package health

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestWhereTheTimeGoes(t *testing.T) {
	cluster := newModel(t, 3, 1)
	cluster.do(state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 512}})
	m := cluster.Map
	const ms = time.Millisecond
	flushing := Load{Write: Flow{100, 4 << 20, 0.0003}, Flush: Flow{Requests: 100, Latency: 0.008}}
	drive := func(sync, read time.Duration, slow bool) []DriveTiming {
		return []DriveTiming{{Path: "/d", Sync: sync, Read: read, Slow: slow}}
	}
	for name, c := range map[string]struct {
		load   Load
		timing Timing
		want   string
	}{
		"flushes wait for a drive":        {flushing, Timing{Drives: drive(7*ms, 0, false), RoundTrips: map[state.NodeID]time.Duration{1: ms}}, "drive"},
		"cached reads do not":             {Load{Read: Flow{1000, 4 << 20, 0.0002}}, Timing{Drives: drive(7*ms, 8*ms, false)}, "nodes"},
		"a link":                          {flushing, Timing{Drives: drive(ms, 0, false), RoundTrips: map[state.NodeID]time.Duration{1: 6 * ms}}, "link"},
		"a link to a node without copies": {flushing, Timing{RoundTrips: map[state.NodeID]time.Duration{3: 6 * ms}}, "nodes"},
		"a rebuild loads the drive":       {flushing, Timing{Drives: drive(7*ms, 0, false), Background: 80 << 20}, "background"},
		"a faulty drive comes first":      {flushing, Timing{Drives: drive(7*ms, 0, true), Background: 80 << 20}, "drive"},
		"a little background work":        {flushing, Timing{Drives: drive(7*ms, 0, false), Background: 1 << 20}, "drive"},
		"a deep queue":                    {Load{Write: Flow{1000, 4 << 20, 0.03}}, Timing{Drives: drive(2*ms, 0, false)}, "nodes"},
	} {
		if d := (&Facts{Map: m}).DelayOf(m.Working("vm"), c.load, map[state.NodeID]Timing{0: c.timing}, 4<<20); d.Cause != c.want {
			t.Errorf("%s: %+v", name, d)
		}
	}
	cluster.do(state.Command{CreateVDI: &state.CreateVDI{Name: "acme.vm", Size: 512}})
	cluster.Map.Tenants = []*state.Tenant{{Name: "acme", Ceilings: map[string]string{"iops": "100"}}}
	held := Load{Write: Flow{100, 400 << 10, 0.04}, Limited: 3.9}
	if d := cluster.DelayOf(cluster.Map.Working("acme.vm"), held, nil, 0); d.Next != "`sheep vdi set acme.vm iops=200` raises it for this VDI, and `sheep tenant set acme --iops 200` for all of the tenant's" {
		t.Errorf("a tenant's ceiling: %+v", d)
	}
	if d := (&Facts{Map: m, Waits: []Waiting{{Disk: "vm", Seconds: 12}}}).DelayOf(m.Working("vm"), Load{}, nil, 0); d.Cause != "paused" {
		t.Errorf("requests wait: %+v", d)
	}
}
