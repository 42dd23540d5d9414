package offline_test

import (
	"bytes"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// encoded makes a VDI of two objects with a snapshot, and waits until all of it is encoded. Half of
// each block is noise.
func (r *rig) encoded(name string, code state.Coding) {
	r.CreateCoded(name, 2*objectSize, code)
	r.want[name] = make([]byte, 2*objectSize)
	r.fillBlocks(name, 0, 120) // more than half of a stripe, so it lies in two shards
	r.snapshot(name, "old")
	r.fillBlocks(name, 100, 70)
	r.Propose(&state.Command{Set: &state.Set{Key: "encode-after", Value: "10ms"}})
	r.Until(10*time.Minute, "all blocks are encoded", func() bool {
		for _, m := range r.Machines() {
			store := m.Node().Stores()[0]
			for _, id := range store.Groups() {
				if t, _ := store.TotalsIn(id); t.Plain > 0 {
					return false
				}
			}
		}
		return true
	})
	r.Propose(&state.Command{Set: &state.Set{Key: "encode-after", Value: "1h"}})
}

func (r *rig) fillBlocks(name string, first, count int) {
	d := r.guest.Disk(name)
	for off := first * blockSize; off < len(r.want[name]); off += objectSize {
		part := r.want[name][off:][:count*blockSize]
		for i := range part {
			part[i] = byte(r.rng.Uint32()) * byte(i/(blockSize/2)%2)
		}
		_, err := d.WriteAt(part, int64(off))
		r.must(err)
	}
	r.must(d.Close())
}

// corruptShards flips a bit in every step-th page of a stopped machine's shards, from the first on.
func (r *rig) corruptShards(m *world.Machine, first, step int64) {
	for _, g := range r.Map().Groups {
		dir := filepath.Dir(shard.Path(m.Dirs()[0], shard.ID{Group: uint32(g.ID)}))
		names, _ := m.FS().ReadDir(dir)
		for _, n := range names {
			for bit := first * 8 * blockSize; m.FS().Flip(filepath.Join(dir, n), bit) == nil; bit += step * 8 * blockSize {
			}
		}
	}
}

func TestEncodedBlocksNeedKShards(t *testing.T) {
	run(t, world.Options{Nodes: 4}, func(t *testing.T, r *rig) {
		r.encoded("vm", state.Coding{Data: 2, Parity: 2, Compress: true})
		r.write("vm") // onto encoded blocks, and only into the journal
		r.stop()
		all := r.Machines()
		for i, a := range all {
			for _, b := range all[:i] {
				view := r.open(a.OfflineDirs(), b.OfflineDirs())
				r.holdsAll(view)
				if x, _ := view.Lookup("vm", ""); !view.Health(x).Complete() {
					t.Errorf("with two nodes: %+v", view.Health(x))
				}
			}
		}

		x, err := r.Map().Lookup("vm", "old")
		r.must(err)
		id := r.Map().GroupFor(x, 0)
		i := slices.IndexFunc(all, func(m *world.Machine) bool { return !slices.Contains(r.open(m.OfflineDirs()).Health(x).Missing, id) })
		view := r.open(all[i].OfflineDirs())
		if h := view.Health(x); !slices.Contains(h.Undecodable, id) || h.Complete() {
			t.Errorf("with one node: %+v", h)
		}
		fails(t, view, "vm:old", offline.Options{}, "needs 2 of its 4 shards, and 1 can be read")
		fails(t, view, "vm:old", offline.Options{}, "not found, expected on node")
		var mu sync.Mutex
		want := bytes.Clone(r.want["vm:old"])
		got, err := read(t, view, "vm:old", offline.Options{Holes: func(g offline.Gap) {
			mu.Lock()
			defer mu.Unlock()
			clear(want[g.Offset:][:g.Length])
		}})
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("zeros are not exactly where they were reported, or %v", err)
		}

		for n, m := range all[:3] {
			r.corruptShards(m, 0, 1)
			if view := r.open(all[0].OfflineDirs(), all[1].OfflineDirs(), all[2].OfflineDirs(), all[3].OfflineDirs()); n < 2 {
				r.holdsAll(view)
			} else {
				fails(t, view, "vm:old", offline.Options{}, "corrupt")
			}
		}
	})
}

func TestBadSectorsInAllShards(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.encoded("vm", state.Coding{Data: 2, Parity: 1, Compress: true})
		r.stop()
		all := r.Machines()
		for i, m := range all {
			r.corruptShards(m, int64(i), 3)
		}
		r.holdsAll(r.open(all[0].OfflineDirs(), all[1].OfflineDirs(), all[2].OfflineDirs()))
	})
}

func TestCompressedCopiesNeedOneNode(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.encoded("vm", state.Coding{Data: 1, Parity: 2, Compress: true})
		r.stop()
		for _, m := range r.Machines() {
			r.holdsAll(r.open(m.OfflineDirs()))
		}
	})
}

// The survivor has one shard of each stripe. The second comes from a node that took no part.
func TestShardsFromBeforeARescue(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.encoded("vm", state.Coding{Data: 2, Parity: 1})
		r.guest.Close()
		r.stop()
		survivor := r.Machine(0)
		survivor.Start()
		r.Until(2*time.Minute, "the rescue", func() bool { _, err := survivor.Rescue(); return err == nil })
		r.stop()
		view := r.open(survivor.OfflineDirs(), r.Machine(1).OfflineDirs())
		warns(t, view, "did not take part in the rescue")
		holds(t, view, "vm:old", offline.Options{}, r.want["vm:old"])
	})
}
