package server_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	sd "github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

func TestCreateWriteGrowDiscardDelete(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		d := qemu(w, "a", 0)
		vid, err := d.create("test", 4*object, 0)
		if err != nil || vid != 0x7c2b25 {
			t.Fatalf("vid %x, %v", vid, err)
		}
		_, err = d.create("test", object, 0)
		is(t, err, sd.Exists)
		is(t, d.tryOpen("none", ""), sd.NoVDI)
		is(t, d.tryOpen("test", "none"), sd.NoTag)
		w.Create("huge", 5<<40)
		is(t, d.tryOpen("huge", ""), sd.Invalid)

		d.open("test", "")
		for i := range 3 {
			d.write(i*object+512, 1)
		}
		d.write(1024, 2)
		d.write(5*object, 3) // beyond the end
		is(t, d.setEntry(1, 0), nil)
		is(t, d.io(sd.Request{Op: sd.OpDiscard, Object: sd.KindData.Of(vid, 2)}, nil, nil), nil)
		d.flush()
		d.close()

		d = qemu(w, "b", 1).open("test", "")
		if !slices.Equal(d.index[:7], []uint32{vid, 0, 0, 0, 0, vid, 0}) || d.inode.Size != 5*object+512 || d.inode.Copies != 3 {
			t.Fatalf("%+v with the index %x", d.inode, d.index)
		}
		d.holds(512, 1)
		d.holds(1024, 2)
		d.holds(5*object, 3)
		d.close()
		d.must(sd.Request{Op: sd.OpDelete}, nameOnly("test"), nil)
		is(t, d.tryOpen("test", ""), sd.NoVDI)
		w.Whole()
	})
}

func TestNameWithSpaces(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		_, err := qemu(w, "a", 0).create("my vm", object, 0)
		is(t, err, nil)
	})
}

func TestSnapshotsClonesAndGoingBack(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		w.Create("vm", 2*object)
		w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: map[string]string{"iops": "5000"}}})
		d := qemu(w, "a", 0).open("vm", "")
		d.write(0, 1)
		d.snapshot("one")
		d.write(512, 2)
		d.snapshot("two")
		d.write(0, 3)
		d.holds(512, 2)

		other := qemu(w, "b", 1).open("vm", "one")
		base := other.inode.Vid
		is(t, other.tryWrite(0, 9), sd.Locked) // it would roll back a disk in use
		is(t, qemu(w, "a", 0).open("vm", "one").tryWrite(0, 9), sd.Locked)
		other.holds(0, 1)
		_, err := other.create("vm", 2*object, base)
		is(t, err, sd.Exists)
		_, err = other.create("clone", 3*object, base)
		is(t, err, nil)
		other.open("clone", "").write(1024, 4)
		other.holds(0, 1)
		other.holds(512, 0)
		d.holds(0, 3)

		d.reload("two") // qemu-img snapshot -a
		is(t, d.branch(d.inode.Vid), nil)
		d.holds(0, 1)
		d.write(object, 5)
		d.close()

		d.open("vm", "one").write(1024, 6) // a machine boots from the snapshot
		d.holds(0, 1)
		d.holds(512, 0)
		d.holds(object, 0)
		if w.Map().Working("vm").Settings["iops"] == "" {
			t.Error("the disk has lost its settings")
		}

		d.reload("two") // a client whose deletion names no snapshot
		is(t, d.branch(0), nil)
		d.write(0, 7)
		d.holds(512, 2)
		d.lists("vm", "(1 one 0)(2 two 0)")

		// The oldest clients do not delete, so the present state stays as a snapshot.
		d.reload("one")
		d.load(d.must(sd.Request{Op: sd.OpNew, Base: base, Snapshot: 1}, nameOnly("vm"), nil).Vid, sd.InodeBytes)
		d.holds(0, 1)
		w.Machine(2).Disk("vm:3").Holds(sector(7), 0, "the state before")
		w.Whole()
	})
}

func TestDeletingASnapshotKeepsTheDiskAndTheList(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		w.Create("vm", 2*object)
		d := qemu(w, "a", 0).open("vm", "")
		d.write(object, 1)
		for _, tag := range []string{"a", "b", "c", "d"} {
			d.snapshot(tag)
		}
		d.deleteSnapshot(1) // zeroes one entry
		d.write(0, 2)
		d.deleteSnapshot(3) // zeroes two
		d.close()
		d.open("vm", "").holds(0, 2)
		d.holds(object, 1)
		d.lists("vm", "(2 b 0)(4 d 0)")
		w.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: "vm", New: "renamed"}})
		d.lists("renamed", "(2 b 0)(4 d 0)")
	})
}

func TestSavedMemory(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		w.Create("vm", object)
		d := qemu(w, "a", 0).open("vm", "")
		w.Snapshot("vm", "unseen")
		for i := range uint32(2) {
			d.must(sd.Request{Op: sd.OpCreate, Flags: d.flags, Object: sd.KindVMState.Of(d.inode.Vid, i)}, sector(byte(i+1)), nil)
		}
		d.inode.VMState, d.inode.VMClock = object+512, 77
		d.snapshot("saved")
		d.close()
		w.Blackout()
		w.Whole()

		d = qemu(w, "b", 1).open("vm", "")
		d.lists("vm", "(1 unseen 0)(2 saved 4194816)")
		if d.reload("saved"); d.inode.VMClock != 77 {
			t.Errorf("the clock is %d", d.inode.VMClock)
		}
		is(t, d.branch(d.inode.Vid), nil)
		for i := range uint32(2) {
			got := sector(0)
			d.must(sd.Request{Op: sd.OpRead, Object: sd.KindVMState.Of(d.inode.Parent, i)}, nil, got)
			if !bytes.Equal(got, sector(byte(i+1))) {
				t.Errorf("object %d of the memory has %d", i, got[0])
			}
		}
		d.deleteSnapshot(2)
		for _, v := range w.Map().VDIs {
			if v.Name != "vm" && v.State != state.Deleted {
				t.Errorf("%s is left", v.Name)
			}
		}
	})
}
