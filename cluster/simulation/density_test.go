package simulation

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var (
	densityDisks = flag.Int("density.disks", 100, "attached disks of TestManyDisks; it also runs a tenth of them")
	densityNodes = flag.Int("density.nodes", 5, "nodes of TestManyDisks")
)

// work is what the whole process does in a run: nodes, clients and the simulated network.
type work struct{ messages, bytes, commands, allocations uint64 }

// TestManyDisks attaches each disk with a program of its own, as sheep-nbd is one. All go through a
// rolling restart and a round of snapshots.
func TestManyDisks(t *testing.T) {
	tier.Long(t)
	few, many := manyDisks(t, *densityDisks/10), manyDisks(t, *densityDisks)
	t.Logf("%d disks: %+v", *densityDisks/10, few)
	t.Logf("%d disks: %+v", *densityDisks, many)
	if many.messages > 12*few.messages || many.bytes > 12*few.bytes || many.commands > 12*few.commands || many.allocations > 12*few.allocations {
		t.Error("ten times the disks cost more than twelve times the work")
	}
}

func manyDisks(t *testing.T, count int) (done work) {
	var messages, bytes atomic.Uint64
	o := world.Options{Nodes: *densityNodes, Groups: 256, Intercept: func(m *world.Message) world.Fate {
		messages.Add(1)
		bytes.Add(uint64(len(m.Meta) + len(m.Data)))
		return world.Arrives
	}}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		names := make([]string, count)
		for i := range names {
			names[i] = fmt.Sprint("vm", i)
			w.Create(names[i], 64<<20)
		}
		total := func() work {
			var stats runtime.MemStats
			runtime.ReadMemStats(&stats)
			return work{messages.Load(), bytes.Load(), w.Map().Index, stats.Mallocs}
		}
		before := total()
		programs, disks := make([]*world.Program, count), make([]*world.Disk, count)
		each := func(what string, f func(i int) error) {
			var wg sync.WaitGroup
			for i := range count {
				wg.Go(func() {
					if err := f(i); err != nil {
						t.Errorf("%s %s: %v", what, names[i], err)
					}
				})
			}
			if wg.Wait(); t.Failed() {
				t.FailNow()
			}
		}
		write := func(round byte) {
			each("write", func(i int) error {
				if _, err := disks[i].WriteAt([]byte{round}, 0); err != nil {
					return err
				}
				return disks[i].Flush()
			})
		}
		each("attach", func(i int) (err error) {
			if programs[i], err = w.TryProgramAt(fmt.Sprint("host", i), time.Minute, nil, names[i]); err == nil {
				disks[i], err = w.TryOpen(programs[i].Client, names[i])
			}
			return err
		})
		write(1)
		sessions := w.Map().NextSess
		for _, m := range w.Machines() {
			if err := m.Stop(); err != nil {
				t.Fatal(err)
			}
			m.Start()
			w.Until(2*time.Minute, m.Host+" is back", func() bool { return w.AllServe() && w.WholeNow() })
		}
		write(2)
		for batch := range slices.Chunk(names, 32) {
			w.Snapshot(batch[0], "round", batch[1:]...)
		}
		write(3)
		after := total()
		done = work{after.messages - before.messages, after.bytes - before.bytes, after.commands - before.commands, after.allocations - before.allocations}
		if m := w.Map(); m.NextSess != sessions || len(m.Sessions) != count {
			t.Errorf("%d of %d sessions are left, and %d were opened again", len(m.Sessions), count, m.NextSess-sessions)
		}
		for i, p := range programs {
			if m := p.Map(); len(m.VDIs) != 2 {
				t.Fatalf("the client of %s has %d entries", names[i], len(m.VDIs))
			}
		}
	})
	return done
}
