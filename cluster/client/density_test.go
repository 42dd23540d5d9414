package client_test

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// counting counts the requests of one kind that the host "guest" sends.
func counting(kind wire.Kind, n *atomic.Int64) func(*world.Message) world.Fate {
	return func(m *world.Message) world.Fate {
		if m.From == "guest" && m.Kind == kind && !m.Answer {
			n.Add(1)
		}
		return world.Arrives
	}
}

func TestR30OnlyABusyProgramUsesAllLanes(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	var hellos atomic.Int64
	world.Run(t, world.Options{Groups: 64, Intercept: counting(wire.KindHello, &hellos)}, func(t *testing.T, w *world.World) {
		w.Create("d", 1<<30)
		d := w.Program("guest").Disk("d")
		defer d.Close()
		read := func(size int, pause time.Duration) {
			for object := range int64(128) {
				if _, err := d.ReadAt(make([]byte, size), object*client.ObjectSize); err != nil {
					t.Fatal(err)
				}
				time.Sleep(pause)
			}
		}
		read(4096, 10*time.Millisecond)
		read(wire.BulkBytes, 10*time.Millisecond)
		if n := hellos.Load(); n != 2*3 {
			t.Errorf("a quiet program has %d connections to three nodes", n)
		}
		for end := w.Now() + 2*time.Second; w.Now() < end && hellos.Load() < 3*5; {
			read(1<<20, 5*time.Millisecond)
		}
		if n := hellos.Load(); n < 3*5 {
			t.Errorf("a busy program has %d connections to three nodes", n)
		}
	})
}

func TestR30ABusyProgramDoesWithoutRefusedLanes(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
	var refused atomic.Int64
	o := world.Options{Groups: 64, Intercept: func(m *world.Message) world.Fate {
		if m.Kind != wire.KindHello || m.Answer || m.Flags&wire.FlagSpare == 0 {
			return world.Arrives
		}
		refused.Add(1)
		return m.Refuse(wire.StatusBusy)
	}}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		w.Create("d", 1<<30)
		d := w.Program("guest").Disk("d")
		defer d.Close()
		buf := make([]byte, 1<<20)
		for object := range int64(400) {
			began := w.Now()
			if _, err := d.ReadAt(buf, object%256*client.ObjectSize); err != nil || w.Now()-began > 50*time.Millisecond {
				t.Fatalf("a read took %v: %v", w.Now()-began, err)
			}
			time.Sleep(7 * time.Millisecond)
		}
		if n := refused.Load(); n != 3 {
			t.Errorf("the second lane for bulk data was dialed %d times at three nodes", n)
		}
	})
}

// The flush of a shared VDI covers other clients' writes, but costs a request only for each node.
func TestASharedFlushPollsItsGroups(t *testing.T) {
	var flushes atomic.Int64
	o := world.Options{Groups: 256, LoseUnsynced: true, Intercept: counting(wire.KindFlush, &flushes)}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "d", Size: 20 << 30, Shared: true}})
		other := w.Program("other")
		d, theirs := w.Program("guest").Disk("d"), other.Disk("d")
		if err := d.Flush(); err != nil {
			t.Fatal(err)
		}
		flushes.Store(0)
		block := []byte("what another client wrote")
		for object := range int64(100) {
			if _, err := theirs.WriteAt(block, object*client.ObjectSize); err != nil {
				t.Fatal(err)
			}
		}
		other.Kill()
		if err := d.Flush(); err != nil || flushes.Load() != 3 {
			t.Errorf("a flush of 256 groups took %d requests (%v)", flushes.Load(), err)
		}
		w.Blackout()
		w.Whole()
		for object := range int64(100) {
			d.Holds(block, object*client.ObjectSize, "after a power cut")
		}
	})
}

// A first flush that cannot go on keeps few requests waiting, however many groups it covers. It
// still makes durable what an earlier session has left.
func TestAFirstFlushWaitsWithFewRequests(t *testing.T) {
	for status, most := range map[wire.Status]int{wire.StatusBehind: 3, wire.StatusNotPrimary: 3 * 16} {
		var mu sync.Mutex
		refusing, asked := true, map[uint32]bool{}
		o := world.Options{Groups: 256, LoseUnsynced: true, Intercept: func(m *world.Message) world.Fate {
			mu.Lock()
			defer mu.Unlock()
			if !refusing || m.From != "guest" || m.Kind != wire.KindFlush || m.Answer {
				return world.Arrives
			}
			asked[m.Group] = true
			return m.Refuse(status)
		}}
		world.Run(t, o, func(t *testing.T, w *world.World) {
			w.Create("d", 20<<30)
			earlier, block := w.Program("earlier"), []byte("what an earlier session wrote")
			theirs := earlier.Disk("d")
			for object := range int64(100) {
				if _, err := theirs.WriteAt(block, object*client.ObjectSize); err != nil {
					t.Fatal(err)
				}
			}
			earlier.Kill()
			w.Until(time.Minute, "the earlier session ends", func() bool { return len(w.Map().Sessions) == 0 })
			d := w.Program("guest").Disk("d")
			done := make(chan error, 1)
			go func() { done <- d.Flush() }()
			w.Pass(time.Second)
			mu.Lock()
			if refusing = false; len(asked) > most || len(done) > 0 {
				t.Errorf("refused with %v: %d groups were asked, and %d flushes ended", status, len(asked), len(done))
			}
			mu.Unlock()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			w.Blackout()
			w.Whole()
			for object := range int64(100) {
				d.Holds(block, object*client.ObjectSize, "after a power cut")
			}
		})
	}
}
