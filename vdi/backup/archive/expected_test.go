package archive_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
)

func (p place) glob(pattern string) []string {
	list, _ := filepath.Glob(filepath.Join(p.dir, pattern))
	return list
}

// saveAll makes a backup of each word, and deletes none.
func (p place) saveAll(name string, words ...string) []*archive.Point {
	p.w.Create(name, 64<<10)
	for _, word := range words {
		p.write(name, 0, word)
		p.writing(func(to anyTarget) {
			r := p.newRun(to)
			r.Keep = retain.Rule{}
			_, err := r.Disk(p.w.Ctx, name)
			p.ok(err)
		})
		time.Sleep(time.Second)
	}
	return p.points(name)
}

// TestB9MissingBackup: it is reported, no other takes its place, and runs leave what it needs.
func TestB9MissingBackup(t *testing.T) {
	inBothLayouts(t, func(p, _ place) {
		for _, c := range []struct{ of, lost int }{{1, 0}, {3, 0}, {3, 1}, {3, 2}} {
			name := fmt.Sprint("vm", c.of, c.lost)
			lost := p.saveAll(name, []string{"0", "1", "2"}[:c.of]...)[c.lost]
			putBack := p.takeAway(lost.File)
			if _, err := p.word(name, lost.Head.Taken); !errors.Is(err, archive.ErrMissing) {
				p.Errorf("%s: restore: %v", name, err)
			}
			p.dropSnapshots(name)
			for range 2 {
				if err := p.check(); !errors.Is(err, archive.ErrMissing) {
					p.Errorf("%s: check: %v", name, err)
				}
				p.save(name, "later")
			}
			putBack()
			p.ok(p.check())
			p.gives(name, lost.Head.Taken, fmt.Sprint(c.lost))
			p.gives(name, newest, "later")
		}
	})
}

func TestB9MissingBackupIsGivenUp(t *testing.T) {
	inBothLayouts(t, func(p, _ place) {
		points := p.saveAll("vm", "0", "1", "2")
		p.takeAway(points[2].File)
		p.save("other", "a")
		packs := len(p.glob("packs/*"))
		p.dropSnapshots("other")
		if p.save("other", "b"); len(p.glob("packs/*")) != packs {
			p.Error("the rule frees no space in another folder")
		}
		p.warned("vm/ --damaged")
		p.ok(p.delete("vm", onlyDamaged))
		p.ok(p.delete("vm", only(points[0])))
		p.ok(p.check())
		p.gives("vm", newest, "1")
		if p.save("vm", "3"); len(p.m().Snapshots("vm")) != 1 {
			p.Error("the snapshot of the deleted backup stays")
		}
	})
}

// TestB9MissingFolderOfAFamily: neither a clone nor its parent goes because the other is absent.
func TestB9MissingFolderOfAFamily(t *testing.T) {
	inBothLayouts(t, func(p, _ place) {
		p.template("template", "clone")
		p.save("clone", "data")
		folders, _ := p.reader().Folders()
		for _, f := range folders {
			putBack := p.takeAway(filepath.Dir(f.Points[0].File))
			if p.save("other", ""); !errors.Is(p.check(), backup.ErrDamaged) {
				p.Errorf("%s is not missed", f.Key)
			}
			putBack()
			p.ok(p.check())
			p.gives("clone", newest, "data")
		}
	})
}

func TestFolderRenamedOrRemovedByHand(t *testing.T) {
	sites(t, state.NewestLevel, func(a, _ *site) {
		p := place{site: a}
		p.save("vm", "data")
		p.ok(os.Rename(p.dir+"/vm", p.dir+"/mine"))
		p.ok(p.check())
		p.save("vm", "data")
		p.ok(p.check())
		p.save("old", "data")
		p.takeAway(p.dir + "/old")
		for _, want := range []int{2, 1} { // it is damage only while its VDI exists
			if left, err := archive.WithoutRemoved(p.w.Ctx, p.reader().(archive.Archive), p.find(""), p.warn); err != nil || len(left) != want {
				p.Errorf("%d folders, not %d: %v", len(left), want, err)
			}
			if want == 2 {
				p.remove("old")
				p.save("vm", "data")
			}
		}
		p.warned("old/ is gone")
		p.restoreAll(p.reader(), archive.Selection{})
	})
}

func (p place) deletes(keep string, want map[string]string, names ...string) {
	p.Helper()
	p.writing(func(to anyTarget) { p.site.deletes(to, keep, want, names...) })
}

func TestB9OlderCatalogDeletesNothing(t *testing.T) {
	inBothLayouts(t, func(p, _ place) {
		catalog := func() string { return p.glob("*notes/catalog-*")[0] }
		for _, name := range []string{"missing", "older", "overwritten"} {
			p.create(name, "data")
			p.deletes("1 daily", nil, name)
			older := catalog()
			text, _ := os.ReadFile(older)
			p.deletes(longRule, nil, name)
			file := map[string]string{"older": older, "overwritten": catalog()}[name]
			putBack := p.takeAway(catalog())
			if file != "" {
				p.ok(os.WriteFile(file, text, 0o600))
			}
			if !errors.Is(p.check(), backup.ErrDamaged) {
				p.Errorf("%s: the check passes", name)
			}
			p.deletes("", nil, name)
			p.warned("no retention rule")
			p.ok(p.check())
			putBack()
			p.deletes("", map[string]string{name: longRule}, name)
		}
	})
}

func TestRotatedCopies(t *testing.T) {
	inBothLayouts(t, func(p, _ place) {
		p.save("vm", "first")
		shelf := p.TempDir() + "/drive"
		p.ok(os.CopyFS(shelf, os.DirFS(p.dir)))
		for i := range 6 {
			if done := p.save("vm", fmt.Sprint(i)); done.Full != (i == 1) {
				p.Errorf("run %d: %+v", i, done)
			}
			p.gives("vm", newest, fmt.Sprint(i))
			p.ok(errors.Join(p.check(), os.Rename(p.dir, shelf+"2"), os.Rename(shelf, p.dir), os.Rename(shelf+"2", shelf)))
		}
		if n := len(p.m().Snapshots("vm")); n != 2 {
			p.Errorf("%d snapshots", n)
		}
	})
}

// TestArchivesOfRelease07 starts from what its programs left, after runs with the rule "5 yearly".
// Each has a clone vm that held "one", "two" and "three". In the mixed ones, release 0.8 made the
// second backup, and the third run has deleted that without its mark.
func TestArchivesOfRelease07(t *testing.T) {
	for _, name := range []string{"plain", "plain-mixed", "encrypted", "encrypted-mixed"} {
		t.Run(name, func(t *testing.T) {
			sites(t, state.NewestLevel, func(a, _ *site) {
				p := place{site: a}
				p.ok(os.CopyFS(p.dir, os.DirFS("testdata/3fea5ec1-"+name)))
				if strings.HasPrefix(name, "encrypted") {
					p.store, p.options = dirstore.New(p.dir), bucket.Options{Key: testKey(a)}
				}
				p.ok(p.check())
				first := p.points("vm")[0]
				p.gives("vm", first.Head.Taken, "one")
				p.restoreAll(p.reader(), archive.Selection{})
				p.reads("vm", "three")
				p.deletes("", nil, "vm")
				p.deletes("", nil, "vm")
				p.deletes("", map[string]string{"vm": "5 yearly"}, "vm")
				p.ok(p.check())
				if p.takeAway(first.File); !errors.Is(p.check(), archive.ErrMissing) {
					p.Error("an old backup is not missed")
				}
			})
		})
	}
}
