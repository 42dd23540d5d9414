package monitor

import (
	"cmp"
	"context"
	"io/fs"
	"net/http"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Traffic sums the traffic of all nodes that answer.
func (s *Monitor) Traffic(ctx context.Context) map[string]traffic.Load {
	ctx, cancel := context.WithTimeout(ctx, AskWait)
	defer cancel()
	m := s.node.Map()
	nodes := NodesOf(m)
	parts := make([]map[string]traffic.Load, len(nodes))
	Each(nodes, func(i int, n *manage.Node) {
		if n.UUID != s.node.UUID() && m.Node(n.ID).Up {
			s.cfg.Client(n.Addr()).Call(ctx, http.MethodGet, "/v1/traffic?self=1", nil, &parts[i])
		}
	})
	all := s.cfg.Traffic.Loads(s.node.Map)
	for _, part := range parts {
		for name, load := range part {
			all[name] = all[name].Plus(load)
		}
	}
	return all
}

// topKeys are the orders of Top.
var topKeys = map[string]func(health.Flow) float64{
	"requests": func(f health.Flow) float64 { return f.Requests },
	"bytes":    func(f health.Flow) float64 { return f.Bytes },
	"latency":  func(f health.Flow) float64 { return f.Latency },
}

// Top implements manage.Client.Top. It asks the nodes twice, for the rate of their background work.
// m is the caller's view of the map. A tenant gets only its own VDIs, not those that it may read.
func (s *Monitor) Top(ctx context.Context, m *state.Map, r manage.TopRequest) ([]manage.BusyVDI, error) {
	key, tenant := topKeys[cmp.Or(r.Sort, "requests")], m.ViewerTenant()
	shown := func(name string) bool {
		return m.Working(name) != nil && (tenant == "" || state.TenantOf(name) == tenant)
	}
	switch {
	case key == nil:
		return nil, manage.Malformed("cannot sort by %.60q: use requests, bytes or latency", r.Sort)
	case r.Limit < 0:
		return nil, manage.Malformed("the limit cannot be negative")
	case !m.Formatted():
		return nil, state.ErrUnformatted
	case r.VDI != "" && !shown(r.VDI):
		return nil, manage.Refuse(fs.ErrNotExist, "", "there is no VDI %.255q", r.VDI)
	}
	before := s.AskServing(ctx, m)
	if err := wait.Sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	nodes, loads := s.AskServing(ctx, m), s.Traffic(ctx)
	facts, paused := health.Facts{Map: m}, map[string]float64{}
	for _, w := range waitsOf(nodes) { // such a VDI may have no traffic
		facts.Waits, paused[w.Disk] = append(facts.Waits, w), 1
		loads[w.Disk] = loads[w.Disk].Plus(traffic.Load{})
	}
	list, guests := []manage.BusyVDI{}, 0.0
	for name, l := range loads {
		v := manage.BusyVDI{Name: name, Load: health.Load{Read: health.Flow(l.Read), Write: health.Flow(l.Write), Flush: health.Flow(l.Flush), Limited: l.Limited}}
		if guests += v.Total().Bytes; v.Total().Requests+paused[name] > 0 && shown(name) && (r.VDI == "" || r.VDI == name) {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, func(a, b manage.BusyVDI) int {
		return cmp.Or(cmp.Compare(paused[b.Name], paused[a.Name]), cmp.Compare(key(b.Total()), key(a.Total())), cmp.Compare(a.Name, b.Name))
	})
	list = list[:min(len(list), cmp.Or(r.Limit, len(list)))]
	timings, names := timingsOf(m, before, nodes), manage.LabelsOf(nodes)
	for i := range list {
		v := &list[i]
		if v.Delay = facts.DelayOf(m.Working(v.Name), v.Load, timings, guests); v.Delay.Cause != "limit" {
			v.Delay.Text = names.Spell(v.Delay.Text)
		}
	}
	return list, nil
}

// timingsOf takes two answers of the same nodes.
func timingsOf(m *state.Map, before, after []manage.Node) map[state.NodeID]health.Timing {
	// At its default floor the scrub yields to guests, and takes too little to delay them.
	scrubs := m.Settings.ScrubFloor > state.DefaultSettings().ScrubFloor
	all := map[state.NodeID]health.Timing{}
	for i, n := range after {
		if n.Self == nil {
			continue
		}
		t := health.Timing{RoundTrips: map[state.NodeID]time.Duration{}}
		for _, d := range n.Self.Disks {
			if d.Fault == "" {
				slow := slices.ContainsFunc(n.Self.SlowDrives, func(s manage.SlowDrive) bool { return s.Path == d.Path })
				t.Drives = append(t.Drives, health.DriveTiming{Path: d.Path, Class: d.Class, Sync: d.Latency.Sync, Read: d.Latency.Read, Slow: slow})
			}
		}
		was := cmp.Or(before[i].Self, n.Self)
		for to, took := range n.Self.RoundTrips { // one late answer does not count
			t.RoundTrips[to] = min(took, was.RoundTrips[to])
		}
		if span := n.Self.Clock.Sub(was.Clock); span > 0 {
			t.Background = max(0, backgroundBytes(n.Self, scrubs)-backgroundBytes(was, scrubs)) / span.Seconds()
		}
		all[n.ID] = t
	}
	return all
}

func backgroundBytes(self *manage.Self, scrubs bool) float64 {
	const blockBytes = 4096
	bytes := float64(self.Counters["engine_background_bytes"])
	for _, d := range self.Disks {
		if scrubs {
			bytes += float64(d.Scrub.Blocks) * blockBytes
		}
	}
	return bytes
}
