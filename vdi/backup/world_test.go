package backup_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

func silent(uint64, uint64) {}

// save makes a stream of a snapshot.
func save(t *testing.T, w *world.World, name, snap, from string) []byte {
	t.Helper()
	b, err := trySave(w, name, snap, from)
	if err != nil {
		t.Fatalf("back up %s:%s since %q: %v", name, snap, from, err)
	}
	return b
}

func trySave(w *world.World, name, snap, from string) ([]byte, error) {
	s, err := backup.Open(w.Ctx, w.Machine(0).Gateway(), name, snap, from)
	if err != nil {
		return nil, err
	}
	defer s.Close(w.Ctx)
	var b bytes.Buffer
	out, err := backup.NewWriter(&b, s.Head)
	if err == nil {
		err = s.Save(w.Ctx, out, silent)
	}
	return b.Bytes(), err
}

// target restores in a world.
func target(w *world.World) *backup.Target {
	return &backup.Target{
		Client: w.Machine(0).Gateway(),
		Propose: func(_ context.Context, cmd *state.Command) (state.Result, error) {
			r, err := w.Try(time.Minute, cmd)
			if r.Code != state.OK {
				return r, nil
			}
			return r, err
		},
		Report: func(string, uint64, uint64) {},
	}
}

func restore(t *testing.T, w *world.World, name string, stream []byte) {
	t.Helper()
	if _, err := target(w).Restore(w.Ctx, name, bufio.NewReader(bytes.NewReader(stream))); err != nil {
		t.Fatalf("restore %s: %v", name, err)
	}
}

// TestChain: thirty increments restore to the same bytes, under another name, snapshot for
// snapshot. Between them the disk is written, trimmed, and changes its size.
func TestChain(t *testing.T) {
	const increments = 30
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		size := 20<<20 + 512
		w.Create("alpha", uint64(size))
		want := make([]byte, size)
		var past [][]byte
		rnd := rand.New(rand.NewPCG(1, 2))
		for i := range increments + 1 {
			if i%10 == 5 {
				size += 3<<20 + 512
				w.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "alpha", Size: uint64(size)}})
				want = append(want, make([]byte, size-len(want))...)
			}
			d := w.Machine(0).Disk("alpha")
			if i%10 == 8 {
				size -= 4<<20 + 512
				if err := vdi.Shrink(w.Ctx, d.Disk, uint64(size), w.Machine(0).Node().Propose); err != nil {
					t.Fatal(err)
				}
				want = want[:size:size]
				w.Until(time.Minute, "the disk knows its size", func() bool { return d.Size() == int64(size) })
			}
			part := rnd.IntN(len(want) / 2)
			d.Exercise(want[:len(want)/2], 3, uint64(i))
			if _, err := d.WriteAt([]byte{byte(i + 1)}, int64(size-1-part%3)); err != nil {
				t.Fatal(err)
			}
			want[size-1-part%3] = byte(i + 1)
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
			w.Snapshot("alpha", fmt.Sprint("t", i))
			past = append(past, bytes.Clone(want))
			from := ""
			if i > 0 {
				from = fmt.Sprint("t", i-1)
			}
			restore(t, w, "copy", save(t, w, "alpha", fmt.Sprint("t", i), from))
		}
		for i, content := range past {
			d := w.Machine(0).Disk(fmt.Sprint("copy:t", i))
			if d.Size() != int64(len(content)) {
				t.Fatalf("snapshot %d has %d bytes, not %d", i, d.Size(), len(content))
			}
			d.Holds(content, 0, d.Name())
			d.Close()
		}
		w.Machine(0).Disk("copy").Holds(want, 0, "the disk itself")
	})
}

// fill writes n bytes of one value.
func fill(t *testing.T, w *world.World, name string, at int64, n int, value byte) {
	t.Helper()
	d := w.Machine(0).Disk(name)
	if _, err := d.WriteAt(bytes.Repeat([]byte{value}, n), at); err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}

// refused has a stream refused, and sees that the directory is as it was.
func refused(t *testing.T, w *world.World, name string, stream []byte, want error, why string) {
	t.Helper()
	before := directory(w)
	_, err := target(w).Restore(w.Ctx, name, bufio.NewReader(bytes.NewReader(stream)))
	if err == nil || want != nil && !errors.Is(err, want) || !strings.Contains(err.Error(), why) {
		t.Errorf("restore %s: %v, not %v: …%s…", name, err, want, why)
	}
	if now := directory(w); now != before {
		t.Errorf("restore %s was refused: %v, and changed %s to %s", name, err, before, now)
	}
}

// directory is all that has a name.
func directory(w *world.World) string {
	text := ""
	m := w.Machine(0).Node().Map()
	for _, v := range m.VDIs {
		if v.State != state.Deleted {
			text += fmt.Sprintf("%s vid %06x on %06x, %d bytes; ", v.Address(), v.Vid, v.Parent, v.Size)
		}
	}
	return text
}

// TestWhatDoesNotFitIsRefused: and nothing has changed then.
func TestWhatDoesNotFitIsRefused(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		w.Create("alpha", 16<<20)
		fill(t, w, "alpha", 1<<20, 8<<20, 1)
		w.Snapshot("alpha", "one")
		fill(t, w, "alpha", 5<<20, 4096, 2)
		w.Snapshot("alpha", "two")
		one, two := save(t, w, "alpha", "one", ""), save(t, w, "alpha", "two", "one")

		refused(t, w, "copy", two, fs.ErrNotExist, "restore that one first")
		refused(t, w, "copy", one[:len(one)-1], backup.ErrCut, "")
		bad := bytes.Clone(one)
		bad[len(bad)-60] ^= 4 // of the last object: all others are written by then
		refused(t, w, "copy", bad, backup.ErrDamaged, "")
		refused(t, w, "copy", append(bytes.Clone(one), 'x'), backup.ErrDamaged, "unexpected data follows")
		refused(t, w, "alpha", one, backup.ErrThere, "")

		restore(t, w, "copy", one)
		refused(t, w, "copy", one, backup.ErrThere, "")
		refused(t, w, "copy", two[:len(two)-1], backup.ErrCut, "")
		w.Create("other", 16<<20)
		refused(t, w, "other", one, fs.ErrExist, "give it another name")
		refused(t, w, "other", two, fs.ErrNotExist, "since alpha:one, which VDI other does not have")

		d := w.Machine(0).Disk("copy")
		refused(t, w, "copy", two, syscall.EBUSY, "in use by")
		d.Close()
		hold := func(guest client.OpenOptions, says string) *client.Disk {
			held, err := w.Machine(0).Gateway().Open(w.Ctx, "copy", "", guest)
			if err != nil {
				t.Fatal(err)
			}
			refused(t, w, "copy", two, syscall.EBUSY, says+", `sheep vdi lock unlock copy` frees the VDI")
			return held
		}
		hold(client.OpenOptions{Guest: "qemu 7"}, "if qemu 7 no longer has the disk").Close(w.Ctx)
		reader := hold(client.OpenOptions{Guest: "qemu 7", ReadOnly: true, Pins: true}, "if qemu 7 no longer has the disk")
		hold(client.OpenOptions{Guest: "qemu 8"}, "`sheep vdi lock list copy` has the disk any more").Close(w.Ctx)
		reader.Close(w.Ctx)
		fill(t, w, "copy", 0, 512, 3)
		refused(t, w, "copy", two, nil, "`sheep vdi rollback copy -s 1` discards these changes")
		w.Propose(&state.Command{Rollback: &state.Rollback{Name: "copy", Snap: "1"}})
		restore(t, w, "copy", two)

		// After a rollback to before the base the changes since it are not known.
		w.Propose(&state.Command{Rollback: &state.Rollback{Name: "alpha", Snap: "one"}})
		w.Snapshot("alpha", "three")
		if _, err := trySave(w, "alpha", "three", "two"); !errors.Is(err, backup.ErrUnrelated) {
			t.Errorf("changes since a snapshot that was rolled back: %v", err)
		}
		if _, err := trySave(w, "alpha", "one", "two"); err == nil || !strings.Contains(err.Error(), "does not descend") {
			t.Errorf("the wrong way round: %v", err)
		}
	})
}

// TestBackupReadsWhatChanged: of a large disk with little in it, and of one that is full where it
// has anything.
func TestBackupReadsWhatChanged(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		w.Create("alpha", 1<<40)
		fill(t, w, "alpha", 1<<39, 32<<20, 1)
		w.Snapshot("alpha", "one")
		rnd := rand.NewChaCha8([32]byte{})
		news := make([]byte, 1<<20)
		rnd.Read(news) // zstd can't make less of it
		d := w.Machine(0).Disk("alpha")
		if _, err := d.WriteAt(news, 1<<39+5<<20); err != nil {
			t.Fatal(err)
		}
		d.Close()
		w.Snapshot("alpha", "two")
		stats := &w.Machine(0).Gateway().Stats
		before := stats.ReadBytes.Load()
		stream := save(t, w, "alpha", "two", "one")
		if read := stats.ReadBytes.Load() - before; read != int64(len(news)) {
			t.Errorf("%d bytes changed, %d were read", len(news), read)
		}
		if len(stream) > len(news)+4096 {
			t.Errorf("%d bytes changed, the backup has %d", len(news), len(stream))
		}
	})
}

// TestBrokenRestoreLeavesNothing: a restore whose process ends in the middle is begun anew.
func TestBrokenRestoreLeavesNothing(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		w.Create("alpha", 16<<20)
		fill(t, w, "alpha", 0, 16<<20, 1)
		w.Snapshot("alpha", "one")
		one := save(t, w, "alpha", "one", "")

		program := w.Program("program")
		in, feed := io.Pipe()
		ended := make(chan error)
		go func() {
			to := target(w)
			to.Client = program.Client
			_, err := to.Restore(w.Ctx, "copy", bufio.NewReader(in))
			ended <- err
		}()
		feed.Write(one[:len(one)/2])
		time.Sleep(time.Second)
		if w.Machine(0).Node().Map().Working("restoring/copy") == nil {
			t.Fatal("nothing is being restored")
		}
		refused(t, w, "copy", one, syscall.EBUSY, "in use by program")
		program.Kill()
		feed.Close()
		if err := <-ended; err == nil {
			t.Fatal("half a backup was restored")
		}
		w.Pass(time.Minute)
		restore(t, w, "copy", one)
		w.Machine(0).Disk("copy:one").Holds(bytes.Repeat([]byte{1}, 16<<20), 0, "the second try")
	})
}

// TestSnapshotsDeletedMeanwhile: a backup goes on though both its snapshots are deleted, and others
// between them are merged.
func TestSnapshotsDeletedMeanwhile(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		w.Create("alpha", 16<<20)
		want := make([]byte, 16<<20)
		for i, tag := range []string{"zero", "one", "between", "two", "after"} {
			d := w.Machine(0).Disk("alpha")
			d.Exercise(want[:8<<20], 10, uint64(i))
			d.Close()
			w.Snapshot("alpha", tag)
			if tag == "one" {
				restore(t, w, "copy", save(t, w, "alpha", "one", ""))
			}
			if tag == "two" {
				defer func(want []byte) { w.Machine(0).Disk("copy:two").Holds(want, 0, "copy:two") }(bytes.Clone(want))
			}
		}
		s, err := backup.Open(w.Ctx, w.Machine(0).Gateway(), "alpha", "two", "one")
		if err != nil {
			t.Fatal(err)
		}
		for _, tag := range []string{"zero", "one", "between", "two"} {
			w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha", Snap: tag}})
		}
		w.Pass(time.Minute) // collectors merge what they may
		var b bytes.Buffer
		out, err := backup.NewWriter(&b, s.Head)
		if err == nil {
			err = s.Save(w.Ctx, out, silent)
		}
		if err != nil {
			t.Fatal(err)
		}
		s.Close(w.Ctx)
		restore(t, w, "copy", b.Bytes())
	})
}

// TestNodesDieMeanwhile: a restore goes on when a node dies, and when all lose power.
func TestNodesDieMeanwhile(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		w.Create("alpha", 32<<20)
		want := make([]byte, 32<<20)
		d := w.Machine(0).Disk("alpha")
		d.Exercise(want, 20, 1)
		d.Close()
		w.Snapshot("alpha", "one")
		one := save(t, w, "alpha", "one", "")

		program := w.Program("program")
		in, feed := io.Pipe()
		ended := make(chan error)
		go func() {
			to := target(w)
			to.Client = program.Client
			_, err := to.Restore(w.Ctx, "copy", bufio.NewReader(in))
			ended <- err
		}()
		third := len(one) / 3
		feed.Write(one[:third])
		time.Sleep(time.Second)
		w.Machine(1).Kill()
		feed.Write(one[third : 2*third])
		time.Sleep(time.Second)
		w.Blackout()
		feed.Write(one[2*third:])
		feed.Close()
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		program.Disk("copy:one").Holds(want, 0, "what was restored")
	})
}
