package archive_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// site is a cluster whose VDIs each hold one word.
type site struct {
	*bench
	rule     string // for runs
	node     int    // the machine that it uses
	warnings []string
}

func newSite(t *testing.T, w *world.World, dir string) *site {
	return &site{bench: &bench{T: t, w: w, dir: dir}, rule: "1 daily"}
}

// sites runs f on two clusters of a level, which share a directory.
func sites(t *testing.T, level int, f func(a, b *site)) {
	dir := t.TempDir()
	o := world.Options{Nodes: 1, Groups: 2, Level: level, Trash: true}
	world.Run(t, o, func(t *testing.T, w *world.World) {
		other := world.New(t, o)
		defer other.End()
		other.Found()
		f(newSite(t, w, dir), newSite(t, other, dir))
	})
}

func (s *site) m() *state.Map { return staging.Newest(s.w.Ctx, s.w.Machine(s.node).Gateway()) }

func (s *site) do(cmd state.Command) { s.Helper(); s.w.Propose(&cmd) }

func (s *site) create(name, word string) {
	s.w.Create(name, 8<<20)
	s.write(name, 0, word)
}

func (s *site) remove(name string) {
	s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: s.m().Index}})
}

func (s *site) rename(name, to string) {
	s.do(state.Command{RenameVDI: &state.RenameVDI{Name: name, New: to}})
}

// dropSnapshots deletes the snapshots that runs took or sent.
func (s *site) dropSnapshots(name string) {
	for _, v := range s.m().Snapshots(name) {
		if strings.HasPrefix(v.Tag, "backup-") {
			s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: v.Tag}})
		}
	}
}

func (s *site) write(name string, at int64, word string) {
	s.Helper()
	d := s.w.Machine(s.node).Disk(name)
	defer d.Close()
	if _, err := d.WriteAt(fmt.Appendf(nil, "%-16s", word), at); err != nil {
		s.Fatal(err)
	}
}

func (s *site) read(name string, at int64) string {
	s.Helper()
	d := s.w.Machine(s.node).Disk(name)
	defer d.Close()
	b := make([]byte, 16)
	if _, err := d.ReadAt(b, at); err != nil {
		s.Fatal(err)
	}
	return strings.TrimRight(string(b), " \x00")
}

func (s *site) reads(name, want string) {
	s.Helper()
	if got := s.read(name, 0); got != want {
		s.Errorf("%s holds %q, not %q", name, got, want)
	}
}

func (s *site) warn(text string) { s.warnings = append(s.warnings, text) }

func (s *site) warned(part string) {
	s.Helper()
	if !slices.ContainsFunc(s.warnings, func(w string) bool { return strings.Contains(w, part) }) {
		s.Errorf("no warning has %q: %q", part, s.warnings)
	}
}

func (s *site) target() *backup.Target {
	return &backup.Target{Client: s.w.Machine(s.node).Gateway(), Propose: s.propose, Report: silent, Warn: s.warn}
}

// asTarget is the site as the other cluster of from's runs.
func (s *site) asTarget(from *site) *archive.Cluster {
	c, err := archive.NewCluster(*s.target(), from.m())
	if err != nil {
		s.Fatal(err)
	}
	c.Access.Address = "far:7000"
	return c
}

func (s *site) newRun(to archive.Target) *archive.Run {
	rule, err := retain.Parse(s.rule)
	if err != nil {
		s.Fatal(err)
	}
	return &archive.Run{Client: s.w.Machine(s.node).Gateway(), Propose: s.propose, To: to, Keep: rule, Report: silent, Warn: s.warn}
}

// tryTo makes one run, and returns what it did for the first VDI and the first error.
func (s *site) tryTo(to archive.Target, names ...string) (first *archive.Done, failed error) {
	s.Helper()
	err := s.newRun(to).Disks(s.w.Ctx, names, func(name string, save func() (*archive.Done, error)) {
		done, err := save()
		if name == names[0] {
			first = done
		}
		if failed == nil {
			failed = err
		}
	})
	if err != nil {
		s.Fatal(err)
	}
	time.Sleep(1100 * time.Millisecond)
	return first, failed
}

func (s *site) runTo(to archive.Target, names ...string) *archive.Done {
	s.Helper()
	done, err := s.tryTo(to, names...)
	if err != nil {
		s.Fatal(err)
	}
	return done
}

func (s *site) run(names ...string) *archive.Done {
	s.Helper()
	d := s.open()
	defer d.Close()
	return s.runTo(d, names...)
}

var newest = time.Unix(1<<40, 0)

func (s *site) tryRestore(disk string, at time.Time, name string) error {
	d, err := archive.Read(s.dir)
	if err == nil {
		_, err = archive.Restore(s.w.Ctx, d, s.target(), disk, at, name)
	}
	return err
}

func (s *site) restore(disk string, at time.Time, name string) {
	s.Helper()
	if err := s.tryRestore(disk, at, name); err != nil {
		s.Fatal(err)
	}
}

// restores checks what the newest backup of a VDI or a folder holds.
func (s *site) restores(disk, want string) {
	s.Helper()
	s.restore(disk, newest, "restored")
	s.reads("restored", want)
	s.remove("restored")
}

func (s *site) folders(name string) []*archive.Folder {
	s.Helper()
	d, err := archive.Read(s.dir)
	if err != nil {
		s.Fatal(err)
	}
	list, err := d.Find(name)
	if err != nil {
		s.Fatal(err)
	}
	return list
}

// failing is a directory that refuses backups while refuse says so.
type failing struct {
	*archive.Dir
	refuse func(h *backup.Head) error
}

func (f failing) Put(ctx context.Context, disk string, src *backup.Source, report archive.Report) (*archive.Point, error) {
	if err := f.refuse(src.Head); err != nil {
		return nil, err
	}
	return f.Dir.Put(ctx, disk, src, report)
}
