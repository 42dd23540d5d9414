package offline_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// logOf is a machine's raft log without its data: the drive's catalog is gone.
func logOf(m *world.Machine) []offline.Dir {
	fsys := m.FS().Clone()
	fsys.Remove("/disk0/catalog")
	return []offline.Dir{{Path: "/disk0", FS: fsys, Log: m.Log()}}
}

// damage flips a bit of a block wherever a machine's drives have it.
func (r *rig) damage(m *world.Machine, block []byte) {
	r.t.Helper()
	found := false
	for name, size := range m.FS().Files() {
		f, err := m.FS().Open(name)
		r.must(err)
		b := make([]byte, size)
		f.ReadAt(b, 0)
		f.Close()
		if at := bytes.Index(b, block); at >= 0 {
			r.must(m.FS().Flip(name, int64(at)*8))
			found = true
		}
	}
	if !found {
		r.t.Fatalf("%s does not have the block", m.Host)
	}
}

func TestMissingGroupsAreErrorsOrReportedHoles(t *testing.T) {
	run(t, world.Options{Copies: 1, Groups: 16}, func(t *testing.T, r *rig) {
		r.create("vm")
		r.write("vm")
		r.create("blank")
		r.stop()
		r.holdsAll(r.open(r.Machine(0).OfflineDirs(), r.Machine(1).OfflineDirs(), r.Machine(2).OfflineDirs()))

		lost := 0
		for _, m := range r.Machines() {
			view := r.open(m.OfflineDirs())
			x := view.Map().Working("vm")
			h, want, wantGaps := view.Health(x), slices.Clone(r.want["vm"]), []int64{}
			for i := range uint32(objects) {
				if slices.Contains(h.Missing, view.Map().GroupFor(x, i)) {
					clear(want[i*objectSize:][:objectSize])
					wantGaps = append(wantGaps, int64(i)*objectSize, objectSize)
					lost++
				}
			}
			fails(t, view, "vm", offline.Options{Stale: true}, "no directory has a copy")
			fails(t, view, "blank", offline.Options{}, "no directory has a copy")
			var gaps []int64
			holds(t, view, "vm", offline.Options{Holes: func(g offline.Gap) { gaps = append(gaps, g.Offset, g.Length) }}, want)
			if !slices.Equal(gaps, wantGaps) {
				t.Errorf("%s: gaps %v, want %v", m.Host, gaps, wantGaps)
			}
		}
		if lost != 2*objects {
			t.Errorf("%d objects were missing, want each on two of three nodes", lost)
		}
	})
}

func TestBadBlocksComeFromOtherCopies(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.create("vm")
		data := r.want["vm"][:32*blockSize]
		for i := range data {
			data[i] = byte(r.rng.Uint32())
		}
		d := r.guest.Disk("vm")
		_, err := d.WriteAt(data, 0)
		r.must(err)
		r.must(d.Flush())
		old, a, b := r.Machine(0), r.Machine(1), r.Machine(2)
		r.leave(old)
		// Another object of the same group changes, so the old node's copy is stale.
		x := r.Map().Working("vm")
		for i := uint32(1); i < objects; i++ {
			r.want["vm"][i*objectSize] = 1
			_, err := d.WriteAt([]byte{1}, int64(i)*objectSize)
			r.must(err)
		}
		r.must(d.Close())
		r.must(a.Node().Stores()[0].Checkpoint())
		r.must(b.Node().Stores()[0].Checkpoint())
		r.stop()
		block := func(i int) []byte { return data[i*blockSize:][:blockSize] }
		r.damage(a, block(3))
		r.damage(b, block(4))
		r.holdsAll(r.open(a.OfflineDirs(), b.OfflineDirs()))

		r.damage(b, block(3))
		view := r.open(a.OfflineDirs(), b.OfflineDirs())
		fails(t, view, "vm", offline.Options{}, fmt.Sprintf("4096 bytes at offset %d are missing", 3*blockSize))
		want := slices.Clone(r.want["vm"])
		clear(want[3*blockSize:][:blockSize])
		holds(t, view, "vm", offline.Options{Holes: func(offline.Gap) {}}, want)
		// The stale copy has this object in the same version.
		r.holdsAll(r.open(a.OfflineDirs(), b.OfflineDirs(), old.OfflineDirs()))

		// It does not have this one, whose file both current copies have lost.
		file := fmt.Sprintf("/disk0/obj/%08x/%v", uint32(r.Map().GroupFor(x, 1)), objstore.MakeKey(x.Root, 1))
		r.must(a.FS().Remove(file))
		r.holdsAll(r.open(a.OfflineDirs(), b.OfflineDirs(), old.OfflineDirs()))
		r.must(b.FS().Remove(file))
		fails(t, r.open(a.OfflineDirs(), b.OfflineDirs(), old.OfflineDirs()), "vm", offline.Options{Stale: true}, "block table is damaged")
	})
}

// TestOlderCopies reads a node's data by a map that went on without it, and merged snapshots.
func TestOlderCopies(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.create("vm")
		for _, tag := range []string{"a", "b"} {
			r.write("vm")
			r.snapshot("vm", tag)
		}
		r.write("vm")
		then := slices.Clone(r.want["vm"])
		old, newer := r.Machine(0), r.Machine(1)
		r.leave(old)
		r.write("vm")
		r.snapshot("vm", "c")
		r.write("vm")
		r.merge("vm", "a")
		r.merge("vm", "c") // the layer that the old node knows as the working VDI
		r.stop()
		r.dropSavedMaps()
		r.holdsAll(r.open(old.OfflineDirs(), newer.OfflineDirs()))
		holds(t, r.open(old.OfflineDirs()), "vm", offline.Options{}, then)

		view := r.open(old.OfflineDirs(), logOf(newer))
		warns(t, view, "catalog is damaged")
		holds(t, view, "vm:b", offline.Options{}, r.want["vm:b"])
		fails(t, view, "vm", offline.Options{}, "stale")
		fails(t, view, "vm", offline.Options{Holes: func(offline.Gap) {}}, "--stale")
		holds(t, view, "vm", offline.Options{Stale: true}, then)
		if h := view.Health(view.Map().Working("vm")); len(h.Stale) != h.Groups {
			t.Errorf("health %+v", h)
		}

		// Without the old node's own map, nothing shows where the merged layers belong.
		view = r.open(withoutLog(old), logOf(newer))
		fails(t, view, "vm:b", offline.Options{}, "stale")
		fails(t, view, "vm", offline.Options{Stale: true}, "no map shows")
		var layers []uint32
		for _, l := range view.Layers() {
			layers = append(layers, l.Vid)
		}
		holds(t, view, "vm", offline.Options{Stale: true, Layers: layers}, then)
	})
}

// TestOlderCopyKeepsARolledBackLayerOut: the old node has data that a rollback has discarded.
func TestOlderCopyKeepsARolledBackLayerOut(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.create("vm")
		r.write("vm")
		r.snapshot("vm", "a")
		r.write("vm")
		discarded := r.Map().Working("vm").Vid
		r.leave(r.Machine(0))
		r.Propose(&state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "a"}})
		r.Until(time.Minute, "the old layer is collected", func() bool { return r.Map().VDI(discarded) == nil })
		r.stop()
		r.dropSavedMaps()
		view := r.open(r.Machine(0).OfflineDirs(), logOf(r.Machine(1)))
		holds(t, view, "vm:a", offline.Options{}, r.want["vm:a"])
		fails(t, view, "vm", offline.Options{Stale: true}, "no map shows")
	})
}

// TestOldImageOfADriveIsStale: the map has the node in sync, but the drive is from an earlier run.
func TestOldImageOfADriveIsStale(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		m := r.Machine(0)
		r.create("vm")
		r.write("vm")
		then, image := slices.Clone(r.want["vm"]), m.FS().Clone()
		m.Kill()
		m.Start()
		r.Whole()
		r.write("vm")
		r.stop()
		view := r.open([]offline.Dir{{Path: "/disk0", FS: image}}, logOf(r.Machine(1)))
		fails(t, view, "vm", offline.Options{}, "stale")
		holds(t, view, "vm", offline.Options{Stale: true}, then)
	})
}

func TestDamagedJournalMakesCopiesPartial(t *testing.T) {
	run(t, world.Options{Nodes: 2}, func(t *testing.T, r *rig) {
		m := r.Machine(0)
		r.create("vm")
		r.create("blank")
		r.write("vm")
		r.write("vm")
		r.stop()
		for name := range m.FS().Files() {
			if strings.HasSuffix(name, "journal/000") {
				f, err := m.FS().Open(name)
				r.must(err)
				_, err = f.WriteAt(make([]byte, 2*blockSize), blockSize)
				r.must(err)
				f.Close()
			}
		}
		view := r.open(m.OfflineDirs())
		warns(t, view, "journal is damaged")
		fails(t, view, "vm", offline.Options{}, "stale")
		fails(t, view, "blank", offline.Options{Stale: true}, "partial")
		r.holdsAll(r.open(m.OfflineDirs(), r.Machine(1).OfflineDirs()))
	})
}
