package client_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// TestModel runs random requests, many at a time, against a cluster that refuses, delays and
// forgets, loses connections, moves primaries, loses power, takes snapshots, lets sessions lapse
// and closes and opens the disk, and compares with a byte array. MODEL_SEED runs one seed,
// MODEL_RUNS more of them.
func TestModel(t *testing.T) {
	first, err := strconv.ParseUint(os.Getenv("MODEL_SEED"), 10, 64)
	runs, _ := strconv.Atoi(os.Getenv("MODEL_RUNS"))
	if err != nil {
		first = uint64(time.Now().UnixNano())
		if runs == 0 && !testing.Short() {
			runs = 2
		}
	}
	steps := 25
	if testing.Short() {
		steps = 10
	}
	for i := range uint64(max(runs, 1)) {
		t.Run(fmt.Sprint("seed=", first+i), func(t *testing.T) { runModel(t, first+i, steps) })
	}
}

type model struct {
	*world.World
	t    *testing.T
	rnd  *rand.Rand
	c    *client.Client
	d    *client.Disk
	want []byte
	mine int // machines from the first on that stay, since the client is part of them
	snap int
	lost atomic.Int64 // when a message was last lost, by World.Now
}

const modelSize = 3*object + 512

func runModel(t *testing.T, seed uint64, steps int) {
	o, fate := faulty()
	o.Seed = seed
	runWithRandomLoss(t, o, func(t *testing.T, w *world.World) {
		m := &model{World: w, t: t, rnd: rand.New(rand.NewPCG(seed, 1)), want: make([]byte, modelSize)}
		w.Create("model", modelSize)
		if m.rnd.IntN(2) == 0 {
			m.c, m.mine = w.Machine(0).Gateway(), 1
		} else {
			m.c = w.Program("guest").Client
			fate(m.faults(seed))
		}
		m.d = open(t, m.c, "model")
		for range steps {
			m.step()
		}
		if err := flush(m.d); err != nil {
			t.Fatal(err)
		}
		fate(nil)
		// what the client still keeps comes to nobody
		w.Propose(&state.Command{Unlock: &state.Unlock{Name: "model"}})
		w.Blackout()
		w.Program("heir").Disk("model").Holds(m.want, 0, "after everything lost its power")
		w.Whole()
	})
}

// faults are what may become of single requests and their answers.
func (m *model) faults(seed uint64) func(x *world.Message) world.Fate {
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(seed, 2))
	rate := rnd.Float64() * 0.1
	return func(x *world.Message) world.Fate {
		mu.Lock()
		defer mu.Unlock()
		if x.Kind < wire.KindRead || x.Kind > wire.KindExtents || rnd.Float64() >= rate {
			return world.Arrives
		}
		switch n := rnd.IntN(20); {
		case n == 0:
			m.lost.Store(int64(m.Now()))
			return world.Lost
		case n < 5:
			return world.Breaks
		case n < 10 || x.Answer:
			return world.Fate(rnd.Int64N(int64(2 * time.Second)))
		default:
			return x.Refuse([]wire.Status{wire.StatusBusy, wire.StatusBehind, wire.StatusNotPrimary}[n%3])
		}
	}
}

// step runs some requests that don't overlap, while something happens.
func (m *model) step() {
	type running struct {
		op   *client.Op
		done chan error
	}
	var list []running
	begin := func(op *client.Op) { list = append(list, running{op, start(m.d, op)}) }
	for at := uint64(m.rnd.IntN(object)); ; {
		n := uint64(1 + m.rnd.IntN(3*client.BlockSize))
		if m.rnd.IntN(8) == 0 {
			n = uint64(1 + m.rnd.IntN(object/2))
		}
		if m.rnd.IntN(2) == 0 {
			at, n = (at+client.BlockSize-1)&^(client.BlockSize-1), (n+client.BlockSize-1)&^(client.BlockSize-1)
		}
		if at+n > modelSize {
			break
		}
		begin(m.op(at, n))
		at += n + uint64(m.rnd.IntN(object/2))
	}
	if m.rnd.IntN(3) == 0 {
		begin(&client.Op{Kind: wire.KindFlush})
	}
	if m.rnd.IntN(2) == 0 {
		time.Sleep(time.Duration(m.rnd.IntN(5)) * time.Millisecond)
	}
	m.happen()
	for _, r := range list {
		select {
		case err := <-r.done:
			if err != nil {
				m.t.Errorf("%s at %d+%d: %v", r.op.Kind, r.op.Off, r.op.Len, err)
			}
		case <-time.After(10 * time.Minute):
			m.t.Fatalf("%s at %d+%d is not answered", r.op.Kind, r.op.Off, r.op.Len)
		}
		if r.op.Kind == wire.KindRead && !bytes.Equal(r.op.Data, m.want[r.op.Off:r.op.Off+r.op.Len]) {
			m.t.Errorf("read at %d+%d: not what was written", r.op.Off, r.op.Len)
		}
	}
	if m.rnd.IntN(5) == 0 {
		m.reopen()
	}
}

func (m *model) op(at, n uint64) *client.Op {
	op := &client.Op{Off: at, Len: n, FUA: m.rnd.IntN(10) == 0}
	switch m.rnd.IntN(6) {
	case 0, 1:
		op.Kind, op.Data, op.FUA = wire.KindRead, make([]byte, n), false
	case 2:
		op.Kind = wire.KindZero
		op.Provision = m.rnd.IntN(2) == 0
		clear(m.want[at : at+n])
	default:
		op.Kind, op.Data = wire.KindWrite, pattern(int(n), byte(m.rnd.IntN(256)))
		copy(m.want[at:], op.Data)
	}
	return op
}

// reopen is what a VM does whose connection broke. The last flush often has no time to be done.
func (m *model) reopen() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(m.rnd.IntN(3000))*time.Millisecond)
	defer cancel()
	closed := make(chan struct{})
	d := m.d
	go func() {
		d.Close(ctx)
		close(closed)
	}()
	time.Sleep(time.Duration(m.rnd.IntN(5)) * time.Millisecond)
	if m.rnd.IntN(2) == 0 {
		<-closed
	}
	if m.rnd.IntN(3) == 0 {
		time.Sleep(time.Duration(m.rnd.IntN(10)) * time.Second)
	}
	m.d = open(m.t, m.c, "model")
	<-closed
}

// happen is what the world does meanwhile.
func (m *model) happen() {
	all := m.Machines()[m.mine:]
	one := all[m.rnd.IntN(len(all))]
	switch m.rnd.IntN(8) {
	case 0: // all at once, as when the whole site loses power
		m.Kill(world.Power, all...)
		for _, x := range all {
			x.Start()
			time.Sleep(time.Duration(m.rnd.IntN(300)) * time.Millisecond)
		}
	case 1:
		m.Kill(world.Power, one)
		time.Sleep(time.Duration(m.rnd.IntN(4000)) * time.Millisecond)
		one.Start()
	case 2:
		one.Pause()
		time.Sleep(time.Duration(m.rnd.IntN(4000)) * time.Millisecond)
		one.Resume()
	case 3:
		m.Net.Reset("guest", one.Host)
	case 4:
		m.move()
	case 5:
		m.snapshot()
	case 6:
		lapse(m.World)
	}
}

// snapshot takes one. It waits for what the client has to send again, and is given up after 20 s.
// The client asks again after 30 s where an answer does not come, so that is right if one was lost.
func (m *model) snapshot() {
	for {
		m.snap++
		if _, ok := m.TrySnapshot("model", fmt.Sprint("t", m.snap)); ok {
			return
		}
		if at := time.Duration(m.lost.Load()); at == 0 || m.Now()-at > time.Minute {
			m.Dump()
			m.t.Fatalf("snapshot t%d was given up, though no answer was lost", m.snap)
		}
	}
}

// move gives a group to another primary.
func (m *model) move() {
	x := m.Map()
	g := x.Group(x.GroupFor(x.Working("model"), uint32(m.rnd.IntN(3))))
	if g.Primary.Node == state.NoNode {
		return
	}
	to := g.InSync[m.rnd.IntN(len(g.InSync))].Node
	m.Try(time.Second, &state.Command{Sync: &state.SyncChange{By: g.Primary, Changes: []state.SetChange{{Group: g.ID, Term: g.Term, To: to}}}})
}
