package collect_test

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

var backupRounds = flag.Int("base.rounds", 20, "how many backups TestR32OldestSnapshotCostsByTheChange takes")

const backedUpObjects = 120

// backedUp is the VDI d, with one block in each object, and snapshots t0, t1 …
type backedUp struct {
	*world.World
	guest *world.Program
	disk  *world.Disk
	now   map[int64]byte // by object
	hour  int            // of the newest snapshot
}

func withBackups(t *testing.T, o world.Options, f func(*testing.T, *backedUp)) {
	o.Groups = 16
	o.Setup = func(_ *world.Machine, o *daemon.Options) { // all tables stay loaded, and no scrub loads any
		o.Node.Store.TableCacheBytes, o.Node.Store.ScrubPeriod = 64<<20, 10000*time.Hour
	}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		w.Create("d", 2*backedUpObjects*objstore.ObjectSize)
		b := &backedUp{World: w, guest: w.Program("guest"), now: map[int64]byte{}}
		b.disk = b.guest.Disk("d")
		var writers errgroup.Group
		writers.SetLimit(32)
		for i := range int64(backedUpObjects) {
			writers.Go(func() error {
				_, err := b.disk.WriteAt(fill(1), i*objstore.ObjectSize)
				return err
			})
		}
		if err := writers.Wait(); err != nil {
			t.Fatal(err)
		}
		for i := range int64(backedUpObjects) {
			b.now[i] = 1
		}
		w.Snapshot("d", "t0")
		f(t, b)
	})
}

// change writes to objects, or trims them if x is 0, and takes the next snapshot.
func (b *backedUp) change(x byte, objects ...int64) {
	for _, i := range objects {
		op := &client.Op{Kind: wire.KindWrite, Off: uint64(i) * objstore.ObjectSize, Len: objstore.BlockSize, Data: fill(x)}
		if x == 0 {
			op.Kind, op.Data = wire.KindTrim, nil
		}
		if err := b.disk.Do(op); err != nil {
			b.T.Fatal(err)
		}
		b.now[i] = x
	}
	b.hour++
	b.Snapshot("d", fmt.Sprint("t", b.hour))
}

// drop deletes a snapshot, waits for the collector, and returns how many entries that took.
func (b *backedUp) drop(hour int) uint64 {
	before := b.entries()
	b.rest(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snap: fmt.Sprint("t", hour), Purge: true}})
	return b.entries() - before
}

// rest proposes a command, and waits for the collector and for transfers.
func (b *backedUp) rest(cmd *state.Command) {
	res := b.Propose(cmd)
	b.Until(2*time.Minute, "the collector rests", func() bool {
		m := b.Map()
		return m.Index >= res.Index && m.Freeing()+len(m.Transfers) == 0 && b.Agree()
	})
	b.guest.Client.WaitMap(b.Ctx, b.Map().Index)
}

func (b *backedUp) entries() (sum uint64) {
	store := b.Machine(0).Node().Stores()[0]
	for _, id := range store.Groups() {
		sum += store.Group(id).Last().LSN
	}
	return sum
}

func (b *backedUp) blocks() int {
	return int(b.Machine(0).Node().Stores()[0].DataBytes() / objstore.BlockSize)
}

func (b *backedUp) holds(export string, want map[int64]byte) {
	b.T.Helper()
	d, err := b.TryOpenWith(b.guest.Client, export, client.OpenOptions{ReadOnly: true})
	if err != nil {
		b.T.Fatal(err)
	}
	defer d.Close()
	for i, x := range want {
		d.Holds(fill(x), i*objstore.ObjectSize, export)
	}
}

// changedSince lists the objects that a backup would take since a layer in the chain.
func (b *backedUp) changedSince(since *state.VDI) (changed []int64) {
	op := &client.Op{Kind: wire.KindExtents, Len: uint64(b.disk.Size()), Since: state.VidGen{Vid: since.Vid, Gen: since.Gen}}
	if err := b.disk.Do(op); err != nil {
		b.T.Fatal(err)
	}
	var at int64
	for _, e := range op.Extents {
		if e.Vid != 0 && !slices.ContainsFunc(b.Map().Chain(since.Vid), func(a state.VidGen) bool { return a.Vid == e.Vid }) {
			changed = append(changed, at/objstore.BlocksPerObject)
		}
		at += int64(e.Blocks)
	}
	return changed
}

// Each backup takes a snapshot and deletes the one before, which is the oldest.
func TestR32OldestSnapshotCostsByTheChange(t *testing.T) {
	withBackups(t, world.Options{}, func(t *testing.T, b *backedUp) {
		for hour := range *backupRounds {
			last, _ := b.Map().Lookup("d", fmt.Sprint("t", hour))
			changed := []int64{int64(hour % backedUpObjects), int64(backedUpObjects + hour%backedUpObjects)}
			b.change(byte(2+hour%250), changed...)
			if got := b.changedSince(last); !slices.Equal(got, changed) {
				t.Fatalf("hour %d: objects %v have changed, not %v", hour, changed, got)
			}
			if n := b.drop(hour); n != 2 {
				t.Fatalf("hour %d: %d entries for 2 changed objects", hour, n)
			}
			if n, layers := b.blocks(), len(b.Map().VDIs); n != len(b.now) || layers != 3 {
				t.Fatalf("hour %d: %d blocks of data take %d blocks in %d layers", hour, len(b.now), n, layers)
			}
		}
		snap, _ := b.Map().Lookup("d", fmt.Sprint("t", b.hour))
		usage, err := b.Machine(0).Admin().Usage(b.Ctx, true)
		if want := uint64(len(b.now)) * objstore.BlockSize; err != nil || len(usage) != 1 || usage[snap.Vid] != want {
			t.Errorf("usage %v, %v; want %d bytes for the snapshot", usage, err, want)
		}
		b.holds("d", b.now)
		// With the last snapshot the base goes too.
		b.drop(b.hour)
		if n := len(b.Map().VDIs); n != 1 {
			t.Errorf("%d layers are left", n)
		}
		b.holds("d", b.now)
		b.Whole()
	})
}

// A client still asks what changed since the deleted snapshot. Blocks that were merged down into it
// must not pass for unchanged.
func TestR32BaseHidesNoChange(t *testing.T) {
	withBackups(t, world.Options{}, func(t *testing.T, b *backedUp) {
		base, _ := b.Map().Lookup("d", "t0")
		b.change(2, 7)
		if n := b.drop(0); n != 1 {
			t.Fatalf("%d entries", n)
		}
		if got := b.changedSince(base); !slices.Contains(got, 7) {
			t.Errorf("object 7 has changed, but only %v are reported", got)
		}
	})
}

// One base lives through a trim, a resync, a clone, the trash, a rollback, a transfer and an
// offline export.
func TestR32BaseWithOtherFeatures(t *testing.T) {
	withBackups(t, world.Options{}, func(t *testing.T, b *backedUp) {
		b.rest(&state.Command{Set: &state.Set{Key: "trash-time", Value: "24h"}})
		b.change(0, 1, 2)
		if b.drop(0); b.blocks() != backedUpObjects-2 {
			t.Errorf("%d blocks are left after a trim", b.blocks())
		}
		away := b.Machine(2)
		away.CutPower()
		b.change(3, 2, 3, 200)
		b.drop(1)
		away.Start()
		b.Whole()

		second := maps.Clone(b.now)
		b.rest(&state.Command{CloneVDI: &state.CloneVDI{Name: "d", Snap: "t2", New: "clone"}})
		b.change(4, 3, 4)
		b.rest(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snap: "t2"}})
		b.rest(&state.Command{Undelete: &state.Undelete{Name: "d", Snap: "t2"}})
		b.holds("d:t2", second)
		b.drop(2)
		b.holds("clone", second)
		b.rest(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "clone", Purge: true}})

		third := maps.Clone(b.now)
		b.change(5, 4, 5)
		if err := b.disk.Close(); err != nil {
			t.Fatal(err)
		}
		b.rest(&state.Command{Rollback: &state.Rollback{Name: "d", Snap: "t3", Purge: true}})
		b.drop(4)
		b.rest(&state.Command{AlterCopy: &state.AlterCopy{Name: "d", Copies: 2}})
		b.holds("d", third)
		if len(b.Map().Bases()) != 1 || len(b.Map().VDIs) != 3 {
			t.Errorf("%d layers, %d bases", len(b.Map().VDIs), len(b.Map().Bases()))
		}
		b.Whole()
		b.Kill(world.Power)
		b.exports("t3", third)
	})
}

func (b *backedUp) exports(snap string, want map[int64]byte) {
	view := b.Offline()
	defer view.Close()
	im, err := view.Open(b.Ctx, "d", snap, offline.Options{})
	if err != nil {
		b.T.Fatal(err)
	}
	got := fill(0)
	for i, x := range want {
		if _, err := im.ReadAt(got, i*objstore.ObjectSize); err != nil || !bytes.Equal(got, fill(x)) {
			b.T.Fatalf("offline, object %d holds %d, not %d: %v", i, got[0], x, err)
		}
	}
}
