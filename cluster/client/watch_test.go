package client_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// TestWatcherSurvivesItsNode: whoever is asked falls silent; another node is found. What one tells
// may be garbage. All the time the client's session lives.
func TestWatcherSurvivesItsNode(t *testing.T) {
	var junk atomic.Bool
	o := world.Options{Intercept: func(m *world.Message) world.Fate {
		if (m.Kind == wire.KindMap || m.Kind == wire.KindCommand) && m.To == "guest" && junk.Swap(false) {
			m.Meta = []byte("garbage")
		}
		return world.Arrives
	}}
	run(t, o, func(t *testing.T, w *world.World) {
		var propose proposing
		w.Machine(0).Pause()
		c := w.ProgramWith("guest", func(cfg *client.Config) { propose = cfg.Propose }).Client
		w.Machine(0).Resume()
		d := open(t, c, "alpha")
		create := func(name string) {
			t.Helper()
			began := time.Now()
			r, err := propose(w.Ctx, &state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}})
			if err = errors.Join(err, r.Err()); err != nil {
				t.Fatal(err)
			}
			if c.Map().Working(name) == nil {
				t.Error("proposed, and not in the map")
			}
			if took := time.Since(began); took > 15*time.Second {
				t.Errorf("another node was found after %s", took)
			}
		}
		create("beta")
		for i, m := range w.Machines() {
			m.Pause()
			create(fmt.Sprint("beta", i))
			m.Resume()
			w.Until(time.Minute, "the cluster is whole again", w.WholeNow)
		}
		junk.Store(true)
		for _, m := range w.Machines() {
			w.Net.Reset("guest", m.Host)
		}
		create("gamma")
		if junk.Load() {
			t.Error("nobody told garbage")
		}
		time.Sleep(15 * time.Second)
		write(t, d, 0, 1)
		if n := c.Stats.Renewed.Load(); n != 0 {
			t.Errorf("the session lapsed %d times", n)
		}
		closeAll(t, c, d)
	})
}

// TestWatchSaysThatNobodyAnswers: at once, and not all the time. It gives up with its context.
func TestWatchSaysThatNobodyAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		n.Cut("guest", "nowhere")
		n.Cut("guest", "elsewhere")
		var log lines
		ctx, cancel := context.WithTimeoutCause(context.Background(), 21*time.Second, errors.New("none within 21 s"))
		defer cancel()
		_, err := client.Watch(ctx, client.WatchConfig{Nodes: []string{"nowhere:1", "elsewhere:1"}, Net: n.Host("guest"), Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err == nil || !strings.Contains(err.Error(), "none within 21 s") || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the end: %v", err)
		}
		lines := strings.Split(strings.TrimSpace(log.take()), "\n")
		if len(lines) != 4 { // after 2 s, the time that a dead node takes, and then every 5 to 7
			t.Errorf("%d lines: %s", len(lines), lines)
		}
		for _, l := range lines {
			if !strings.Contains(l, "no node of the cluster answers") || !strings.Contains(l, "nodes=nowhere:1,elsewhere:1") {
				t.Error(l)
			}
		}
	})
}

// TestWatcherOfAnotherCluster: the node was emptied and made another cluster, with a smaller map
// index. A program that followed the old one says so, and never takes the other's map for its own.
func TestWatcherOfAnotherCluster(t *testing.T) {
	// false: the node tells its map whoever asks, and the program finds out
	for _, compares := range []bool{true, false} {
		o := world.Options{Nodes: 1, Intercept: func(m *world.Message) world.Fate {
			if m.Kind == wire.KindWatch && !m.Answer && !compares {
				m.Meta = m.Meta[:8]
			}
			return world.Arrives
		}}
		run(t, o, func(t *testing.T, w *world.World) {
			for i := range 20 {
				w.Create(fmt.Sprint("old", i), 1<<20)
			}
			var log lines
			var net wire.Network
			w.ProgramWith("guest", func(cfg *client.Config) { net = cfg.Net })
			at := w.Machine(0)
			watcher, err := client.Watch(w.Ctx, client.WatchConfig{Nodes: []string{at.Host + world.Port}, Net: net, Logger: slog.New(slog.NewTextHandler(&log, nil))})
			if err != nil {
				t.Fatal(err)
			}
			defer watcher.Close()
			was := watcher.Map()
			at.Replace()
			time.Sleep(10 * time.Second)
			at.Start()
			w.Format()
			time.Sleep(10 * time.Second)
			log.take()
			time.Sleep(10 * time.Second)
			if got := log.take(); !strings.Contains(got, "belongs to cluster") {
				t.Errorf("compares %v: later it says %q", compares, got)
			}
			for i := 0; compares && at.Node().Map().Index <= was.Index; i++ {
				w.Create(fmt.Sprint("new", i), 1<<20)
			}
			time.Sleep(10 * time.Second)
			if m := watcher.Map(); m != was {
				t.Errorf("compares %v: at index %d it takes another cluster's map for its own", compares, m.Index)
			}
		})
	}
}

// TestWatcherThatIsTooOld: the reason is the message, although other nodes are down. A program that
// is starting gives up at once.
func TestWatcherThatIsTooOld(t *testing.T) {
	var old atomic.Bool
	o := world.Options{Intercept: func(m *world.Message) world.Fate {
		if m.Kind == wire.KindWatch && !m.Answer && m.From == "guest" && old.Load() {
			m.Header = m.Header.WithLevel(1)
		}
		return world.Arrives
	}}
	run(t, o, func(t *testing.T, w *world.World) {
		var log lines
		cfg := client.WatchConfig{Nodes: []string{w.Machine(0).Host + world.Port, "nowhere:1"}, Logger: slog.New(slog.NewTextHandler(&log, nil))}
		w.ProgramWith("guest", func(c *client.Config) { cfg.Net = c.Net })
		running, err := client.Watch(w.Ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer running.Close()

		old.Store(true)
		defer old.Store(false)
		ctx, cancel := context.WithTimeout(w.Ctx, 30*time.Second)
		defer cancel()
		_, err = client.Watch(ctx, cfg)
		if !errors.Is(err, state.ErrNewer) || !strings.HasPrefix(err.Error(), "this program is too old: ") || ctx.Err() != nil {
			t.Errorf("at the start: %v (%v)", err, ctx.Err())
		}
		for _, m := range w.Machines() {
			w.Net.Reset("guest", m.Host)
		}
		time.Sleep(15 * time.Second)
		if got := log.take(); !strings.Contains(got, `msg="this program is too old`) || strings.Contains(got, "no node of the cluster answers") {
			t.Errorf("while it runs: %s", got)
		}
	})
}
