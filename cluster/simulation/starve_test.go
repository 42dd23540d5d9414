package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/seeded"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var starveSeeds = flag.Int("sim.starve", 2, "how many seeds of TestStarved; the first is -sim.first")

// TestStarved has guests trim, zero and write a disk by the nodes' NBD servers, and leave in the
// middle of it, while processes get no processor time for seconds, and connections break and are
// refused once. When all is well again nothing is left behind: no request, no connection, no
// session, and every group has all its copies.
func TestStarved(t *testing.T) {
	seeded.Each(t, seeds(*starveSeeds), func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 17))
		o := world.Options{Nodes: 3, Copies: 2 + r.IntN(2), Groups: 8 << r.IntN(3), Seed: seed}
		if r.IntN(2) == 0 {
			o.MinCopies = 2
		}
		world.Run(t, o, func(t *testing.T, w *world.World) { starve(t, w, r) })
	})
}

// starve gives some machines no processor time for a while, each a while of its own.
func (d *driver) starve() {
	var all sync.WaitGroup
	for _, m := range d.present() {
		if d.r.IntN(2) == 0 {
			wait, long := time.Duration(d.r.IntN(500))*time.Millisecond, time.Duration(100+d.r.IntN(4000))*time.Millisecond
			d.w.event("%s gets no processor time for %v", m.Host, long)
			all.Go(func() { time.Sleep(wait); m.Starve(long) })
		}
	}
	all.Wait()
}

// refuse breaks the connections between two machines, and has the first attempt to make them anew
// refused, from both ends or from one.
func (d *driver) refuse() {
	a, b := d.machine().Host, d.machine().Host
	if a == b {
		return
	}
	d.w.event("the connections between %s and %s break, and a new one is refused", a, b)
	d.w.Net.Refuse(a, b, 1)
	d.w.Net.Refuse(b, a, d.r.IntN(2))
	d.w.Net.Reset(a, b)
}

const (
	starvedObjects = 256
	starvedGuests  = 3
)

func starve(t *testing.T, w *world.World, r *rand.Rand) {
	// it would be most of the work, and nothing rots
	for _, key := range []string{"scrub-speed", "scrub-floor"} {
		w.Propose(&state.Command{Set: &state.Set{Key: key, Value: "1K"}})
	}
	w.Create("a", starvedObjects*objectBytes)
	disk := w.Program("first").Disk("a") // zeros where nothing is would be no work
	for i := range starvedObjects {
		if _, err := disk.WriteAt(make([]byte, blockBytes), int64(i)*objectBytes); err != nil {
			t.Fatal(err)
		}
	}
	if err := disk.Close(); err != nil {
		t.Fatal(err)
	}
	if r.IntN(2) == 0 {
		w.Snapshot("a", "t")
	}
	if slow := r.IntN(150); slow > 75 { // processes with little time are slow to answer
		w.Net.Latency(func(string, string) time.Duration { return time.Duration(rand.IntN(slow)) * time.Millisecond })
	}
	stop := make(chan struct{})
	stopped := func() bool {
		select {
		case <-stop:
			return true
		default:
			return false
		}
	}
	var wg sync.WaitGroup
	for i := range starvedGuests {
		r := rand.New(rand.NewPCG(r.Uint64(), 1))
		wg.Go(func() {
			for n := 0; !stopped(); n++ {
				g, err := w.Machine(r.IntN(3)).Attach(fmt.Sprintf("guest%d-%d", i, n), "a")
				if err != nil {
					time.Sleep(200 * time.Millisecond)
					continue
				}
				leaves(g, r)
			}
		})
	}
	for range 12 {
		var all sync.WaitGroup
		for _, m := range w.Machines() {
			if r.IntN(2) == 0 {
				wait, d := time.Duration(r.IntN(500))*time.Millisecond, time.Duration(100+r.IntN(4000))*time.Millisecond
				all.Go(func() { time.Sleep(wait); m.Starve(d) })
			}
		}
		if m := w.Machine(r.IntN(3)); r.IntN(4) == 0 {
			down := time.Duration(r.IntN(3000)) * time.Millisecond
			all.Go(func() { m.Kill(); time.Sleep(down); m.Start() })
		}
		if r.IntN(2) == 0 {
			a, b := w.Machine(r.IntN(3)).Host, w.Machine(r.IntN(3)).Host
			w.Net.Refuse(a, b, 1)
			w.Net.Reset(a, b)
		}
		all.Wait()
		time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
	}
	close(stop)
	wg.Wait()
	var rest []string
	for range 600 {
		if rest = leftBehind(w); len(rest) == 0 {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	for _, x := range rest {
		t.Errorf("a minute after everything is well: %s", x)
	}
	w.Whole()
}

// leftBehind are the sessions and requests that there are, and what they wait for.
func leftBehind(w *world.World) (list []string) {
	for _, s := range w.Map().Sessions {
		list = append(list, fmt.Sprintf("session %+v", *s))
	}
	for _, m := range w.Machines() {
		n := m.Node()
		if n.Client() == nil { // it was started a moment ago
			list = append(list, m.Host+" is not part of the cluster yet")
			continue
		}
		for _, line := range n.Engine().Find(func(r *wire.Request) bool { return r.IO.Vid != 0 }) {
			list = append(list, fmt.Sprintf("%s has a request: %s", m.Host, line))
		}
		for _, x := range n.Client().Waits() {
			list = append(list, fmt.Sprintf("the client of %s waits: %+v", m.Host, *x))
		}
	}
	return list
}

// leaves has a guest ask for several things at once and go while they are under way.
func leaves(g *world.NBD, r *rand.Rand) {
	var wg sync.WaitGroup
	for range 1 + r.IntN(6) {
		op := &client.Op{Kind: []wire.Kind{wire.KindWrite, wire.KindTrim, wire.KindZero, wire.KindZero, wire.KindFlush}[r.IntN(5)], FUA: r.IntN(4) == 0}
		switch op.Kind {
		case wire.KindWrite:
			op.Off, op.Len = uint64(r.IntN(starvedObjects))*objectBytes, 8192
			op.Data = make([]byte, op.Len)
		case wire.KindTrim, wire.KindZero:
			op.Off = uint64(r.IntN(starvedObjects/2)) * objectBytes
			op.Len = starvedObjects / 2 * objectBytes
		}
		wg.Go(func() { g.Do(op) })
	}
	time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
	if r.IntN(4) == 0 {
		g.Close()
	} else {
		g.Kill()
	}
	wg.Wait()
}
