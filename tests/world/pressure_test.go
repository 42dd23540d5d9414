package world

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// TestBusyDrives: a client writes at random, for several journals, to drives that do 100 requests a
// second. It is slowed down. No node leaves a set, and another VDI is read without delay.
func TestBusyDrives(t *testing.T) {
	for name, slow := range map[string]int{"all drives": 3, "one drive": 1} {
		t.Run(name, func(t *testing.T) {
			Run(t, Options{}, func(t *testing.T, w *World) {
				w.Create("alpha", 64<<20)
				w.Create("beta", 4<<20)
				alpha, beta := w.Program("guest").Disk("alpha"), w.Program("other").Disk("beta")
				for _, m := range w.Machines()[:slow] {
					m.Disturb((&simfs.SlowDrive{PerRequest: 10 * time.Millisecond}).Call)
				}
				first, end := w.Map(), w.Now()+time.Minute
				var writes atomic.Int64
				var wg sync.WaitGroup
				repeat := func(what string, pause, most time.Duration, do func() error) {
					for ; w.Now() < end; time.Sleep(pause) {
						at := w.Now()
						if err := do(); err != nil || w.Now()-at > most {
							t.Errorf("a %s took %v: %v", what, w.Now()-at, err)
							return
						}
					}
				}
				for i := range uint64(8) {
					rng, block := rand.New(rand.NewPCG(i, 1)), bytes.Repeat([]byte{byte(i + 1)}, 4096)
					wg.Go(func() {
						repeat("write", 5*time.Millisecond, 2*time.Second, func() error {
							writes.Add(1)
							_, err := alpha.WriteAt(block, rng.Int64N(alpha.Size()/4096)*4096)
							return err
						})
					})
				}
				repeat("read", 100*time.Millisecond, 50*time.Millisecond, func() error {
					for _, g := range w.Map().Groups {
						if len(g.InSync) != 3 {
							return errors.New("a node has left a set")
						}
					}
					_, err := beta.ReadAt(make([]byte, 4096), 0)
					return err
				})
				wg.Wait()
				if n := writes.Load(); n < 3000 {
					t.Errorf("only %d writes in the time of 6,000 requests of a drive", n)
				}
				// The map records write counts meanwhile, and must have no other news.
				if m := w.Map(); slow == 3 && !reflect.DeepEqual([]any{m.Nodes, m.Groups, m.Sessions}, []any{first.Nodes, first.Groups, first.Sessions}) {
					t.Errorf("nodes, groups or sessions changed between the maps %d and %d", first.Index, m.Index)
				} else if i := slices.IndexFunc(m.Nodes, func(n *state.Node) bool { return !n.Up || n.Inc != first.Nodes[n.ID].Inc }); i >= 0 {
					t.Errorf("node %d has left service", i) // a single slow drive only loses its primaries
				}
				for _, m := range w.Machines() {
					m.Disturb(nil)
				}
				w.Pass(time.Second)
				w.Whole()
			})
		})
	}
}

// TestBusyDriveStallsAWrite: a drive is slow, and then one write to its journal takes 4 s. Its node
// keeps its lease and its sets.
func TestBusyDriveStallsAWrite(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		d := w.Program("guest").Disk("alpha")
		var stall atomic.Bool
		w.Machine(1).Disturb(func(op, name string) error {
			switch {
			case !strings.Contains(name, "/journal/"):
			case op == "sync":
				time.Sleep(300 * time.Millisecond)
			case op == "write" && stall.Swap(false):
				time.Sleep(4 * time.Second)
			}
			return nil
		})
		if err := everywhere(d, 1); err != nil {
			t.Fatal(err)
		}
		index := w.Map().Index
		for object := range int64(6) { // the node is the primary of some, and a secondary of others
			stall.Store(true)
			if _, err := d.WriteAt(make([]byte, 4096), object*client.ObjectSize); err != nil || stall.Load() {
				t.Fatalf("write: %v; the drive was not asked: %v", err, stall.Load())
			}
		}
		if now := w.Map().Index; now != index {
			t.Errorf("the cluster map changed %d times", now-index)
		}
		w.Whole()
	})
}

// TestWritesWaitForRoomThatComes: small writes into many objects promise more space than they take.
// They wait for the checkpoint that finds this out, and fail only when a replica is really full.
func TestWritesWaitForRoomThatComes(t *testing.T) {
	const room, perObject = 8 << 20, 20 << 10 // a header, a table and a block
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("alpha", 8<<30)
		d := w.Program("guest").Disk("alpha")
		small := w.Machine(1).FS()
		small.SetCapacity(small.Used()+replica.RoomMargin+room, 0)
		w.Pass(time.Second)
		block := bytes.Repeat([]byte{1}, 4096)
		var err error
		objects := int64(0)
		for ; err == nil; objects++ {
			_, err = d.WriteAt(block, objects*client.ObjectSize)
		}
		if !errors.Is(err, syscall.ENOSPC) || objects*perObject < room*2/3 {
			t.Errorf("after %d objects of %d bytes in %d bytes of room: %v", objects, perObject, room, err)
		}
		w.Whole()
	})
}
