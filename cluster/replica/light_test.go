package replica_test

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A secondary asks for a delay of each write, and later for a stop.
func TestR42LightWritesAreNotDelayed(t *testing.T) {
	const flagWait, delay, depth, light = 1, 500 * time.Millisecond, 16, 4
	withOne(t, world.Options{Wire: world.Direct}, func(t *testing.T, r *one) {
		var flags atomic.Uint32
		r.when(func(m *world.Message) world.Fate {
			if m.From == r.others[0].Host && m.Kind == wire.KindAcks {
				m.ID = uint64(delay.Microseconds())
			}
			if m.From == r.others[0].Host && (m.Kind == wire.KindAcks || m.Kind == wire.KindSyncStart) {
				m.Flags |= uint8(flags.Load())
			}
			if m.Kind == wire.KindWrite { // so that all writes are under way together
				return world.Fate(time.Millisecond)
			}
			return world.Arrives // delayed entries overtake each other, and wait to be sent again
		})
		r.write(0, 2)
		if !answered(r.writing(0, 3), delay/5) {
			t.Error("a single write was delayed")
		}
		var early atomic.Int32
		for block := range int64(depth) {
			go func() {
				r.disk.WriteAt(fill(4), r.off(0)+block*objstore.BlockSize)
				early.Add(1)
			}()
		}
		r.Pass(delay / 5)
		if n := early.Load(); n != light {
			t.Errorf("%d of %d writes were not delayed, want %d", n, depth, light)
		}
		r.Pass(2 * delay)
		flags.Store(flagWait)
		r.write(0, 5)
		done := r.writing(0, 6)
		if answered(done, 2*delay) {
			t.Error("a light write did not wait for the drive")
		}
		flags.Store(0)
		if !answered(done, 5*time.Second) {
			t.Error("the write still waits")
		}
		r.when(nil)
	})
}

// Two VDIs read from one drive, one of them with a deep queue.
func TestR42LightReadsPassADeepQueue(t *testing.T) {
	const depth, seek = 64, 8 * time.Millisecond
	for name, c := range map[string]struct {
		arms    int           // reads that the drive makes at once
		longest time.Duration // of a light read
	}{
		"a hard drive": {arms: 1, longest: 12 * seek},
		"an array":     {arms: 2 * depth, longest: 2 * seek},
	} {
		t.Run(name, func(t *testing.T) {
			world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
				open := func(name string) *world.Disk {
					w.Create(name, objstore.ObjectSize)
					d := w.Program(name).Disk(name)
					if _, err := d.WriteAt(bytes.Repeat(fill(1), 32), 0); err != nil || d.Flush() != nil {
						t.Fatal("write and flush:", err)
					}
					return d
				}
				deep, light, arms := open("deep"), open("light"), make(chan struct{}, c.arms)
				w.Machine(0).FS().SetUncached(true)
				w.Machine(0).Disturb(func(op, name string) error {
					if op == "read" && strings.Contains(name, "/obj/") {
						arms <- struct{}{}
						time.Sleep(seek)
						<-arms
					}
					return nil
				})
				var stop atomic.Bool
				var reads atomic.Int64
				defer stop.Store(true)
				for range depth {
					go func() {
						for ; !stop.Load(); reads.Add(1) {
							deep.ReadAt(make([]byte, 512), 0)
						}
					}()
				}
				const span = time.Second
				w.Pass(span)
				if most := int64(min(c.arms, depth)) * int64(span/seek); reads.Load() < most*8/10 {
					t.Errorf("the deep VDI has made %d of %d possible reads", reads.Load(), most)
				}
				began := time.Now()
				light.ReadAt(make([]byte, 512), 0)
				if took := time.Since(began); took > c.longest {
					t.Errorf("a read of the light VDI took %v", took)
				}
			})
		})
	}
}
