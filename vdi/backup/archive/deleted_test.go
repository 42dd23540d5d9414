package archive_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// meddled is a directory that calls before when a run prepares a VDI, which precedes the snapshots.
type meddled struct {
	*archive.Dir
	before func(disk string)
}

func (d meddled) Points(ctx context.Context, disk string) ([]*archive.Point, error) {
	d.before(disk)
	return d.Dir.Points(ctx, disk)
}

func TestVDIThatGoesDuringARun(t *testing.T) {
	const saved, skipped, failed = "saved", "skipped", "failed"
	removeAll := func(s *site, name string, purge bool) {
		s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: s.m().Index, Purge: purge}})
	}
	rollBack := func(s *site, name string) { s.do(state.Command{Rollback: &state.Rollback{Name: name, Snap: "own"}}) }
	world.Run(t, world.Options{Nodes: 1, Groups: 2, Trash: true}, func(t *testing.T, w *world.World) {
		s := newSite(t, w, t.TempDir())
		s.create("first", "a")
		for i, c := range []struct {
			event       func(name string)
			early, late string // if it comes before the run's snapshots, and after them
		}{
			{func(name string) { removeAll(s, name, false) }, skipped, skipped},
			{func(name string) { removeAll(s, name, true) }, skipped, skipped},
			{func(name string) { s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name}}) }, skipped, saved},
			{func(name string) { removeAll(s, name, false); s.create(name, "new") }, skipped, skipped},
			{func(name string) { s.rename(name, name+"-new") }, saved, saved},
			{func(name string) { rollBack(s, name) }, saved, saved},
			{func(name string) { rollBack(s, name); s.rename(name, name+"-new") }, saved, saved},
			{func(name string) { s.rename(name, name+"-new"); s.create(name, "new") }, saved, saved},
			{func(name string) { s.dropSnapshots(name) }, saved, failed},
		} {
			for _, early := range []bool{true, false} {
				name, want, got, due := fmt.Sprint("vm", i, early), c.late, "", true
				if s.create(name, "b"); early {
					want = c.early
				}
				w.Snapshot(name, "own")
				happen := func(now bool) {
					if now && due {
						due = false
						c.event(name)
						s.m()
					}
				}
				dir := s.open()
				run := s.newRun(meddled{dir, func(string) { happen(early) }})
				err := run.Disks(w.Ctx, []string{"first", name}, func(disk string, save func() (*archive.Done, error)) {
					happen(true)
					switch _, err := save(); {
					case disk == "first" && err != nil:
						t.Errorf("%s: the other VDI: %v", name, err)
					case err == nil:
						got = saved
					case errors.Is(err, archive.ErrDeleted):
						got = skipped
					default:
						got = failed
					}
				})
				if dir.Close(); err != nil || got != want {
					t.Errorf("%s is %s, not %s: %v", name, got, want, err)
				}
				if got == saved {
					s.restores(name+"/", "b")
				}
				time.Sleep(1100 * time.Millisecond)
			}
		}
	})
}
