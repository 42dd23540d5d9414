package manage

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// nodeReports are Reports that know only the nodes.
type nodeReports struct {
	Reports
	nodes []Node
}

func (r nodeReports) Nodes(context.Context) ([]Node, error) { return r.nodes, nil }

// What `cluster recover force` says before it does anything: how many groups, of which nodes, and
// which disks are hit.
func TestRecoverWarns(t *testing.T) {
	m := state.New()
	step := func(c state.Command) {
		t.Helper()
		next, res := m.Apply(m.Index+1, &c)
		if err := res.Err(); err != nil {
			t.Fatal(err)
		}
		m = next
	}
	a := state.Member{Node: 0, Inc: 7}
	step(state.Command{Register: &state.Register{UUID: "a", Addr: "10.0.0.1:7000", VNodes: 64, Inc: 7, Boot: "b"}})
	step(state.Command{InService: &state.InService{Members: []state.Member{a}, Leased: []state.Member{a}}})
	step(state.Command{Format: &state.Format{Cluster: "c", Copies: 1, PGs: 4}})
	step(state.Command{CreateVDI: &state.CreateVDI{Name: "small", Size: 4 << 20}})
	step(state.Command{CreateVDI: &state.CreateVDI{Name: "large", Size: 1 << 30}})
	if k := health.PlanForce(health.Facts{Map: m}); len(k.Groups) != 0 || k.Warning(m) != "" {
		t.Errorf("nothing is stuck: %q", k.Warning(m))
	}
	small := m.GroupFor(m.Working("small"), 0)
	var lost state.GroupID // of which small has nothing
	for _, g := range m.Groups {
		if g.ID != small {
			lost = g.ID
		}
	}
	step(state.Command{Sync: &state.SyncChange{By: a, Leased: []state.Member{a}, Changes: []state.SetChange{{Group: lost, Term: m.Group(lost).Term, To: state.NoNode, NoCopy: true}}}})
	k := health.PlanForce(health.Facts{Map: m})
	text := k.Warning(m)
	for _, want := range []string{"only copies of some groups were on failed drives of 10.0.0.1:7000", "a copy of 1 groups", "EMPTY", "ARE LOST PERMANENTLY", "\n  large (1.0 GB): ", "MB gone, which read as zeros"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in: %s", want, text)
		}
	}
	if strings.Contains(text, "small") || len(k.Groups) != 1 {
		t.Errorf("%d groups: %s", len(k.Groups), text)
	}
	disks := []Disk{{Path: "/srv/a"}, {Path: "/srv/b", State: "missing"}}
	manager := Manager{Reports: nodeReports{nodes: []Node{{Host: "10.0.0.1", Port: 7000, Self: &Self{Disks: disks}}, {}}}}
	if k, _ = manager.planForce(t.Context(), m); !strings.HasPrefix(k.Warning(m), "First try to mount drive /srv/b of 10.0.0.1:7000:") {
		t.Errorf("with a missing drive: %s", k.Warning(m))
	}
}

// It says of each disk how much is older, since when, and how much is gone; and which node to start
// first, since it has a newer copy.
func TestRecoverSaysHowOld(t *testing.T) {
	m := state.New()
	var all []state.Member
	at := time.Date(2026, 5, 4, 3, 0, 0, 0, time.Local)
	step := func(c state.Command) {
		t.Helper()
		at = at.Add(time.Minute)
		c.Time = at
		next, res := m.Apply(m.Index+1, &c)
		if err := res.Err(); err != nil {
			t.Fatal(err)
		}
		m = next
	}
	end := func(i int) {
		t.Helper()
		all[i].Inc = 0
		var leased []state.Member
		for _, b := range all {
			if b.Inc != 0 {
				leased = append(leased, b)
			}
		}
		step(state.Command{Ended: &state.Ended{Members: []state.Member{m.Current(state.NodeID(i))}, Leased: leased}})
	}
	for i, addr := range []string{"10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000", "10.0.0.4:7000"} {
		all = append(all, state.Member{Node: state.NodeID(i), Inc: 7})
		step(state.Command{Register: &state.Register{UUID: addr, Addr: addr, VNodes: 64, Inc: 7, Boot: "b"}})
	}
	step(state.Command{InService: &state.InService{Members: all, Leased: all}})
	step(state.Command{Format: &state.Format{Cluster: "c", Copies: 4, MinCopies: 1, PGs: 1, Level: state.OldestLevel}})
	step(state.Command{CreateVDI: &state.CreateVDI{Name: "a", Size: 10 << 20}})
	end(0) // 03:08
	end(1)
	end(2)
	end(3)
	step(state.Command{Register: &state.Register{UUID: "10.0.0.1:7000", Addr: "10.0.0.1:7000", VNodes: 64, Inc: 8, PrevInc: 7, Cluster: "c", Boot: "b"}})
	step(state.Command{InService: &state.InService{Members: []state.Member{{Node: 0, Inc: 8}}, Leased: []state.Member{{Node: 0, Inc: 8}}}})
	k := health.PlanForce(health.Facts{Map: m})
	for _, text := range []string{k.Warning(m), k.Affected() + "\n"} {
		if want := "\n  a (10 MB): 10 MB as of 2026-05-04 03:08:00\n"; k.Older != 1 || !strings.Contains(text, want) {
			t.Errorf("%d older groups, and no %q in: %s", k.Older, want, text)
		}
	}
	if text := k.Warning(m); !strings.Contains(text, "Start 10.0.0.2:7000, 10.0.0.3:7000 first: newer copies") {
		t.Errorf("it doesn't say who has newer copies: %s", text)
	}
}
