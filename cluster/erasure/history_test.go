package erasure_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// meteredFS counts the bytes that are read from the files that it opens.
type meteredFS struct {
	vfs.FS
	read *atomic.Int64
}

type meteredFile struct {
	vfs.File
	read *atomic.Int64
}

func (m meteredFS) Open(name string) (vfs.File, error) {
	f, err := m.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return meteredFile{f, m.read}, nil
}

func (f meteredFile) Truncate(size int64) error { return f.File.(vfs.Truncater).Truncate(size) }

func (f meteredFile) ReadAt(b []byte, off int64) (int, error) {
	f.read.Add(int64(len(b)))
	return f.File.ReadAt(b, off)
}

func (f meteredFile) ReadNowait(b []byte, off int64) (int, error) {
	f.read.Add(int64(len(b)))
	return f.File.ReadNowait(b, off)
}

// Each of 151 snapshots has one block in every object, and the cache holds a fifth of their tables.
// Warm reads then cost about as many bytes as those of a VDI without snapshots (store rule 39).
func TestEncodedReadsUnderManySnapshots(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes and encodes 302 snapshots")
	}
	const objects, snapshots, reads = 2, 151, 200
	for name, code := range map[string]state.Coding{"compressed": encOneTwo, "2:1": encTwoOne} {
		var read atomic.Int64
		setup := func(_ *world.Machine, o *daemon.Options) {
			s := &o.Node.Store
			s.FS, s.TableCacheBytes, s.ScrubPeriod = meteredFS{s.FS, &read}, 600<<10, 10000*time.Hour
		}
		t.Run(name, func(t *testing.T) {
			world.Run(t, world.Options{Groups: 1, Setup: setup}, func(t *testing.T, w *world.World) {
				rigs := map[string]*encRig{}
				for _, name := range []string{"d", "old"} {
					r := &encRig{World: w, t: t, want: make([]byte, objects*objstore.ObjectSize), rng: rand.NewChaCha8([32]byte{1})}
					w.CreateCoded(name, uint64(len(r.want)), code)
					r.settle()
					r.disk, rigs[name] = w.Program(name).Disk(name), r
					r.fill(0, objects*objstore.BlocksPerObject)
				}
				young, old, rng := rigs["d"], rigs["old"], rand.New(rand.NewPCG(1, 1))
				for i := range snapshots {
					for object := range objects {
						old.fill(object*objstore.BlocksPerObject+rng.IntN(objstore.BlocksPerObject), 1)
					}
					w.Snapshot("old", fmt.Sprint("s", i))
				}
				for name := range rigs {
					err := young.primary().Node().Erasure().Compact(w.Ctx, w.Map().Working(name).Root, nil, func(replica.CheckProgress) {})
					if err != nil {
						t.Fatal(err)
					}
				}
				if n := young.totals().Encoded; n < 2*objects*objstore.BlocksPerObject {
					t.Fatalf("only %d blocks are encoded", n)
				}
				young.set("scrub-speed", "1")
				for _, m := range w.Machines() { // they forget their tables, and open their files again
					if err := m.Stop(); err != nil {
						t.Fatal(err)
					}
					m.Start()
					young.settle()
				}
				cost := func(r *encRig, size int) int64 {
					before, got := read.Load(), make([]byte, size)
					for range reads {
						off := rng.IntN(len(r.want)/size) * size
						if _, err := r.disk.ReadAt(got, int64(off)); err != nil || !bytes.Equal(got, r.want[off:][:size]) {
							t.Fatalf("read at %d returned other bytes, or the error %v", off, err)
						}
					}
					return (read.Load() - before) / reads
				}
				for _, r := range []*encRig{young, old} {
					cost(r, encBlock)
				}
				for _, size := range []int{4 << 10, 16 << 10, 128 << 10} {
					without, with := cost(young, size), cost(old, size)
					t.Logf("a read of %d bytes reads %d without snapshots, and %d with them", size, without, with)
					if without < int64(size/2) || with > 2*without {
						t.Error("want at least half the size without snapshots, and at most twice that with them")
					}
				}
			})
		})
	}
}
