package collect_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// What was deleted is freed at the speed that is set, no faster; a new speed counts at once; and
// clients' writes to other disks of the same groups do not wait for it.
func TestCollectorKeepsItsSpeed(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 4}, func(t *testing.T, w *world.World) {
		set := func(v string) {
			w.Propose(&state.Command{Set: &state.Set{Key: "collect-speed", Value: v}})
		}
		const objects = 400
		guest, store := w.Program("guest"), w.Machine(0).Node().Stores()[0]
		left := func(vid uint32) (sum int) {
			for _, id := range store.Groups() {
				sum += int(store.Group(id).Used(vid).Objects)
			}
			return sum
		}
		fillUp := func(name string) uint32 {
			w.Create(name, 1<<31)
			d := guest.Disk(name)
			for i := range int64(objects) {
				if _, err := d.WriteAt(fill(1), i*objstore.ObjectSize); err != nil {
					t.Fatal(err)
				}
			}
			if err := d.Close(); err != nil {
				t.Error(err)
			}
			vid := w.Map().Working(name).Vid
			if got := left(vid); got != objects {
				t.Fatalf("%s has %d objects", name, got)
			}
			return vid
		}
		remove := func(name string) {
			w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Force: true}})
		}
		collect := func(name string, vid uint32) time.Duration {
			remove(name)
			return w.Until(2*time.Minute, name+" is collected", func() bool { return left(vid) == 0 })
		}
		set("20")
		a, b := fillUp("a"), fillUp("b")
		// but for what may come at once after a rest
		if d := collect("a", a); d < 19*time.Second || d > 24*time.Second {
			t.Errorf("%d objects at 20 a second took %v", objects, d)
		}
		set("200")
		if d := collect("b", b); d < 1500*time.Millisecond || d > 4*time.Second {
			t.Errorf("%d objects at 200 a second took %v", objects, d)
		}
		// While it rests between two objects, a writer of the same groups does not.
		set("2")
		e := fillUp("e")
		w.Create("w", 1<<30)
		d := guest.Disk("w")
		remove("e")
		w.Until(5*time.Second, "it frees", func() bool { return left(e) < objects })
		start := time.Now()
		for i := range uint64(50) {
			if err := d.Do(&client.Op{Kind: wire.KindWrite, Off: i * objstore.ObjectSize, Len: objstore.BlockSize, Data: fill(2), FUA: true}); err != nil {
				t.Fatal(err)
			}
		}
		if d := time.Since(start); d > 200*time.Millisecond {
			t.Errorf("50 writes beside the collector took %v", d)
		}
		// A speed that was set too low is put right without a restart.
		set("default")
		w.Until(15*time.Second, "the rest is freed", func() bool { return left(e) == 0 })
	})
}

// Hundreds of snapshots that are deleted together are collected together, on three nodes, while the
// disk is written. It and the one that stays read as before.
func TestManySnapshotsAreCollectedTogether(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		const snapshots = 300
		w.Create("d", 64<<20)
		d := w.Program("guest").Disk("d")
		write := func(i int) { // all write the first block, and each one of its own
			for _, off := range []int64{0, int64(1+i) * 64 << 10} {
				if _, err := d.WriteAt(fill(byte(i)), off); err != nil {
					t.Fatal(err)
				}
			}
		}
		for i := range snapshots {
			write(i)
			w.Snapshot("d", fmt.Sprint("t", i))
		}
		for i := range snapshots {
			if i != 100 {
				w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snap: fmt.Sprint("t", i)}})
			}
		}
		took := w.Until(time.Minute, "all are collected", func() bool { return len(w.Map().VDIs) == 2 })
		if took > 5*time.Second {
			t.Errorf("%d snapshots took %v", snapshots, took)
		}
		d.Holds(fill((snapshots-1)%256), 0, "on the disk")
		d.Holds(fill(7), 8*64<<10, "on the disk")
		kept := w.Program("backup").Disk("d:t100")
		kept.Holds(fill(100), 0, "in the snapshot that stays")
		kept.Holds(fill(0), 102*64<<10, "in the snapshot that stays")
	})
}

// A rule that takes a snapshot and deletes the oldest one, again and again, leaves no more behind
// than the last few.
func TestDeletionsDoNotStarveTheCollector(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		w.Create("d", 64<<20)
		d := w.Program("guest").Disk("d")
		for i := range 100 {
			if _, err := d.WriteAt(fill(byte(i)), int64(i%8)*objstore.ObjectSize); err != nil {
				t.Fatal(err)
			}
			w.Snapshot("d", fmt.Sprint("t", i))
			if i >= 3 {
				w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snap: fmt.Sprint("t", i-3)}})
			}
			w.Pass(300 * time.Millisecond)
			if left := len(w.Map().Deleted()); left > 5 {
				t.Fatalf("%d deleted snapshots wait after %d", left, i)
			}
		}
	})
}

// fill is a block's content.
func fill(x byte) []byte { return bytes.Repeat([]byte{x}, objstore.BlockSize) }
