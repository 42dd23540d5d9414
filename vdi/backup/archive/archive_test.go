package archive_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// bench is a world with an archive, and what it ought to hold.
type bench struct {
	*testing.T
	w    *world.World
	dir  string
	disk []byte            // alpha
	past map[string][]byte // alpha at each backup, by its origin
}

func run(t *testing.T, f func(b *bench)) {
	dir := t.TempDir()
	world.Run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		b := &bench{T: t, w: w, dir: dir, disk: make([]byte, 12<<20+512), past: map[string][]byte{}}
		w.Create("alpha", uint64(len(b.disk)))
		f(b)
	})
}

func (b *bench) propose(_ context.Context, cmd *state.Command) (state.Result, error) {
	r, err := b.w.Try(time.Minute, cmd)
	if r.Code != state.OK {
		return r, nil
	}
	return r, err
}

// change writes here and there.
func (b *bench) change(seed uint64) {
	d := b.w.Machine(0).Disk("alpha")
	defer d.Close()
	d.Exercise(b.disk[:8<<20], 5, seed)
}

// touch writes to every object.
func (b *bench) touch(value byte) {
	d := b.w.Machine(0).Disk("alpha")
	defer d.Close()
	for at := 0; at < len(b.disk); at += 4 << 20 {
		b.disk[at] = value
		if _, err := d.WriteAt([]byte{value}, int64(at)); err != nil {
			b.Fatal(err)
		}
	}
}

// open opens the archive for writing.
func (b *bench) open() *archive.Dir {
	b.Helper()
	d, err := archive.Write(context.Background(), b.dir, func(string) {})
	if err != nil {
		b.Fatal(err)
	}
	return d
}

// try makes a backup of alpha, and keeps all.
func (b *bench) try(ctx context.Context, to archive.Target, report archive.Report) (*archive.Done, error) {
	r := archive.Run{Client: b.w.Machine(0).Gateway(), Propose: b.propose, To: to, Report: report}
	return r.Disk(ctx, "alpha")
}

func silent(string, uint64, uint64) {}

func (b *bench) backup() *archive.Done {
	b.Helper()
	d := b.open()
	defer d.Close()
	done, err := b.try(b.w.Ctx, d, silent)
	if err != nil {
		b.Fatal(err)
	}
	points := b.points()
	b.past[points[len(points)-1].Head.Origin] = bytes.Clone(b.disk)
	b.w.Pass(2 * time.Second) // files are named by the second
	return done
}

func (b *bench) points() []*archive.Point {
	b.Helper()
	d, err := archive.Read(b.dir)
	if err != nil {
		b.Fatal(err)
	}
	points, err := d.Points(b.w.Ctx, "alpha")
	broken, _ := d.Broken("alpha")
	if err != nil || len(broken) > 0 {
		b.Fatal(err, broken)
	}
	return points
}

// holds restores every backup, and compares.
func (b *bench) holds(when string) {
	b.Helper()
	d, err := archive.Read(b.dir)
	if err != nil {
		b.Fatal(err)
	}
	to := &backup.Target{Client: b.w.Machine(0).Gateway(), Propose: b.propose, Report: silent}
	for _, p := range b.points() {
		h, err := archive.Restore(b.w.Ctx, d, to, "alpha", p.Head.Taken, "copy")
		if err != nil || h.Origin != p.Head.Origin {
			b.Fatalf("%s: restore %s: %v", when, p.File, err)
		}
		open := b.w.Machine(0).Disk("copy")
		open.Holds(b.past[p.Head.Origin], 0, when+": "+p.File)
		open.Close()
		b.w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "copy", Snapshots: b.w.Machine(0).Node().Map().Index}})
	}
}

// TestThinning: whatever backups go, the others restore to the same bytes. So they do when the run
// is killed after it merged files and before it deleted what they took in.
func TestThinning(t *testing.T) {
	run(t, func(b *bench) {
		rnd := rand.New(rand.NewPCG(1, 1))
		for i := range 7 {
			b.change(uint64(i))
			if done := b.backup(); done.Full != (i == 0) || done.Points != i+1 {
				b.Errorf("backup %d: %+v", i, done)
			}
		}
		for len(b.points()) > 2 {
			points := b.points()
			keep := make([]bool, len(points))
			keep[len(keep)-1] = true
			left := 1
			for i := range keep[:len(keep)-1] {
				if keep[i] = rnd.IntN(3) > 0; keep[i] {
					left++
				}
			}
			had := map[string][]byte{}
			for _, p := range points {
				had[p.File], _ = os.ReadFile(p.File)
			}
			d := b.open()
			n, err := d.Thin(b.w.Ctx, "alpha", points, keep)
			d.Close()
			if err != nil || n != left || len(b.points()) != left {
				b.Fatalf("%d of %d are left, not %d: %v", n, len(points), left, err)
			}
			b.holds("thinned out")
			for i, p := range points {
				if !keep[i] {
					os.WriteFile(p.File, had[p.File], 0o600)
				}
			}
			b.holds("killed before the files were deleted")
			d = b.open()
			if n, err := d.Thin(b.w.Ctx, "alpha", b.points(), keep); err != nil || n != left {
				b.Fatalf("%d are left, not %d: %v", n, left, err)
			}
			d.Close()
		}
	})
}

// TestBrokenOffRunsGoOn: a run ends anywhere, and the next one finishes its work.
func TestBrokenOffRunsGoOn(t *testing.T) {
	run(t, func(b *bench) {
		b.w.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "alpha", Size: 80 << 20}})
		b.disk = append(b.disk, make([]byte, 80<<20-len(b.disk))...)
		b.touch(0)
		b.backup()
		d := b.open()
		defer d.Close()
		for end, more := 1, true; more; end++ {
			b.touch(byte(end))
			ctx, cancel := context.WithCancel(b.w.Ctx)
			at, scrubbed := 0, false
			step := func() {
				if at++; at == end {
					cancel()
				}
			}
			report := func(what string, _, _ uint64) {
				// The scrub counts as one step, because it reads one more file after each try.
				if !scrubbed || !strings.HasPrefix(what, "verifying") {
					step()
				}
				scrubbed = scrubbed || strings.HasPrefix(what, "verifying")
			}
			r := archive.Run{Client: b.w.Machine(0).Gateway(), To: d, Report: report,
				Propose: func(ctx context.Context, cmd *state.Command) (state.Result, error) {
					step()
					return b.propose(ctx, cmd)
				}}
			_, err := r.Disk(ctx, "alpha")
			cancel()
			more = at >= end
			b.Logf("ended at step %d: %v", end, err)
			parts, _ := filepath.Glob(b.dir + "/alpha/*.part")
			for _, part := range parts { // as if the machine had lost power, too
				if info, err := os.Stat(part); err == nil {
					os.Truncate(part, info.Size()*2/3)
				}
			}
			b.w.Pass(2 * time.Second)
			b.points() // none is broken
		}
		if _, err := b.try(b.w.Ctx, d, silent); err != nil {
			b.Fatal(err)
		}
		to := &backup.Target{Client: b.w.Machine(0).Gateway(), Propose: b.propose, Report: silent}
		if _, err := archive.Restore(b.w.Ctx, d, to, "alpha", time.Now(), "copy"); err != nil {
			b.Fatal(err)
		}
		b.w.Machine(0).Disk("copy").Holds(b.disk, 0, "after all of them")
		if snaps := b.w.Machine(0).Node().Map().Snapshots("alpha"); len(snaps) != 1 {
			b.Errorf("%d snapshots are left in the cluster", len(snaps))
		}
		if parts, _ := filepath.Glob(b.dir + "/alpha/*.part"); len(parts) > 0 {
			b.Errorf("left: %v", parts)
		}
	})
}

// TestTwoRuns: the second one is refused while the first writes.
func TestTwoRuns(t *testing.T) {
	run(t, func(b *bench) {
		d := b.open()
		if _, err := archive.Write(context.Background(), b.dir, func(string) {}); !errors.Is(err, archive.ErrBusy) {
			b.Error(err)
		}
		d.Close()
		b.open().Close()
	})
}

// TestWhatTheNextBackupBuildsOn: the newest point beneath it, or beside it after a rollback.
func TestWhatTheNextBackupBuildsOn(t *testing.T) {
	run(t, func(b *bench) {
		b.change(1)
		b.backup()
		b.w.Snapshot("alpha", "mine")
		was := bytes.Clone(b.disk)
		b.change(2)
		b.backup()
		b.w.Propose(&state.Command{Rollback: &state.Rollback{Name: "alpha", Snap: "mine"}})
		b.disk = was
		b.change(3)
		if done := b.backup(); done.Full {
			b.Error("the disk was rolled back to before the last snapshot, and everything was backed up")
		}
		m := b.w.Machine(0).Node().Map()
		if snaps := m.Snapshots("alpha"); len(snaps) != 2 || snaps[0].Tag != "mine" {
			b.Errorf("of a user's snapshot and the last backup's, %d are there", len(snaps))
		}
		b.holds("after a rollback")

		// A restored disk goes on where its backup was.
		to := &backup.Target{Client: b.w.Machine(0).Gateway(), Propose: b.propose, Report: silent}
		b.w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha", Snapshots: m.Index}})
		d, _ := archive.Read(b.dir)
		if _, err := archive.Restore(b.w.Ctx, d, to, "alpha", time.Now(), "alpha"); err != nil {
			b.Fatal(err)
		}
		b.change(4)
		if done := b.backup(); done.Full {
			b.Error("after a restore everything was backed up")
		}
		b.holds("after a restore")
	})
}

// TestDamagedFile: nothing is merged with it or deleted because of it, and the message names it.
func TestDamagedFile(t *testing.T) {
	run(t, func(b *bench) {
		for i := range 3 {
			b.change(uint64(i))
			b.backup()
		}
		points := b.points()
		file := points[1].File
		good, err := os.ReadFile(file)
		if err != nil {
			b.Fatal(err)
		}
		bad := slices.Clone(good)
		bad[len(bad)/2] ^= 1
		os.WriteFile(file, bad, 0o600)
		d := b.open()
		defer d.Close()
		if broken, err := d.Check(b.w.Ctx, "alpha", archive.Part{}, func(*archive.Point) {}); err != nil || len(broken) != 1 || !strings.Contains(fmt.Sprint(broken), file) {
			b.Errorf("check: %v, %v", broken, err)
		}
		if n, err := d.Thin(b.w.Ctx, "alpha", points, []bool{true, false, true}); !errors.Is(err, backup.ErrDamaged) || n != 3 {
			b.Errorf("%d are left: %v", n, err)
		}
		os.WriteFile(file, good, 0o600)
		b.holds("nothing was merged")
		os.Remove(file)
		if broken, _ := d.Broken("alpha"); len(broken) != 1 || !strings.Contains(fmt.Sprint(broken), "builds on is gone") {
			b.Errorf("a file is gone: %v", broken)
		}
		b.change(5)
		if done, err := b.try(b.w.Ctx, d, silent); err != nil || !done.Full {
			b.Errorf("what the next backup would continue is gone: %+v, %v", done, err)
		}
	})
}

// TestRule: a run thins out by its rule, and a disk's name may be any.
func TestRule(t *testing.T) {
	run(t, func(b *bench) {
		rule, err := retain.Parse("1 hourly")
		if err != nil {
			b.Fatal(err)
		}
		d := b.open()
		defer d.Close()
		for _, name := range []string{"..", "100%25", ".x*[1]"} {
			b.w.Create(name, 1<<20)
			r := archive.Run{Client: b.w.Machine(0).Gateway(), Propose: b.propose, To: d, Keep: rule, Report: silent}
			for range 3 {
				if done, err := r.Disk(b.w.Ctx, name); err != nil || done.Points != 1 {
					b.Errorf("%s: %+v, %v", name, done, err)
				}
			}
		}
		if list, err := d.Disks(); err != nil || !slices.Equal(list, []string{"..", ".x*[1]", "100%25"}) {
			b.Errorf("%q, %v", list, err)
		}
	})
}
