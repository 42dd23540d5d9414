package archive_test

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

func (p place) roomRemedy() (advice string) {
	p.writing(func(to anyTarget) {
		advice = archive.RoomRemedy(p.w.Ctx, to, p.m(), archive.ErrFull)
	})
	return advice
}

var printedFolder = regexp.MustCompile("`sheep backup delete \\S+ (\\S+/)` deletes (\\d+) ")

// followFolder runs the one command in a message, which must delete the folder key and no more.
func (p place) followFolder(message, key string) {
	p.Helper()
	m := printedFolder.FindStringSubmatch(message)
	if m == nil || m[1] != key || strings.Count(message, "backup delete") != 1 {
		p.Fatalf("the command for %s is not the only one in %q", key, message)
	}
	before := len(p.origins())
	key, err := archive.OnlyFolder(p.reader().(archive.Archive), m[1])
	p.ok(err)
	p.ok(p.delete(key, func(time.Time, bool) bool { return true }))
	if n := before - len(p.origins()); fmt.Sprint(n) != m[2] {
		p.Errorf("%d backups are gone after: %s", n, message)
	}
}

// TestB12FullTargetWithOldFolder: no run thins the lost cluster's folder, since the restored VDI
// has one of its own.
func TestB12FullTargetWithOldFolder(t *testing.T) {
	restoreOlder := func(a, b place) {
		first := a.saveAll("vm", "0", "1", "2")[0]
		_, err := archive.Restore(b.w.Ctx, b.reader(), b.target(), "vm", first.Head.Taken, "vm")
		b.ok(err)
		b.save("vm", "new")
	}
	for name, story := range map[string]func(a, b place){
		"an older backup was restored, and another VDI not yet": func(a, b place) {
			a.saveAll("waiting", "only")
			restoreOlder(a, b)
			b.followFolder(b.roomRemedy(), "vm/")
			b.gives("waiting", newest, "only")
		},
		"the fork goes first": func(a, b place) {
			a.saveAll("vm", "0", "1")
			b.restoreAll(b.reader(), archive.Selection{})
			time.Sleep(time.Second)
			a.rule = longRule
			a.save("vm", "outdated")
			b.save("vm", "new")
			advice := b.roomRemedy()
			if printedFolder.MatchString(advice) {
				b.Errorf("the backups since the fork count as history%s", advice)
			}
			b.follow(advice)
			b.followFolder(b.roomRemedy(), "vm/")
		},
		"an earlier VDI of that name keeps its only backups": func(a, b place) {
			a.saveAll("vm", "earlier")
			a.remove("vm")
			a.rule = longRule
			a.save("vm", "0")
			a.save("vm", "1")
			at := a.points("vm.2/")[0].Head.Taken
			_, err := archive.Restore(b.w.Ctx, b.reader(), b.target(), "vm.2/", at, "vm")
			b.ok(err)
			b.save("vm", "new")
			b.followFolder(b.roomRemedy(), "vm.2/")
		},
		"the old folder has a backup of this cluster": func(a, b place) {
			forked(a, b)
			b.save("vm", "new")
			a.removes(2)
		},
		"the restored VDI has no backup left": func(a, b place) {
			restoreOlder(a, b)
			putBack := b.takeAway(b.points("vm.2/")[0].File)
			if advice := b.roomRemedy(); printedFolder.MatchString(advice) {
				b.Errorf("the only backups would go%s", advice)
			}
			putBack()
			b.followFolder(b.roomRemedy(), "vm/")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothLayouts(t, func(a, b place) {
				story(a, b)
				if advice := b.roomRemedy(); printedFolder.MatchString(advice) {
					b.Errorf("a folder that must stay would go%s", advice)
				}
				b.gives("vm", newest, "new")
				b.ok(b.check())
			})
		})
	}
}

// TestB12FormerName: the folder that a VDI has left after a fork keeps its former name.
func TestB12FormerName(t *testing.T) {
	inBothLayouts(t, func(a, b place) {
		forked(a, b)
		left := time.Now()
		time.Sleep(time.Second)
		b.save("vm", "moved")
		a.removes(2)
		b.rename("vm", "db")
		b.save("db", "current")
		b.gives("db", newest, "current")
		b.gives("vm", left, "new")
		_, err := archive.Restore(b.w.Ctx, b.reader(), b.target(), "vm", newest, "restored")
		offered := regexp.MustCompile("newer backups under the name db: `(.*/)` .* `--at (.*)`").FindStringSubmatch(fmt.Sprint(err))
		if offered == nil {
			b.Fatalf("a restore by the former name: %v", err)
		}
		last, err := time.Parse(archive.Stamp, offered[2])
		b.ok(err)
		b.gives(offered[1], newest, "current")
		b.gives("vm", last, "new")
		_, err = archive.OpenImage(b.w.Ctx, b.reader().(archive.Archive), "vm", newest, nil)
		if !strings.Contains(fmt.Sprint(err), "newer backups under the name db") {
			b.Errorf("an export by the former name: %v", err)
		}
		_, err = archive.NewPlan(b.w.Ctx, b.reader(), archive.Selection{Patterns: []string{"vm"}})
		if _, asks := errors.AsType[*archive.ClustersError](err); !asks {
			b.Errorf("a restore of all VDIs of that name does not ask: %v", err)
		}
	})
}
