package archive_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// cramped is a directory that has room for nothing while the VDI big has several backups.
type cramped struct {
	*archive.Dir
	merges bool // but for a merge
}

func (c cramped) full(ctx context.Context) bool {
	points, _ := c.Points(ctx, "big")
	return len(points) > 1
}

func (c cramped) Put(ctx context.Context, key string, src *backup.Source, report archive.Report) (*archive.Point, error) {
	if c.full(ctx) {
		return nil, archive.ErrFull
	}
	return c.Dir.Put(ctx, key, src, report)
}

func (c cramped) WriteNote(ctx context.Context, name string, body []byte) error {
	if c.full(ctx) {
		return archive.ErrFull
	}
	return c.Dir.WriteNote(ctx, name, body)
}

func (c cramped) Thin(ctx context.Context, key string, points []*archive.Point, keep []bool) (int, error) {
	if !c.merges && len(points) > 1 {
		return len(points), archive.ErrUnmerged
	}
	return c.Dir.Thin(ctx, key, points, keep)
}

// TestAllVDIsMakeRoom: the first VDI of a run, or the catalog, gets the space of a later one. If
// even a merge does not fit, the error says so, and nothing is deleted.
func TestAllVDIsMakeRoom(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("a", "1")
		s.create("big", "1")
		s.run("a", "big")
		for _, newCatalog := range []bool{false, true} {
			d := s.open()
			keepAll := s.newRun(d)
			keepAll.Keep = retain.Rule{} // unlike a longer rule, this leaves the catalog as it is
			if _, err := keepAll.Disk(s.w.Ctx, "big"); err != nil {
				s.Error(err)
			}
			time.Sleep(2 * time.Second)
			_, err := s.tryTo(cramped{d, false}, "a", "big")
			if !errors.Is(err, archive.ErrUnmerged) || !errors.Is(err, syscall.ENOSPC) || len(s.folders("big")[0].Points) != 2 {
				s.Errorf("without room for a merge: %v", err)
			}
			if s.write("a", 0, "2"); newCatalog {
				s.create("another", "")
			}
			if _, err := s.tryTo(cramped{d, true}, "a", "big"); err != nil {
				s.Error(err)
			}
			d.Close()
			s.restores("a", "2")
			s.restores("big", "1")
		}
	})
}

// TestFullTargetNamesAReader, whose open files take space even after a merge has deleted them.
func TestFullTargetNamesAReader(t *testing.T) {
	sites(t, state.NewestLevel, func(s, _ *site) {
		s.rule = longRule
		s.create("big", "1")
		s.run("big")
		s.run("big")
		served, err := archive.OpenImage(s.w.Ctx, s.source().(archive.Archive), "big", newest, nil)
		if err != nil {
			s.Fatal(err)
		}
		defer served.Close()
		d := s.open()
		defer d.Close()
		if _, err := s.tryTo(cramped{d, true}, "big"); !errors.Is(err, archive.ErrFull) {
			s.Error(err)
		}
		s.warned("`sheep backup serve` is reading")
	})
}

func TestDriveClassIsRestored(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.do(state.Command{SetClass: &state.SetClass{Disk: a.w.Machine(0).Node().Disks()[0].UUID, Class: "fast"}})
		a.do(state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 1 << 20, Class: "fast"}})
		a.run("vm")
		a.run("vm") // a merge keeps it
		a.restore("vm", newest, "same")
		to := a.target()
		to.Class = state.AnyClass
		if _, err := archive.Restore(a.w.Ctx, a.source(), to, "vm", newest, "chosen"); err != nil {
			a.Fatal(err)
		}
		a.remove("vm")
		a.restoreAll(a.source(), archive.Selection{})
		for name, want := range map[string]string{"same": "fast", "vm": "fast", "chosen": ""} {
			if m := a.m(); m.Destination(m.Working(name)).Class != want {
				a.Errorf("%s has %+v", name, m.Destination(m.Working(name)))
			}
		}
		b.restore("vm", newest, "vm")
		b.warned("vm gets the default drive class instead of fast")
	})
}
