package fill_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// site is a cluster and a directory of its backups.
type site struct {
	*world.World
	t   *testing.T
	p   *world.Program
	dir string
}

func withSite(t *testing.T, f func(s *site)) {
	dir := t.TempDir()
	run(t, small, func(t *testing.T, w *world.World) { f(&site{w, t, w.Program("operator"), dir}) })
}

func (s *site) write(name string, b world.Blocks) {
	d := s.Open(s.p.Client, name)
	for off, data := range b {
		must(d.WriteAt(data, off))
	}
	if err := d.Close(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) holds(name string, b world.Blocks, when string) {
	d := s.Open(s.p.Client, name)
	defer d.Close()
	holds(d, b, name+" "+when)
}

// backUp makes a run that keeps only the newest backup, and returns how many each VDI has.
func (s *site) backUp(names ...string) (points int) {
	time.Sleep(2 * time.Second)
	dir := must(archive.Write(context.Background(), s.dir, func(string) {}))
	defer dir.Close()
	run := &archive.Run{Client: s.p.Client, Propose: s.p.Cluster().Propose, To: dir, Report: func(string, uint64, uint64) {}, Warn: func(text string) { s.t.Log(text) },
		Keep: must(retain.Parse("1 hourly"))}
	err := run.Disks(s.Ctx, names, func(_ string, save func() (*archive.Done, error)) { points = must(save()).Points })
	if err != nil {
		s.t.Fatal(err)
	}
	return points
}

func (s *site) purge(names ...string) {
	for _, name := range names {
		s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: s.Map().Index, Purge: true}})
	}
	s.Until(time.Minute, "all is collected", func() bool { return len(s.p.Map().VDIs) == 0 })
}

// command is one `backup restore --now`. Its background begins with finish.
type command struct {
	*archive.Now
	to     *backup.Target
	ctx    context.Context
	cancel func()
	mu     sync.Mutex
	err    error
}

func (s *site) command() *command {
	c := &command{to: &backup.Target{Client: s.p.Client, Propose: s.p.Cluster().Propose, Report: func(string, uint64, uint64) {}}}
	c.ctx, c.cancel = context.WithCancel(s.Ctx)
	c.Now = &archive.Now{From: must(archive.Read(s.dir)), Source: s.dir, Filler: fill.New(c.ctx, s.p.Cluster(), fill.Options{}),
		Ended: func(_ *state.VDI, err error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.err = errors.Join(c.err, err)
		}}
	return c
}

func (c *command) finish() error {
	c.Filler.Wait()
	return c.err
}

func (c *command) interrupt() {
	c.cancel()
	c.finish()
}

func (c *command) restoreAll(t *testing.T) {
	plan := must(archive.NewPlan(c.ctx, c.From, archive.Selection{At: archive.Latest, Into: c.to.Client.Map()}))
	must(plan.Restore(c.ctx, c.to, archive.RestoreOptions{Now: c.Now, Finished: func(it *archive.Item, _ bool, err error) {
		if err != nil {
			t.Errorf("%s: %v", it.Name, err)
		}
	}}))
}

// TestF5TheSourceStays: runs back the new writes up, and keep the backup that the fill needs.
func TestF5TheSourceStays(t *testing.T) {
	withSite(t, func(s *site) {
		want := image(6)
		s.Create("vm", 8*object)
		s.write("vm", want)
		s.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: map[string]string{"iops": "5000"}}})
		s.backUp("vm")
		s.purge("vm")

		c := s.command()
		must(c.Restore(c.ctx, c.to, "vm", archive.Latest, "vm"))
		c.interrupt()
		if v := s.p.Map().Working("vm"); v.Settings["iops"] != "5000" || backup.Unfinished(v) {
			s.t.Errorf("the VDI is %+v", v)
		}
		want[object], want[7*object] = blockOf(101), blockOf(102)
		s.write("vm", world.Blocks{object: want[object], 7 * object: want[7*object]})
		if n := s.backUp("vm"); n != 2 { // it does not wait, although no filler runs
			s.t.Fatalf("%d backups", n)
		}

		c = s.command()
		if _, err := c.Restore(c.ctx, c.to, "other", archive.Latest, "vm"); !errors.Is(err, fs.ErrExist) {
			s.t.Errorf("another backup: %v", err)
		}
		must(c.Restore(c.ctx, c.to, "vm", archive.Latest, "vm"))
		if err := c.finish(); err != nil {
			s.t.Fatal(err)
		}
		s.holds("vm", want, "when it is complete")
		if n := s.backUp("vm"); n != 1 {
			s.t.Errorf("%d backups when the fill has ended", n)
		}
		must(archive.Restore(s.Ctx, must(archive.Read(s.dir)), c.to, "vm", archive.Latest, "copy"))
		s.holds("copy", want, "from the later backups")
	})
}

// TestRepeatedRestoreEndsAHold: the first command dies just after it has completed a VDI.
func TestRepeatedRestoreEndsAHold(t *testing.T) {
	withSite(t, func(s *site) {
		s.Create("vm", 2*object)
		s.write("vm", image(2))
		s.backUp("vm")
		s.purge("vm")
		for _, dies := range []bool{true, false} {
			c := s.command()
			defer c.cancel()
			ctx, die := context.WithCancel(c.ctx) // the Filler does not see this one
			defer die()
			c.ctx = ctx
			if c.restoreAll(s.t); dies {
				die()
			}
			if err, held := c.finish(), archive.HasHolds(s.Ctx, c.From); err != nil || held != dies {
				s.t.Fatalf("the command dies: %v; the backup is held: %v; error: %v", dies, held, err)
			}
		}
	})
}

// TestF6ClonesShareTheirParent: the parent is deleted while a clone is being filled.
func TestF6ClonesShareTheirParent(t *testing.T) {
	withSite(t, func(s *site) {
		want := map[string]world.Blocks{}
		s.Create("gold", 6*object)
		s.write("gold", image(6))
		s.Snapshot("gold", "v1")
		for i, name := range []string{"a", "b"} {
			s.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "gold", Snap: "v1", New: name}})
			own := world.Blocks{object: blockOf(0), 2*object + block: blockOf(byte(50 + i)), 3 * object: blockOf(byte(60 + i))}
			s.write(name, own)
			want[name] = image(6)
			for off, data := range own {
				want[name][off] = data
			}
		}
		s.backUp("a", "b", "gold")
		s.purge("a", "b", "gold")

		c := s.command()
		c.restoreAll(s.t)
		m := s.p.Map()
		if a, b := m.FillsOf("a"), m.FillsOf("b"); len(a) != 2 || len(b) != 2 || a[1] != b[1] {
			s.t.Fatalf("a has %d fills, b has %d", len(a), len(b))
		}
		if _, err := s.Try(time.Second, &state.Command{AlterCopy: &state.AlterCopy{Name: "a", Copies: 2}}); !errors.Is(err, syscall.EBUSY) {
			s.t.Errorf("alter-copy: %v", err)
		}
		s.holds("a", want["a"], "before the background begins")
		s.holds("gold", image(6), "before the background begins")
		time.Sleep(time.Second)
		c.interrupt()
		for _, name := range []string{"a", "gold"} {
			s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: s.Map().Index, Purge: true}})
		}
		time.Sleep(20 * time.Second)
		if fills := s.Map().Fills(); len(fills) != 1 || !s.Map().VDI(fills[0].Parent).Dead() {
			s.t.Fatalf("%d fills are left, instead of one on a deleted parent", len(fills))
		}

		c = s.command()
		must(c.Restore(c.ctx, c.to, "b", archive.Latest, "b"))
		if err := c.finish(); err != nil {
			s.t.Fatal(err)
		}
		s.holds("b", want["b"], "when it is complete")
		s.Until(time.Minute, "the parent is merged", func() bool { return s.Map().Freeing() == 0 })
		s.holds("b", want["b"], "after the merge")
		s.backUp("b") // it ends the holds that the interrupted command has left
		if notes := must(c.From.NoteNames(s.Ctx)); strings.Contains(strings.Join(notes, " "), "hold-") {
			s.t.Errorf("the archive has the notes %v", notes)
		}
	})
}

func TestDamagedBackup(t *testing.T) {
	withSite(t, func(s *site) {
		want := image(8)
		s.Create("vm", 8*object)
		s.write("vm", want)
		s.backUp("vm")
		s.purge("vm")
		_, point, _ := archive.Choose(must(archive.Read(s.dir)), "vm", archive.Latest, "")
		good := must(os.ReadFile(point.File))
		bad := append([]byte{}, good...)
		bad[len(bad)-60] ^= 1 // in the last object's record
		os.WriteFile(point.File, bad, 0o600)

		c := s.command()
		must(c.Restore(c.ctx, c.to, "vm", archive.Latest, "vm"))
		d := s.Open(s.p.Client, "vm")
		if err := reads(d, 7*object, want[7*object])(); !errors.Is(err, syscall.EIO) {
			s.t.Errorf("the damaged object: %v", err)
		}
		if err := c.finish(); !errors.Is(err, backup.ErrDamaged) {
			s.t.Fatal(err)
		}
		holds(d, image(7), "beside the damage")

		os.WriteFile(point.File, good, 0o600)
		c = s.command()
		must(c.Restore(c.ctx, c.to, "vm", archive.Latest, "vm"))
		if err := c.finish(); err != nil {
			s.t.Fatal(err)
		}
		holds(d, want, "after the backup was repaired")
	})
}
