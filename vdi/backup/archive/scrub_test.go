package archive_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// backUp makes a run that deletes nothing, and returns the damage that it reports.
func (t *tableTarget) backUp(names ...string) (damage error) {
	t.Helper()
	t.must(t.writing(func(to archive.Target) error {
		r := &archive.Run{Client: t.w.Machine(0).Gateway(), Propose: t.propose, To: to, Report: silent}
		return r.Disks(t.w.Ctx, names, func(_ string, save func() (*archive.Done, error)) {
			done, err := save()
			t.must(err)
			damage = errors.Join(damage, done.Damage)
		})
	}))
	time.Sleep(1100 * time.Millisecond)
	return damage
}

// flipLargest changes a bit of the largest file, but neither its size nor its time.
func (t *tableTarget) flipLargest() {
	files := t.contents()
	key := slices.MaxFunc(slices.Collect(maps.Keys(files)), func(a, b string) int { return len(files[a]) - len(files[b]) })
	content := bytes.Clone(files[key])
	content[len(content)/2] ^= 1
	t.corrupt(key, content)
}

func TestB14RunsBuildOnNoCorruptFile(t *testing.T) {
	for _, kind := range []string{"plain directory", "encrypted directory"} {
		for _, file := range []string{"own", "parent"} {
			t.Run(kind+"/"+file, func(t *testing.T) {
				withBucket(t, func(s *bucketSite) {
					to := newTableTarget(s, kind)
					s.w.Create("vm", 8<<20)
					s.fill("vm", 1, 2, 64<<10, 64<<10)
					names := []string{"vm"}
					if file == "parent" {
						s.w.Snapshot("vm", "base")
						s.do(state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "base", New: "old"}})
						names = []string{"old"}
					}
					to.must(to.backUp(names...))
					to.flipLargest()
					if file == "parent" { // it comes first, and has no backups that would lead to the parent
						s.do(state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "base", New: "new"}})
						names = []string{"new", "old"}
					}
					// A parent is stored again, which also repairs the earlier backups.
					if err := to.backUp(names...); strings.Contains(fmt.Sprint(err), "--damaged") != (file == "own") {
						s.Errorf("the run after the damage reports %v", err)
					}
					for _, name := range names {
						s.write(name, 0, "newest")
					}
					if err := to.backUp(names...); err != nil {
						s.Errorf("the next run reports it again: %v", err)
					}
					for _, name := range names {
						a, err := to.reading()
						to.must(err)
						_, err = archive.Restore(s.w.Ctx, a, s.target(), name, newest, "restored")
						to.must(err)
						s.reads("restored", "newest")
						s.remove("restored")
					}
				})
			})
		}
	}
}

// However the runs are spaced, those of 30 days read each file of a large archive once.
func TestB14EachFileIsDueOnceAMonth(t *testing.T) {
	const month, files = 30 * 24 * time.Hour, 600
	begin := time.Date(2027, 1, 4, 18, 59, 0, 5e8, time.UTC)
	for _, every := range []time.Duration{6 * time.Hour, 24 * time.Hour, 7 * 24 * time.Hour, month} {
		reads := make([]int, files)
		for passed := time.Duration(0); passed < month; passed += every {
			share := 0
			for i := range reads {
				if archive.ScrubDue(fmt.Sprint("packs/", i), begin.Add(passed), begin.Add(min(passed+every, month))) {
					reads[i]++
					share++
				}
			}
			if fair := files * int(every/time.Hour) / int(month/time.Hour); share > 2*fair+10 {
				t.Errorf("a run after %s reads %d of %d files", every, share, files)
			}
		}
		if slices.Min(reads) != 1 || slices.Max(reads) != 1 {
			t.Errorf("runs every %s read a file %d to %d times", every, slices.Min(reads), slices.Max(reads))
		}
	}
}
