package client_test

import (
	"bytes"
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func reader(t testing.TB, w *world.World, c *client.Client, snap string) *client.Disk {
	t.Helper()
	d, err := c.Open(w.Ctx, "alpha", snap, client.OpenOptions{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// monday takes a snapshot of a block that is overwritten afterwards, so that only the snapshot has
// it.
func monday(t testing.TB, w *world.World) (vid uint32) {
	t.Helper()
	c := w.Program("guest").Client
	d := open(t, c, "alpha")
	write(t, d, 0, 1)
	vid = w.Snapshot("alpha", "monday")
	write(t, d, 0, 2)
	closeAll(t, c, d)
	return vid
}

func remove(w *world.World, snap string) {
	w.T.Helper()
	w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha", Snap: snap, Force: true}})
}

func collected(w *world.World, vid uint32) func() bool {
	return func() bool { return w.Map().VDI(vid) == nil }
}

// A retention rule deletes a snapshot while two backups read it, and takes the next one of that
// name. Both backups come to their end; then the space is given back.
func TestReadersKeepADeletedSnapshot(t *testing.T) {
	tier.Slow(t)
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		vid := monday(t, w)
		a, b := w.Program("backup").Client, w.Machine(1).Gateway()
		r1, r2 := reader(t, w, a, "monday"), reader(t, w, b, "monday")
		if got := len(w.Map().ReadersOf(vid)); got != 2 {
			t.Errorf("%d readers", got)
		}
		remove(w, "monday")
		if _, err := a.Open(w.Ctx, "alpha", "monday", client.OpenOptions{}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a deleted snapshot is opened: %v", err)
		}
		w.Snapshot("alpha", "monday")
		for _, d := range []*client.Disk{r1, r2} {
			w.Pass(time.Minute)
			holds(t, d, 0, 1)
			d.Close(w.Ctx)
		}
		w.Until(10*time.Second, "the snapshot is collected", collected(w, vid))
	})
}

// A reader that is gone without a word holds nothing for long.
func TestDeadReadersKeepNothing(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		vid := monday(t, w)
		p := w.Program("backup")
		reader(t, w, p.Client, "monday")
		remove(w, "monday")
		p.Kill()
		w.Until(30*time.Second, "what a killed program read is collected", collected(w, vid))

		vid = monday(t, w)
		reader(t, w, w.Machine(2).Gateway(), "monday")
		remove(w, "monday")
		w.Machine(2).Kill()
		w.Until(30*time.Second, "what a killed node read is collected", collected(w, vid))
	})
}

// Whoever reads a disk that others write follows it over snapshots, and is told of its end: what it
// reads would be another disk's.
func TestRollbackEndsReaders(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		monday(t, w)
		c := w.Program("viewer").Client
		r := reader(t, w, c, "")
		w.Snapshot("alpha", "tuesday")
		holds(t, r, 0, 2)
		w.Propose(&state.Command{Rollback: &state.Rollback{Name: "alpha", Snap: "monday"}})
		w.Pass(time.Second)
		lost(t, "a read after the rollback", do(r, reading(0)))
		if n := len(w.Map().Sessions); n != 0 {
			t.Errorf("%d sessions are left", n)
		}
		r.Close(w.Ctx)
		r = reader(t, w, c, "")
		holds(t, r, 0, 1)
		closeAll(t, c, r)
	})
}

// A backup that has lost its session with its node's lease counts again.
func TestReadersCountAnew(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		vid := monday(t, w)
		c := w.Program("backup").Client
		r := reader(t, w, c, "monday")
		counts := func() bool { return len(w.Map().ReadersOf(vid)) == 1 }
		w.Until(5*time.Second, "it counts", counts)
		lapse(w)
		w.Until(5*time.Second, "it counts again", counts)
		remove(w, "monday")
		w.Pass(time.Minute)
		holds(t, r, 0, 1)
		closeAll(t, c, r)
		w.Until(10*time.Second, "the snapshot is collected", collected(w, vid))
	})
}

// A reader has not heard of a snapshot yet. It must still see what was written after that.
func TestReaderWithAnOldMapSeesLaterWrites(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		d := open(t, w.Program("guest").Client, "alpha")
		c, maps := follower(w, "viewer")
		r := reader(t, w, c, "")
		for block, tag := range []string{"kept", "deleted"} {
			maps.stop()
			if w.Snapshot("alpha", tag); tag == "deleted" {
				remove(w, tag)
			}
			write(t, d, block, 7)
			read, absent := reading(block), make(chan bool, 1)
			done := start(r, read)
			var b wire.Batch
			r.Submit(&client.Op{Kind: wire.KindExtents, Off: read.Off, Len: read.Len, Done: func(op *client.Op, _ *wire.Batch) {
				absent <- op.Err != nil || op.Extents[0].State == uint8(objstore.Absent)
			}}, &b)
			b.End()
			w.Pass(time.Second)
			maps.goOn()
			if err := <-done; err != nil || !bytes.Equal(read.Data, writing(block, 7).Data) {
				t.Errorf("after the %s snapshot, the read misses the write: %v", tag, err)
			}
			if <-absent {
				t.Errorf("after the %s snapshot, the extents miss the write", tag)
			}
		}
	})
}
