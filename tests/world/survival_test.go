package world

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

// awaitStatus waits until the status of a machine's node is as wanted, and returns it.
func awaitStatus(w *World, m *Machine, what string, ok func(*manage.Status) bool) (st manage.Status) {
	w.T.Helper()
	c := m.Admin()
	for range 120 {
		var err error
		if st, err = c.Status(w.Ctx); err == nil && ok(&st) {
			return st
		}
		w.Pass(time.Second)
	}
	w.T.Fatalf("%s: the status stays %q, survives %+v", what, st.Text, st.Survives)
	return st
}

func zoned(zones string) Options {
	return Options{Nodes: len(zones), Setup: func(m *Machine, o *daemon.Options) { o.Node.Zone = string(zones[m.Host[1]-'0']) }}
}

func TestLargestRackMayFail(t *testing.T) {
	Run(t, zoned("AAABC"), func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		d := w.Machine(4).Disk("alpha")
		awaitStatus(w, w.Machine(4), "any zone may fail", func(st *manage.Status) bool {
			return st.Survives != nil && st.Survives.Text == "any drive, any node, any zone"
		})
		w.Kill(Power, w.Machines()[:3]...)
		if err := everywhere(d, 1); err != nil {
			t.Fatal(err)
		}
		st := awaitStatus(w, w.Machine(4), "no other node may fail", func(st *manage.Status) bool { return st.Survives != nil && !st.Survives.Node })
		if e := st.Survives.Exceptions; len(e) != 1 || len(e[0].Nodes) != 2 || !strings.HasPrefix(e[0].Next, "start node") {
			t.Errorf("the exceptions are %+v", e)
		}
	})
}

func TestTwoZonesAreAnException(t *testing.T) {
	Run(t, zoned("AAB"), func(t *testing.T, w *World) {
		st := awaitStatus(w, w.Machine(0), "any node may fail", func(st *manage.Status) bool { return st.Survives != nil && st.Survives.Node })
		if s := st.Survives; s.Zone || s.Text != "any drive, any node; not zone A" || !strings.Contains(s.Exceptions[0].Next, "three zones") {
			t.Errorf("survives %+v", s)
		}
	})
}

func givenUp(w *World) (n int) {
	for _, x := range w.Map().Nodes {
		if x.Out {
			n++
		}
	}
	return n
}

func TestUrgentRebuildDoesNotWait(t *testing.T) {
	Run(t, Options{Nodes: 5, Groups: 32}, func(t *testing.T, w *World) {
		w.Create("alpha", 256<<20)
		d := w.Machine(4).Disk("alpha")
		everywhere(d, 1)
		w.Until(time.Minute, "five nodes vote", func() bool { return len(w.Machine(4).Node().Voters()) == 5 })
		w.Machine(0).Kill()
		if w.Pass(20 * time.Second); givenUp(w) != 0 {
			t.Fatal("a node was given up although no write waits")
		}
		w.Machine(1).Kill()
		began := w.Now()
		if err := everywhere(d, 2); err != nil {
			t.Fatal(err)
		}
		if took := w.Now() - began; took > 15*time.Second || givenUp(w) != 1 {
			t.Errorf("writes took %v, and %d nodes were given up, want 1", took, givenUp(w))
		}
	})
}

// After a power failure two machines boot later than the others.
func TestUrgentRebuildLetsMachinesBoot(t *testing.T) {
	Run(t, Options{Nodes: 5, Groups: 32}, func(t *testing.T, w *World) {
		w.Until(time.Minute, "five nodes vote", func() bool { return len(w.Machine(4).Node().Voters()) == 5 })
		w.Pass(time.Second)
		w.Kill(Kill)
		for _, m := range w.Machines()[:3] {
			m.Start()
		}
		if w.Pass(20 * time.Second); givenUp(w) != 0 {
			t.Error("a node was given up while it may be booting")
		}
		w.Until(time.Minute, "the rebuild begins", func() bool { return givenUp(w) > 0 })
	})
}

// slowDrives runs a cluster with two drives in each node, of which those that match take 100 ms for
// a sync until f calls repair.
func slowDrives(t *testing.T, slow func(m *Machine, file string) bool, f func(w *World, d *Disk, repair func())) {
	Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		var mended atomic.Bool
		for _, m := range w.Machines() {
			m.Disturb(func(op, file string) error {
				if op == "sync" && slow(m, file) && !mended.Load() {
					time.Sleep(100 * time.Millisecond)
				}
				return nil
			})
		}
		w.Create("alpha", 256<<20)
		f(w, w.Machine(0).Disk("alpha"), func() { mended.Store(true) })
	})
}

func keepWriting(w *World, d *Disk, seconds int) {
	for range seconds / 2 {
		if err := everywhere(d, 1); err != nil {
			w.T.Fatal(err)
		}
		w.Pass(2 * time.Second)
	}
}

func TestSlowDriveIsNamedAndAvoided(t *testing.T) {
	slow := func(m *Machine, file string) bool { return m.Host == "n0" && strings.HasPrefix(file, m.Dirs()[1]) }
	slowDrives(t, slow, func(w *World, d *Disk, repair func()) {
		node := w.Machine(0).Node()
		primariesOn := func(drive int) (n int) {
			for _, id := range node.Engine().GroupsOn(node.Stores()[drive]) {
				if w.Map().Group(id).Primary == node.Self() {
					n++
				}
			}
			return n
		}
		before := []int{primariesOn(0), primariesOn(1)}
		keepWriting(w, d, 30)
		st := awaitStatus(w, w.Machine(1), "the drive is named", func(st *manage.Status) bool { return st.Is == manage.DriveSlow })
		if s := st.SlowDrives; len(s) != 1 || s[0].Path != w.Machine(0).Dirs()[1] || s[0].Latency < 50*time.Millisecond || st.State != "running" {
			t.Errorf("%s: %+v", st.Text, s)
		}
		if primariesOn(0) != before[0] || primariesOn(1) != 0 {
			t.Errorf("the drives have %d and %d primaries; before, %v", primariesOn(0), primariesOn(1), before)
		}
		takeovers := node.Engine().Stats.Takeovers.Load()
		if keepWriting(w, d, 14); node.Engine().Stats.Takeovers.Load() != takeovers {
			t.Error("groups are handed back to the slow drive")
		}
		repair()
		keepWriting(w, d, 24)
		awaitStatus(w, w.Machine(1), "the drive has recovered", func(st *manage.Status) bool { return st.Is == manage.Running })
		w.Until(time.Minute, "its primaries return", func() bool { return primariesOn(1) == before[1] })
	})
}

func TestNoDriveIsSlowIfAllAre(t *testing.T) {
	slowDrives(t, func(*Machine, string) bool { return true }, func(w *World, d *Disk, _ func()) {
		keepWriting(w, d, 24)
		nodes, err := w.Machine(0).Admin().Nodes(w.Ctx)
		if err != nil || slices.ContainsFunc(nodes, func(n manage.Node) bool { return n.Self.SlowDrives != nil || n.Self.Disks[0].Latency.Sync == 0 }) {
			t.Errorf("a drive is slow, or was not measured: %v", err)
		}
	})
}

func metricsOf(w *World, m *Machine) string {
	dial := func(_ context.Context, _, addr string) (net.Conn, error) {
		return w.Net.Host("monitor").Dial(addr, time.Second)
	}
	c := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp, err := c.Get("http://" + m.Host + Port + "/metrics")
	if err != nil {
		w.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return string(text)
}

func TestSpaceHasAForecast(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		for _, m := range w.Machines() {
			m.FS().SetCapacity(state.WriteMargin+40<<20, 0)
		}
		w.Propose(&state.Command{Time: time.Now().Add(-48 * time.Hour), RecordSpace: &state.RecordSpace{}})
		w.Create("alpha", 64<<20)
		d := w.Machine(0).Disk("alpha")
		if _, err := d.WriteAt(slices.Repeat([]byte{1}, 4<<20), 0); errors.Join(err, d.Flush()) != nil {
			t.Fatal(err)
		}
		s, err := w.Machine(1).Admin().Space(w.Ctx)
		if err != nil {
			t.Fatal(err)
		}
		if p := s.Pools[0]; p.Used != 4<<20 || p.Provisioned != 64<<20 || p.Forecast == nil || p.Forecast.PerDay>>10 != 2047 && p.Forecast.PerDay != 2<<20 || len(s.Warnings) != 1 {
			t.Errorf("%+v, %+v, warnings %q", p, p.Forecast, s.Warnings)
		}
		if text := metricsOf(w, w.Leader()); !strings.Contains(text, "sheepdog_pool_full_in_seconds{") {
			t.Error("the metrics have no forecast")
		}
		if _, err := w.Machine(1).Admin().SpaceFor(w.Ctx, manage.SpaceRequest{Copies: 4}); err == nil {
			t.Errorf("the space of more copies than nodes: %v", err)
		}
		one, err := w.Machine(1).Admin().SpaceFor(w.Ctx, manage.SpaceRequest{Copies: 1})
		if err != nil || len(one.Pools) != 1 || one.Available < 2*s.Available || one.Available > 3*s.Available+1<<20 {
			t.Errorf("one copy: %+v, three copies: %d; %v", one, s.Available, err)
		}
	})
}
