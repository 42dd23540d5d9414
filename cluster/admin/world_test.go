package admin_test

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// switched is a network that dials through another one once on is set.
type switched struct {
	wire.Network
	other wire.Network
	on    *atomic.Bool
}

func (s switched) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	if s.on.Load() {
		return s.other.Dial(addr, timeout)
	}
	return s.Network.Dial(addr, timeout)
}

// TestConditionsOfTrueNodes walks conditions that true nodes come into, and what every way to ask
// says.
func TestConditionsOfTrueNodes(t *testing.T) {
	var noDetours atomic.Bool
	o := world.Options{Groups: 4, Wire: func(host string, n wire.Network) wire.Network {
		return switched{n, world.Direct(host, n), &noDetours}
	}}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		expect := func(m *world.Machine, is manage.Condition, next string) {
			t.Helper()
			var st manage.Status
			var told manage.Told
			w.Until(time.Minute, fmt.Sprintf("%s says %s", m.Host, is), func() bool {
				st, _ = m.Admin().Status(w.Ctx)
				told, _ = m.Admin().Condition(w.Ctx)
				return st.Is == is && told.Is == is
			})
			if !strings.Contains(st.Next, next) || next == "" && st.Next != "" {
				t.Errorf("%s: %q, next %q", is, st.Text, st.Next)
			}
		}
		leader := w.Leader()
		others := w.Others(leader)
		w.Create("a", 1<<20)
		expectVDI := func(health string) {
			t.Helper()
			w.Until(time.Minute, "the VDI is "+health, func() bool {
				all, _ := others[1].Admin().VDIHealth(w.Ctx, "a")
				return slices.Equal(slices.Collect(maps.Values(all)), []string{health})
			})
		}
		expect(leader, manage.Running, "")
		expectVDI("healthy")
		others[0].Kill()
		expect(leader, manage.Degraded, "start "+others[0].Host+":7000")
		leader.Kill()
		expect(others[1], manage.NoMajority, "start ")
		if _, err := others[1].Admin().Map(w.Ctx); err == nil || !strings.Contains(err.Error(), "start ") {
			t.Errorf("asked for the disks without a majority: %v", err)
		}
		expectVDI("paused")
		nodes, _ := others[1].Admin().Nodes(w.Ctx)
		for _, n := range nodes {
			if up := n.Host == others[1].Host; up != (n.State == "up") {
				t.Errorf("%s is called %s", n.Host, n.State)
			}
		}
		leader.Start()
		others[0].Start()
		w.Whole()
		expect(others[1], manage.Running, "")
		leader = w.Leader()
		lonely := w.Others(leader)[0]
		w.Net.Cut(leader.Host, lonely.Host)
		w.Net.Cut(lonely.Host, leader.Host)
		expect(lonely, manage.Detour, "repair the network between ")
		w.Net.HealAll()
		expect(lonely, manage.Running, "")
		noDetours.Store(true)
		w.Net.Narrow(leader.Host, lonely.Host, 1200)
		w.Net.Narrow(lonely.Host, leader.Host, 1200)
		expect(lonely, manage.CutOff, "repair the network ")
	})
}

// TestStartedNodesKnowTheirDisks: a node that has just started is asked for its disks. It has them
// all, or refuses.
func TestStartedNodesKnowTheirDisks(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		m := w.Machine(1)
		known := 0
		for i := range 8 {
			m.Kill()
			name := fmt.Sprint("d", i)
			w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}})
			m.Start()
			for range 20 {
				list, err := m.Admin().Map(w.Ctx)
				if err == nil && list.Working(name) == nil {
					t.Fatalf("it denies that %s exists", name)
				}
				if err == nil {
					known++
				}
				time.Sleep(50 * time.Millisecond)
			}
			w.Whole()
		}
		if known == 0 {
			t.Error("it never knew")
		}
	})
}
