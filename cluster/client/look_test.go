package client_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

const object = client.ObjectSize

// TestLargeZerosOfNothing: zeros, trims and maps of a large disk cost a few questions to each node,
// and not one for each object; and nothing is made.
func TestLargeZerosOfNothing(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		w := world.New(t, world.Options{})
		defer w.End()
		w.Found()
		const size, away = 64 << 30, 5 * time.Millisecond
		w.Create("alpha", size)
		w.Net.Latency(func(string, string) time.Duration { return away })
		for _, c := range []*client.Client{w.Program("guest").Client, w.Machine(1).Gateway()} {
			d := w.Open(c, "alpha")
			d.ZeroAt(0, object) // connects
			for _, kind := range []wire.Kind{wire.KindZero, wire.KindTrim, wire.KindExtents} {
				began := time.Now()
				op := &client.Op{Kind: kind, Off: 4096, Len: size - 4096}
				if err := d.Do(op); err != nil {
					t.Fatal(err)
				}
				took := time.Since(began) / (2 * away)
				if took > 20 {
					t.Errorf("%v of %d objects takes %d times as long as a question", kind, size/object, took)
				}
				if n := len(op.Extents); kind == wire.KindExtents && (n != 1 || op.Extents[0].Blocks != (size-4096)/client.BlockSize) {
					t.Errorf("%d extents of nothing, beginning with %+v", n, op.Extents[:1])
				}
			}
			d.Close()
		}
		for _, m := range w.Machines() {
			for _, s := range m.Node().Stores() {
				for _, id := range s.Groups() {
					s.Group(id).Objects(0, func(o objstore.ObjectInfo) bool {
						t.Errorf("%s has object %v", m.Host, o.Key)
						return false
					})
				}
			}
		}
	})
}

// TestLargeZerosOfSomething: what there is among millions of objects that are not is zeroed,
// trimmed and found, whoever wrote it: the disk itself, or what it is a clone of.
func TestLargeZerosOfSomething(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		const size = 16 << 30
		w.Create("alpha", size)
		rng := rand.New(rand.NewPCG(1, 2))
		there := map[int64]bool{} // blocks that hold bytes
		d := w.Program("guest").Disk("alpha")
		write := func() {
			t.Helper()
			for range 30 {
				at := rng.Int64N(size/client.BlockSize) * client.BlockSize
				if _, err := d.WriteAt(bytes.Repeat([]byte{7}, client.BlockSize), at); err != nil {
					t.Fatal(err)
				}
				there[at] = true
			}
		}
		check := func(when string) {
			t.Helper()
			op := &client.Op{Kind: wire.KindExtents, Len: size}
			if err := d.Do(op); err != nil {
				t.Fatal(err)
			}
			at, found := int64(0), 0
			for _, e := range op.Extents {
				if objstore.State(e.State) == objstore.Present {
					for range e.Blocks {
						if !there[at] {
							t.Fatalf("%s: bytes at %d", when, at)
						}
						found, at = found+1, at+client.BlockSize
					}
					continue
				}
				at += int64(e.Blocks) * client.BlockSize
			}
			if at != size || found != len(there) {
				t.Errorf("%s: a map of %d bytes, with %d of %d blocks", when, at, found, len(there))
			}
		}
		write()
		check("written")
		w.Snapshot("alpha", "one")
		write()
		check("after a snapshot")
		for i := range 6 {
			from := rng.Int64N(size / 2)
			n := 8*object + rng.Int64N(size/3)
			kind := []wire.Kind{wire.KindZero, wire.KindTrim}[i%2]
			if err := d.Do(&client.Op{Kind: kind, Off: uint64(from), Len: uint64(n)}); err != nil {
				t.Fatal(err)
			}
			for at := range there {
				if at >= from && at+client.BlockSize <= from+n {
					delete(there, at)
				}
			}
			check(fmt.Sprint(kind, " ", i))
		}
		if len(there) == 0 {
			t.Error("nothing is left that might have been zeroed wrongly")
		}
		w.Whole()
	})
}

// TestR17LargeZerosWhileNodesResume: all nodes lose power, and writes that were not flushed are
// sent again. Zeros that a client asked for behind them stay on top, whenever they come: an object
// that a node has lost, and says is not there, is about to come back.
func TestR17LargeZerosWhileNodesResume(t *testing.T) {
	for range 5 {
		if zeroWhileNodesResume(t) {
			return
		}
	}
	t.Error("nothing was lost: the test shows nothing")
}

// zeroWhileNodesResume says whether the power cut took anything, which it sometimes does not.
func zeroWhileNodesResume(t *testing.T) (lost bool) {
	world.Run(t, world.Options{Groups: 1}, func(t *testing.T, w *world.World) {
		const zones, zone = 200, 16 * object
		w.Create("alpha", zones*zone)
		guest := w.Program("guest")
		d := guest.Disk("alpha")
		for i := range int64(zones) {
			if _, err := d.WriteAt([]byte("sheep"), i*zone+3*object); err != nil {
				t.Fatal(err)
			}
		}
		w.Net.Latency(func(from, _ string) time.Duration {
			// the client is far away: sending again takes its time
			if from == "guest" {
				return 50 * time.Millisecond
			}
			return time.Millisecond
		})
		w.Kill(world.Power)
		for _, m := range w.Machines() {
			m.Start()
		}
		done := make(chan error, zones)
		for i := range int64(zones) {
			go func() { done <- d.ZeroAt(i*zone, zone) }()
			time.Sleep(20 * time.Millisecond)
		}
		for range zones {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		got, back := make([]byte, 5), 0
		for i := range int64(zones) {
			if _, err := d.ReadAt(got, i*zone+3*object); err != nil {
				t.Fatal(err)
			}
			if got[0] != 0 {
				back++
			}
		}
		if back > 0 {
			t.Errorf("%d of %d writes are there again after they were zeroed", back, zones)
		}
		lost = guest.Stats.Resent.Load() > 0
	})
	return lost
}
