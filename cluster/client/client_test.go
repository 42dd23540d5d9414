package client_test

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestPiecesOfEverySizeComeBack(t *testing.T) {
	const size = 64 << 20
	each(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World, c *client.Client) {
		d, largest := open(t, c, "alpha"), size
		if testing.Short() || c == w.Machine(0).Gateway() { // the race detector looks at every byte
			largest = 9 << 20
		}
		check := func(off int, want []byte) {
			t.Helper()
			got := make([]byte, len(want))
			if err := do(d, &client.Op{Kind: wire.KindRead, Off: uint64(off), Len: uint64(len(want)), Data: got}); err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(got, want) {
				t.Fatalf("%d bytes at %d come back changed", len(want), off)
			}
		}
		for _, x := range []struct{ off, n int }{{0, 4096}, {512, 512}, {4095, 2}, {object - 4096, 8192}, {object - 1, 2}, {3 * object, object},
			{5*object + 4096, 3*object + 100}, {size - 4096, 4096}, {0, largest}} {
			want := pattern(x.n, byte(x.off))
			if err := do(d, &client.Op{Kind: wire.KindWrite, Off: uint64(x.off), Len: uint64(x.n), Data: want}); err != nil {
				t.Fatal(err)
			}
			check(x.off, want)
		}
		if err := do(d, &client.Op{Kind: wire.KindZero, Off: 4096, Len: uint64(largest - 8192)}); err != nil {
			t.Fatal(err)
		}
		check(4096, make([]byte, largest-8192))
		closeAll(t, c, d)
	})
}

// TestWhatNobodyWaitsForIsGivenUp: a request of many objects ends soon when nobody waits for it any
// more.
func TestWhatNobodyWaitsForIsGivenUp(t *testing.T) {
	scripted(t, func(t *testing.T, s *script, c *client.Client, d *client.Disk) {
		const enough = 100
		var gone atomic.Bool
		var begun atomic.Int32
		s.on(func(r *wire.Request) time.Duration {
			if begun.Add(1) == enough {
				gone.Store(true)
			}
			return time.Millisecond
		})
		if err := do(d, &client.Op{Kind: wire.KindExtents, Len: d.Size(), Gone: &gone}); !errors.Is(err, context.Canceled) {
			t.Errorf("given up with %v", err)
		}
		if n := begun.Load(); n > enough+client.PieceWindow {
			t.Errorf("%d pieces of it began", n)
		}
		s.on(nil)
		write(t, d, 0, 1)
	})
}

func TestOutOfRangeIsRefused(t *testing.T) {
	each(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World, c *client.Client) {
		d := open(t, c, "alpha")
		for _, x := range []struct {
			op   *client.Op
			want error
		}{
			{&client.Op{Kind: wire.KindWrite, Off: 64 << 20, Len: 1, Data: []byte{1}}, syscall.ENOSPC},
			{&client.Op{Kind: wire.KindRead, Off: 64 << 20, Len: 1, Data: []byte{1}}, syscall.EINVAL},
			{&client.Op{Kind: wire.KindTrim, Off: 1<<64 - 512, Len: 1024}, syscall.EINVAL},
			{&client.Op{Kind: wire.KindWrite, Off: 0, Len: 2, Data: []byte{1}}, syscall.EINVAL},
			{&client.Op{Kind: wire.KindAppend, Off: 0, Len: 2}, syscall.EINVAL},
			{&client.Op{Kind: wire.KindWrite}, nil},
		} {
			if err := do(d, x.op); !errors.Is(err, x.want) {
				t.Errorf("%v, want %v", err, x.want)
			}
		}
		closeAll(t, c, d)
	})
}

// isRequest says that a message is one that a disk sends.
func isRequest(m *world.Message) bool {
	return m.Kind == wire.KindRead || m.Kind == wire.KindWrite || m.Kind == wire.KindFlush
}

func TestRetryableAnswersAreRetried(t *testing.T) {
	o, fate := faulty()
	o.Nodes = 1
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		refuse := func(status wire.Status) func(m *world.Message) world.Fate {
			return func(m *world.Message) world.Fate { return m.Refuse(status) }
		}
		for _, x := range []struct {
			name    string
			answers bool // that it happens to; else requests
			fate    func(m *world.Message) world.Fate
		}{
			{"busy", false, refuse(wire.StatusBusy)},
			{"behind", false, refuse(wire.StatusBehind)},
			{"not primary", false, refuse(wire.StatusNotPrimary)},
			{"silent", false, func(*world.Message) world.Fate { return world.Lost }},
			{"done, and the connection breaks", true, func(*world.Message) world.Fate { return world.Breaks }},
		} {
			var n atomic.Int32
			fate(func(m *world.Message) world.Fate {
				if !isRequest(m) || m.Answer != x.answers || n.Add(1)%2 == 0 {
					return world.Arrives
				}
				return x.fate(m)
			})
			before := c.Stats.Retries.Load() + c.Stats.Reconnects.Load()
			for i := range 2 {
				write(t, d, i*object/client.BlockSize, byte(i))
				holds(t, d, i*object/client.BlockSize, byte(i))
			}
			if err := flush(d); err != nil {
				t.Errorf("%s: %v", x.name, err)
			}
			if c.Stats.Retries.Load()+c.Stats.Reconnects.Load() == before {
				t.Errorf("%s: nothing was retried", x.name)
			}
		}
		fate(nil)
		closeAll(t, c, d)
	})
}

func TestFinalAnswersEndARequest(t *testing.T) {
	scripted(t, func(t *testing.T, s *script, c *client.Client, d *client.Disk) {
		op := func() *client.Op {
			return &client.Op{Kind: wire.KindWrite, Len: 3 * object, Data: make([]byte, 3*object)}
		}
		for status, want := range map[wire.Status]error{wire.StatusNoSpace: syscall.ENOSPC, wire.StatusFailed: syscall.EIO, wire.StatusBad: syscall.EIO, wire.StatusInvalid: syscall.EINVAL} {
			s.on(func(r *wire.Request) time.Duration {
				r.Status = status
				return 0
			})
			if err := do(d, op()); !errors.Is(err, want) {
				t.Errorf("%v: %v, want %v", status, err, want)
			}
		}
		s.on(nil)
		if err := do(d, op()); err != nil {
			t.Error(err)
		}
	})
}

func TestWaitsForAPrimary(t *testing.T) {
	scripted(t, func(t *testing.T, s *script, c *client.Client, d *client.Disk) {
		was := s.Map().Groups[0].Primary
		s.edit(func(g *state.Group) { g.Primary.Node = state.NoNode })
		done := start(d, writing(0, 1))
		time.Sleep(time.Minute)
		if len(done) > 0 {
			t.Errorf("done without a primary: %v", <-done)
		}
		at := time.Now()
		s.edit(func(g *state.Group) { g.Primary = was })
		if err := <-done; err != nil {
			t.Error(err)
		}
		if late := time.Since(at); late > 10*time.Millisecond {
			t.Errorf("sent %s after the map was there", late)
		}
	})
}

// TestMovedPrimaryIsFollowedAtOnce: a request is with a primary that does not answer, and its group
// is given to another.
func TestMovedPrimaryIsFollowedAtOnce(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		write(t, d, 0, 1)
		m := w.Map()
		g := m.Group(m.GroupFor(m.Working("alpha"), 0))
		was := m.Node(g.Primary.Node).Addr
		fate(func(m *world.Message) world.Fate {
			if m.Kind == wire.KindWrite && m.To+world.Port == was {
				return world.Lost
			}
			return world.Arrives
		})
		done := start(d, writing(0, 2))
		time.Sleep(100 * time.Millisecond)
		at := time.Now()
		w.Propose(&state.Command{Sync: &state.SyncChange{By: g.Primary, Changes: []state.SetChange{{Group: g.ID, Term: g.Term, To: g.InSync[1].Node}}}})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		// much less than it takes to give a silent node up
		if late := time.Since(at); late > 100*time.Millisecond {
			t.Errorf("followed after %s", late)
		}
		holds(t, d, 0, 2)
		fate(nil)
		closeAll(t, c, d)
	})
}

// unanswered counts the changes of each block that have no answer yet.
type unanswered struct {
	mu   sync.Mutex
	open map[uint64][]uint64 // by message: the blocks that it changes
	most int                 // of one block
}

func (u *unanswered) see(m *world.Message) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if m.Answer {
		delete(u.open, m.ID)
		return
	}
	var io wire.IO
	if io.Parse(m.Meta) != nil {
		return
	}
	for blk := uint64(io.Off / client.BlockSize); blk <= uint64(io.Off+io.Len-1)/client.BlockSize; blk++ {
		u.open[m.ID] = append(u.open[m.ID], io.Key<<10|blk)
	}
	count := map[uint64]int{}
	for _, list := range u.open {
		for _, blk := range list {
			count[blk]++
			u.most = max(u.most, count[blk])
		}
	}
}

func TestR15OverlappingWritesGoOneByOne(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		write(t, d, 0, 0) // connects
		seen := &unanswered{open: map[uint64][]uint64{}}
		fate(func(m *world.Message) world.Fate {
			if m.Kind != wire.KindWrite {
				return world.Arrives
			}
			seen.see(m)
			return world.Fate(10 * time.Millisecond)
		})
		want := make([]byte, 20*2048+4096)
		var list []chan error
		for i := range 20 { // each touches its neighbours
			p := pattern(6144, byte(i))
			copy(want[i*2048:], p)
			list = append(list, start(d, &client.Op{Kind: wire.KindWrite, Off: uint64(i) * 2048, Len: 6144, Data: p}))
		}
		for _, done := range list {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		got := make([]byte, len(want))
		if err := do(d, &client.Op{Kind: wire.KindRead, Len: uint64(len(got)), Data: got}); err != nil || !bytes.Equal(got, want) {
			t.Errorf("overlapping writes came out of order (%v)", err)
		}
		if seen.most != 1 {
			t.Errorf("%d unanswered changes of one block", seen.most)
		}
		if c.Stats.Waits.Load() == 0 {
			t.Error("none waited")
		}
		closeAll(t, c, d)
	})
}

// TestZerosThatAreWrittenDoNotFlood: of a request to write zeros over a whole disk only some
// objects are under way at a time: each is 4 MiB to be moved to all replicas. Holes, which cost
// nothing, go faster. The written ones get quick answers, or R37 might admit even fewer.
func TestZerosThatAreWrittenDoNotFlood(t *testing.T) {
	for _, with := range []struct {
		provision bool
		answer    time.Duration
		want      int64
	}{
		{false, time.Second, client.PieceWindow},
		{true, 10 * time.Millisecond, client.ZeroWindow},
	} {
		scripted(t, func(t *testing.T, s *script, c *client.Client, d *client.Disk) {
			var now, most atomic.Int64
			s.on(func(r *wire.Request) time.Duration {
				if r.Kind == wire.KindFlush {
					return 0
				}
				if n := now.Add(1); n > most.Load() {
					most.Store(n)
				}
				// just before it is answered
				time.AfterFunc(with.answer-time.Millisecond, func() { now.Add(-1) })
				return with.answer
			})
			if err := do(d, &client.Op{Kind: wire.KindZero, Len: d.Size(), Provision: with.provision}); err != nil {
				t.Fatal(err)
			}
			if n := most.Load(); n != with.want {
				t.Errorf("%+v: %d pieces under way", with, n)
			}
			s.on(nil)
		})
	}
}
