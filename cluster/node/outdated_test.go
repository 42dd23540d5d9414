package node_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// runBlank runs a test with three nodes that are not formatted.
func runBlank(t *testing.T, test func(*testing.T, *world.World)) {
	synctest.Test(t, func(t *testing.T) {
		w := world.New(t, world.Options{})
		defer w.End()
		for range 3 {
			w.Add().Start()
		}
		w.Pass(time.Second)
		test(t, w)
	})
}

func TestNoClusterIsFormattedBelowTheOldestLevel(t *testing.T) {
	runBlank(t, func(t *testing.T, w *world.World) {
		w.ClaimLevel(state.OldestLevel - 1)
		err := w.TryFormat(manage.FormatRequest{Copies: 3, PGs: 4})
		if err == nil || !strings.Contains(err.Error(), "install this release") || w.Machine(0).Node().Cluster() != "" {
			t.Errorf("format: %v; cluster %q", err, w.Machine(0).Node().Cluster())
		}
		w.ClaimLevel(0)
		w.Format()
	})
}

// formatAsOlderProgram has the nodes found a cluster, and then sends an older program's command.
func formatAsOlderProgram(t *testing.T, w *world.World) {
	interrupted, cancel := context.WithCancel(w.Ctx)
	cancel()
	first := w.Machine(0).Node()
	if err := first.Format(interrupted, 3, 0, 4, false); err == nil {
		t.Fatal("the format was not interrupted")
	}
	w.Until(time.Minute, "all vote", func() bool { return len(first.Voters()) == 3 })
	ctx, cancel := context.WithTimeout(w.Ctx, 5*time.Second)
	defer cancel()
	first.Propose(ctx, &state.Command{Format: &state.Format{Cluster: first.Cluster(), Copies: 3, PGs: 4, Level: state.OldestLevel - 1}})
	w.Until(time.Minute, "a node has stopped", func() bool {
		return slices.ContainsFunc(w.Machines(), func(m *world.Machine) bool { return errors.Is(m.Err(), state.ErrOutdated) })
	})
	for _, m := range w.Machines() {
		m.Kill()
	}
}

func TestOutdatedClusterWaitsForTheUpgrade(t *testing.T) {
	runBlank(t, func(t *testing.T, w *world.World) {
		formatAsOlderProgram(t, w)
		a, b, absent := w.Machine(0), w.Machine(1), w.Machine(2)
		a.Start()
		b.Start()
		w.Until(time.Minute, "both wait", func() bool { return a.Node().Outdated() && b.Node().Outdated() })
		before := a.Node().Map().Index
		w.Pass(time.Minute)

		st, err := a.Admin().Status(w.Ctx)
		if err != nil || st.Is != manage.LevelTooOld || st.Next != health.ForOldLevel {
			t.Errorf("status: %s, next %q: %v", st.Is, st.Next, err)
		}
		began := w.Now()
		_, errCreate := a.Admin().CreateVDI(w.Ctx, manage.CreateRequest{Name: "vm", Size: 1 << 20})
		_, errWatch := client.Watch(w.Ctx, client.WatchConfig{Nodes: []string{a.Node().Addr()}, Net: b.Node().Net()})
		for _, err := range []error{errCreate, errWatch} {
			if err == nil || err.Error() != state.ErrOutdated.Error() || w.Now()-began > time.Second {
				t.Errorf("after %s: %v", w.Now()-began, err)
			}
		}
		declined := errors.New("no")
		_, err = b.Admin().Observed(manage.Observer{Confirm: func(n manage.Notice) error {
			if !strings.Contains(n.Text, absent.Host) {
				t.Errorf("the question does not name the absent node: %s", n.Text)
			}
			return declined
		}}).Upgrade(w.Ctx)
		if m := a.Node().Map(); !errors.Is(err, declined) || m.Index != before || a.Node().Leased() {
			t.Fatalf("before the confirmation: %v; the map's index went from %d to %d", err, before, m.Index)
		}

		if l, err := b.Admin().Upgrade(w.Ctx); err != nil || l.Now != state.NewestLevel {
			t.Fatalf("upgrade: %+v, %v", l, err)
		}
		w.Until(time.Minute, "both serve", func() bool { return a.Node().Leased() && b.Node().Leased() })
		absent.Start()
		w.Until(2*time.Minute, "the absent node has caught up", func() bool { return w.AllServe() && w.WholeNow() })
	})
}
