package world

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// flood is a load that some part of the cluster cannot carry.
type flood struct {
	nodes, guests int
	kind          wire.Kind
	bytes         int           // of a request
	depth         int           // of each guest, at which the part is just full
	carries       float64       // bytes a second, if the limit is known
	span          time.Duration // of each measurement
	lightMost     time.Duration // that a light guest may wait; 0: any time
	named         string        // in the status; it takes some seconds to appear
	limit         func(w *World, ctx context.Context)
}

func links(bytesPerSec int) func(*World, context.Context) {
	return func(w *World, _ context.Context) {
		for _, m := range w.Machines() {
			w.Net.Slow(m.Host, bytesPerSec)
		}
	}
}

func drives(w *World, _ context.Context) {
	for _, m := range w.Machines() {
		m.Disturb((&simfs.SlowDrive{PerRequest: 10 * time.Millisecond}).Call)
	}
}

// slowSyncs makes each sync of every drive take 1 to 2.5 s, also those of raft's log.
func slowSyncs(w *World, ctx context.Context) {
	links(100*megabit)(w, ctx)
	takes := func() time.Duration {
		if ctx.Err() != nil {
			return 0
		}
		return time.Second + rand.N(1500*time.Millisecond)
	}
	for _, m := range w.Machines() {
		m.Log().Slow(takes)
		m.Disturb(func(op, _ string) error {
			if op == "sync" || op == "syncfs" {
				time.Sleep(takes())
			}
			return nil
		})
	}
}

// processors lets each node run for a tenth of the time.
func processors(w *World, ctx context.Context) {
	links(1000*megabit)(w, ctx)
	for _, m := range w.Machines() {
		go func() {
			for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
				m.Starve(time.Duration(45+rand.IntN(90)) * time.Millisecond)
			}
		}()
	}
}

// press keeps so many requests of each disk under way for the flood's span. It returns the bytes a
// second that were done meanwhile, and all that were done.
func (f flood) press(t *testing.T, w *World, disks []*Disk, depth int) (rate float64, all int64) {
	var inTime, total atomic.Int64
	var wg sync.WaitGroup
	end, written := w.Now()+f.span, bytes.Repeat([]byte("bulk"), f.bytes/4)
	for _, d := range disks {
		var next atomic.Int64
		for range depth {
			wg.Go(func() {
				data := written
				if f.kind == wire.KindRead {
					data = make([]byte, f.bytes)
				}
				for w.Now() < end {
					at := next.Add(int64(f.bytes)) % d.Size()
					if err := d.Do(&client.Op{Kind: f.kind, Off: uint64(at), Len: uint64(f.bytes), Data: data}); err != nil {
						t.Error(err)
						return
					}
					if total.Add(int64(f.bytes)); w.Now() <= end {
						inTime.Add(int64(f.bytes))
					}
				}
			})
		}
	}
	wg.Wait()
	return float64(inTime.Load()) / f.span.Seconds(), total.Load()
}

// longestRequest is a light guest, which flushes each write. It times the two requests separately.
func longestRequest(t *testing.T, w *World, d *Disk, span time.Duration) (most time.Duration) {
	for i, end := int64(0), w.Now()+span; w.Now() < end; i++ {
		write := func() error {
			_, err := d.WriteAt(make([]byte, 4<<10), i*37%16<<22)
			return err
		}
		for _, request := range []func() error{write, d.Flush} {
			began := w.Now()
			if err := request(); err != nil {
				t.Error(err)
			}
			most = max(most, w.Now()-began)
		}
		time.Sleep(20 * time.Millisecond)
	}
	return most
}

// findingText is that of the first finding with this code; "": there is none.
func findingText(w *World, code health.Code) string {
	st, _ := w.Leader().Admin().Status(w.Ctx)
	for _, f := range st.Findings {
		if f.Code == code {
			return f.Text
		}
	}
	return ""
}

// run loads the cluster fully, and then ten times as much. The peak is what the links carry by
// arithmetic, or else the best rate at three depths.
func (f flood) run(t *testing.T) {
	Run(t, Options{Nodes: f.nodes}, func(t *testing.T, w *World) {
		var disks []*Disk
		for i := range f.guests {
			name := fmt.Sprint("bulk", i)
			w.Create(name, uint64(max(96/f.guests, 16))<<20)
			disks = append(disks, w.Program(name).Disk(name))
		}
		w.Create("light", 64<<20)
		light := w.Program("light").Disk("light")
		ctx, lift := context.WithCancel(w.Ctx)
		defer lift()
		if f.kind == wire.KindRead { // holes cross no link
			for _, d := range disks {
				if _, err := d.WriteAt(bytes.Repeat([]byte("bulk"), int(d.Size())/4), 0); err != nil {
					t.Fatal(err)
				}
			}
		}
		f.limit(w, ctx)
		before := w.Map()
		peak, depths := f.carries, []int{f.depth}
		if peak == 0 {
			depths = []int{max(f.depth/4, 1), f.depth, 3 * f.depth}
		}
		for _, depth := range depths {
			rate, _ := f.press(t, w, disks, depth)
			peak = max(peak, rate)
		}

		sent := func() (sum uint64) {
			for _, m := range w.Machines() {
				in, out := w.Net.Carried(m.Host)
				sum += map[wire.Kind]uint64{wire.KindWrite: in, wire.KindRead: out}[f.kind]
			}
			return sum
		}
		first, waited := sent(), make(chan time.Duration)
		go func() { waited <- longestRequest(t, w, light, f.span) }()
		status := make(chan string, 1)
		time.AfterFunc(f.span-100*time.Millisecond, func() { status <- findingText(w, health.Overloaded) })
		rate, all := f.press(t, w, disks, 10*f.depth)
		if text := <-status; !strings.Contains(text, f.named) {
			t.Errorf("the status does not name %q: %q", f.named, text)
		}
		longest, needed := <-waited, all
		if f.kind == wire.KindWrite {
			needed *= 3
		}
		excess := float64(sent()-first) / float64(needed)
		t.Logf("%.2f MB/s, overloaded %.2f MB/s; %.2f times the needed bytes; the light guest waits %v", peak/1e6, rate/1e6, excess, longest)
		if rate < 0.8*peak || excess > 1.2 || f.lightMost > 0 && longest > f.lightMost {
			t.Error("the overload costs too much")
		}
		if m := w.Map(); !reflect.DeepEqual([]any{m.Nodes, m.Groups, m.Sessions}, []any{before.Nodes, before.Groups, before.Sessions}) {
			w.Dump()
			t.Error("a set, a lease or a session has changed")
		}
		for _, m := range w.Machines() {
			if slow := m.Node().Engine().Slow(); len(slow) > 0 {
				t.Errorf("%s calls %v slow", m.Host, slow)
			}
		}
	})
}

// A deep queue on equal links only slows its own guest down.
func TestR37DeepQueueWaitsAtItsGuest(t *testing.T) {
	const carries = 8 * megabit // so short a span loses more at its ends than those of TestOverload
	flood{3, 1, wire.KindWrite, 128 << 10, 12, carries, 8 * time.Second, 2 * time.Second, "link", links(10 * megabit)}.run(t)
}

// One large write fills the links of three nodes, and leaves those of two others idle.
func TestR36FullLinkIsNoSlowNode(t *testing.T) {
	Run(t, Options{Nodes: 5}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		d := w.Program("guest").Disk("alpha")
		use(t, w, d, 4<<10, time.Second) // so that all nodes are connected
		links(8*megabit)(w, w.Ctx)
		before := w.Map()
		for i := range int64(3) {
			if _, err := d.WriteAt(bytes.Repeat([]byte("full"), 1<<20), i<<22); err != nil {
				t.Fatal(err)
			}
		}
		if !reflect.DeepEqual(w.Map().Groups, before.Groups) {
			w.Dump()
			t.Error("a set has changed")
		}
	})
}

// Requests that one group never answers do not close the window for other groups.
func TestR37StuckRequestsLeaveTheWindow(t *testing.T) {
	var stuck atomic.Int64
	stuck.Store(-1)
	intercept := func(m *Message) Fate {
		if m.Kind == wire.KindWrite && !m.Answer && (stuck.CompareAndSwap(-1, int64(m.Group)) || stuck.Load() == int64(m.Group)) {
			return Lost
		}
		return Arrives
	}
	Run(t, Options{Nodes: 1, Intercept: intercept}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		d, data := w.Program("guest").Disk("alpha"), make([]byte, 256<<10)
		for i := range 4 {
			go d.Do(&client.Op{Kind: wire.KindWrite, Off: uint64(i * len(data)), Len: uint64(len(data)), Data: data})
		}
		w.Pass(100 * time.Millisecond)
		began := w.Now()
		if _, err := d.WriteAt(data, 4<<20); err != nil || w.Now()-began > 5*time.Second {
			t.Errorf("a write to another group took %v: %v", w.Now()-began, err)
		}
	})
}

// A node whose link keeps failing stops pausing guests, unless its copies are needed.
func TestR38FlappingNodeStaysOut(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		d, others := w.Program("guest").Disk("alpha"), w.Others(w.Leader())
		flapping, pauses := others[0], 0
		for range 7 {
			w.Net.Unplug(flapping.Host)
			if use(t, w, d, 4<<10, 5*time.Second) > time.Second {
				pauses++
			}
			w.Net.Plug(flapping.Host)
			use(t, w, d, 4<<10, 11*time.Second)
		}
		if n, _ := holds(w, flapping); pauses > 4 || n > 0 {
			t.Errorf("7 failures caused %d pauses, and the node is in %d sets", pauses, n)
		}
		if text := findingText(w, health.NodeFlapping); !strings.Contains(text, "7 times") {
			t.Errorf("the finding is %q", text)
		}
		others[1].Kill()
		if most := use(t, w, d, 4<<10, time.Second); most > 5*time.Second {
			t.Errorf("a write waited %v for the copies of the node that rests", most)
		}
		others[1].Start()
		w.Whole()
	})
}

// The status names a link that loses packets, for as long as it does.
func TestLinkThatLosesPackets(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		d, lossy := w.Program("guest").Disk("alpha"), w.Others(w.Leader())[0]
		w.Net.Lose(lossy.Host, 5)
		use(t, w, d, 4<<10, 30*time.Second)
		if text := findingText(w, health.PacketLoss); !strings.Contains(text, "between "+lossy.Host) {
			t.Errorf("the finding is %q", text)
		}
		w.Net.Lose(lossy.Host, 0)
		w.Pass(25 * time.Second)
		if text := findingText(w, health.PacketLoss); text != "" {
			t.Errorf("after the repair: %s", text)
		}
	})
}

// Ten times the load that the links, the drives or the processors can carry breaks nothing.
func TestOverload(t *testing.T) {
	tier.Long(t)
	const s = time.Second
	for name, f := range map[string]flood{
		"10 Mbit":                {3, 1, wire.KindWrite, 1 << 20, 8, 10 * megabit, 160 * s, 0, "link", links(10 * megabit)},
		"100 Mbit":               {3, 1, wire.KindWrite, 1 << 20, 8, 100 * megabit, 8 * s, 2 * s, "link", links(100 * megabit)},
		"100 Mbit, reads":        {3, 1, wire.KindRead, 1 << 20, 8, 300 * megabit, 4 * s, 2 * s, "", links(100 * megabit)},
		"100 Mbit, small writes": {3, 1, wire.KindWrite, 32 << 10, 128, 100 * megabit, 4 * s, 2 * s, "", links(100 * megabit)},
		"100 Mbit, six nodes":    {6, 3, wire.KindWrite, 1 << 20, 4, 0, 8 * s, 2 * s, "link", links(100 * megabit)},
		"1000 Mbit, ten guests":  {3, 10, wire.KindWrite, 1 << 20, 2, 1000 * megabit, 2 * s, 2 * s, "", links(1000 * megabit)},
		"drives":                 {3, 1, wire.KindWrite, 64 << 10, 16, 0, 20 * s, 0, "drive", drives},
		"slow syncs":             {3, 1, wire.KindWrite, 64 << 10, 4, 0, 60 * s, 0, "drive", slowSyncs},
		"processors":             {3, 1, wire.KindWrite, 128 << 10, 16, 0, 8 * s, 0, "", processors},
	} {
		t.Run(name, f.run)
	}
}
