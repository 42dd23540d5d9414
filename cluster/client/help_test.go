package client_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// run has f act on a cluster with VDI alpha of 64 MiB. Unlike world.Run it does so under the race
// detector, too.
func run(t *testing.T, o world.Options, f func(t *testing.T, w *world.World)) {
	t.Helper()
	o.LoseUnsynced = true // fill relies on it
	runWithRandomLoss(t, o, f)
}

// runWithRandomLoss is run with power cuts that keep a random part of the unsynced data.
func runWithRandomLoss(t *testing.T, o world.Options, f func(t *testing.T, w *world.World)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := world.New(t, o)
		defer w.End()
		w.Found()
		w.Create("alpha", 64<<20)
		f(t, w)
	})
}

// each is run with a client that is part of a node, and with one that is not.
func each(t *testing.T, o world.Options, f func(t *testing.T, w *world.World, c *client.Client)) {
	t.Helper()
	t.Run("gateway", func(t *testing.T) {
		run(t, o, func(t *testing.T, w *world.World) { f(t, w, w.Machine(0).Gateway()) })
	})
	t.Run("program", func(t *testing.T) {
		run(t, o, func(t *testing.T, w *world.World) { f(t, w, w.Program("guest").Client) })
	})
}

// scripted has f act on VDI alpha of a scripted primary, after its first flush.
func scripted(t *testing.T, f func(t *testing.T, s *script, c *client.Client, d *client.Disk)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newScript(t)
		c := s.client(t, nil)
		d := open(t, c, "alpha")
		if err := flush(d); err != nil { // the first one covers what earlier sessions wrote
			t.Fatal(err)
		}
		f(t, s, c, d)
		closeAll(t, c, d)
	})
}

// start begins an Op and returns where its end is told.
func start(d *client.Disk, op *client.Op) chan error {
	done := make(chan error, 1)
	op.Done = func(op *client.Op, _ *wire.Batch) { done <- op.Err }
	var b wire.Batch
	d.Submit(op, &b)
	b.End()
	return done
}

func do(d *client.Disk, op *client.Op) error { return <-start(d, op) }

func writing(block int, seed byte) *client.Op {
	return &client.Op{Kind: wire.KindWrite, Off: uint64(block) * client.BlockSize, Len: client.BlockSize, Data: pattern(client.BlockSize, seed)}
}

// write fills a block.
func write(t testing.TB, d *client.Disk, block int, seed byte) {
	t.Helper()
	if err := do(d, writing(block, seed)); err != nil {
		t.Fatalf("write block %d: %v", block, err)
	}
}

// fill writes a block that a power cut is sure to take unless a flush comes before: of the long
// write that goes first some pages will be missing, and the group's log ends there.
func fill(t testing.TB, d *client.Disk, block int, seed byte) {
	t.Helper()
	const long = 256 << 10
	if err := do(d, &client.Op{Kind: wire.KindWrite, Off: uint64(block)*client.BlockSize + object/2, Len: long, Data: make([]byte, long)}); err != nil {
		t.Fatal(err)
	}
	write(t, d, block, seed)
}

func reading(block int) *client.Op {
	return &client.Op{Kind: wire.KindRead, Off: uint64(block) * client.BlockSize, Len: client.BlockSize, Data: make([]byte, client.BlockSize)}
}

// holds reads a block, which write should have filled.
func holds(t testing.TB, d *client.Disk, block int, seed byte) {
	t.Helper()
	op := reading(block)
	if err := do(d, op); err != nil {
		t.Fatalf("read block %d: %v", block, err)
	}
	if !bytes.Equal(op.Data, pattern(client.BlockSize, seed)) {
		t.Fatalf("block %d begins with %d, not %d", block, op.Data[0], seed)
	}
}

func flush(d *client.Disk) error { return do(d, &client.Op{Kind: wire.KindFlush}) }

// lost checks that something failed since acknowledged writes, or the right to write, are gone.
func lost(t testing.TB, what string, err error) {
	t.Helper()
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("%s: %v, not EIO", what, err)
	}
}

func open(t testing.TB, c *client.Client, name string) *client.Disk {
	t.Helper()
	d, err := c.Open(context.Background(), name, "", client.OpenOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func closeAll(t testing.TB, c *client.Client, disks ...*client.Disk) {
	t.Helper()
	for _, d := range disks {
		if err := d.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}
	c.Close()
	if n := c.Stats.Retained.Load(); n != 0 {
		t.Errorf("%d bytes are still retained", n)
	}
}

func pattern(n int, seed byte) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i>>12) ^ byte(i*7) ^ seed
	}
	return b
}

// counted is an Owner that knows how many hold it.
type counted struct{ n atomic.Int32 }

func (o *counted) Retain()  { o.n.Add(1) }
func (o *counted) Release() { o.n.Add(-1) }

// faulty is a world in which a test decides the fate of what host "guest" sends and is sent, by
// set; nil: all arrives.
func faulty() (o world.Options, set func(func(m *world.Message) world.Fate)) {
	var now atomic.Pointer[func(m *world.Message) world.Fate]
	o.Intercept = func(m *world.Message) world.Fate {
		if f := now.Load(); f != nil && *f != nil && (m.From == "guest" || m.To == "guest") {
			return (*f)(m)
		}
		return world.Arrives
	}
	return o, func(f func(m *world.Message) world.Fate) { now.Store(&f) }
}

// refusing refuses requests that pick picks.
func refusing(status wire.Status, pick func(m *world.Message) bool) func(m *world.Message) world.Fate {
	return func(m *world.Message) world.Fate {
		if !m.Answer && pick(m) {
			return m.Refuse(status)
		}
		return world.Arrives
	}
}

func isFlush(m *world.Message) bool { return m.Kind == wire.KindFlush }

type proposing = func(ctx context.Context, cmd *state.Command) (state.Result, error)

// proposer is a program whose commands go by way of f, which has them agreed on by next.
func proposer(w *world.World, host string, f func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error)) *client.Client {
	return w.ProgramWith(host, func(cfg *client.Config) {
		next := cfg.Propose
		cfg.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) { return f(ctx, cmd, next) }
	}).Client
}

// unheard has a command agreed on, and says nothing of its outcome until ctx ends.
func unheard(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
	next(context.Background(), cmd)
	<-ctx.Done()
	return state.Result{}, context.Cause(ctx)
}

var errCutOff = errors.New("cut off")

// lapse ends all sessions, as the leader does after 10 s without a sign of life.
func lapse(w *world.World) {
	for _, s := range w.Map().Sessions {
		// refused if the leader was first
		w.Try(time.Minute, &state.Command{CloseSess: &state.CloseSess{ID: s.ID}})
	}
}

func unlock(w *world.World) {
	w.T.Helper()
	w.Propose(&state.Command{Unlock: &state.Unlock{Name: "alpha"}})
}

// stranger has alpha for a moment.
func stranger(w *world.World) {
	w.T.Helper()
	r := w.Propose(&state.Command{OpenSess: &state.OpenSess{Name: "alpha", Client: "stranger", Holder: state.Member{Node: state.NoNode}}})
	w.Propose(&state.Command{CloseSess: &state.CloseSess{ID: r.Sess.ID}})
}

// sessions checks how many there are that write.
func sessions(t testing.TB, w *world.World, want int) {
	t.Helper()
	list := slices.DeleteFunc(slices.Clone(w.Map().Sessions), func(s *state.Session) bool { return s.Read })
	if len(list) != want {
		t.Errorf("%d sessions, not %d", len(list), want)
	}
}

// follower is a program whose map a test can stop, as a Watcher's stands still while it looks for
// another node.
func follower(w *world.World, host string) (*client.Client, *stoppable) {
	s := &stoppable{}
	c := w.ProgramWith(host, func(cfg *client.Config) { s.Maps, cfg.Maps = cfg.Maps, s }).Client
	return c, s
}

// stoppable is a source of maps that can be stopped. The client's tender looks often enough to find
// that it goes on.
type stoppable struct {
	client.Maps
	still atomic.Pointer[state.Map]
}

func (s *stoppable) Map() *state.Map {
	if m := s.still.Load(); m != nil {
		return m
	}
	return s.Maps.Map()
}

func (s *stoppable) stop() { s.still.Store(s.Maps.Map()) }
func (s *stoppable) goOn() { s.still.Store(nil) }
