package archive_test

import (
	"errors"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// become replaces all files of the target, and returns those that it had.
func (t *tableTarget) become(files map[string][]byte) map[string][]byte {
	had := t.contents()
	for key := range had {
		t.erase(key)
	}
	for key, content := range files {
		t.put(key, content)
	}
	return had
}

// readers restores or serves "vm" in each way. It returns their errors.
func (t *tableTarget) readers(at time.Time) map[string]error {
	ctx, to, errs := t.w.Ctx, t.target(), map[string]error{}
	a, err := t.reading()
	t.must(err)
	if _, errs["restore"] = archive.Restore(ctx, a, to, "vm", at, "restored"); errs["restore"] == nil {
		t.reads("restored", "old")
		t.remove("restored")
	}
	now := &archive.Now{From: a, Source: "s3://b", Filler: fill.New(ctx, staging.On(to.Client, to.Propose), fill.Options{}), Ended: func(*state.VDI, error) {}}
	_, errs["--now"] = now.Restore(ctx, to, "vm", at, "restored")
	now.Filler.Wait()
	if errs["--now"] == nil {
		t.remove("restored")
	}
	var image *archive.Image
	if image, errs["serve"] = archive.OpenImage(ctx, a, "vm", at, t.m()); image != nil {
		image.Close()
	}
	if t.m().Working("vm") == nil {
		plan, err := archive.NewPlan(ctx, a, archive.Selection{At: at, Into: t.m()})
		t.must(err)
		errs["--all"] = plan.Items[0].Err
	}
	return errs
}

func TestB13NoOlderBackupPassesForTheNewest(t *testing.T) {
	// Each story begins after one backup of vm. old are the archive's files at that time.
	type files = map[string][]byte
	setBack := func(to *tableTarget, old files) {
		to.write("vm", 0, "new")
		to.must(to.backUp("vm"))
		to.become(old)
	}
	stories := []struct {
		name    string
		refused bool
		kinds   []string
		play    func(to *tableTarget, old files)
	}{
		{"set back and renamed", true, tableTargets, func(to *tableTarget, old files) {
			setBack(to, old)
			to.rename("vm", "damaged")
		}},
		{"set back and deleted", true, tableTargets[:1], func(to *tableTarget, old files) {
			setBack(to, old)
			to.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		}},
		{"set back and in the trash", true, tableTargets[:1], func(to *tableTarget, old files) {
			to.do(state.Command{Set: &state.Set{Key: "trash-time", Value: "1h"}})
			setBack(to, old)
			to.remove("vm")
		}},
		{"rolled back and set back", true, tableTargets[:1], func(to *tableTarget, old files) {
			to.w.Snapshot("vm", "base")
			to.do(state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "base"}})
			setBack(to, old)
			to.rename("vm", "damaged")
		}},
		{"replaced and set back", true, tableTargets[:1], func(to *tableTarget, old files) {
			to.remove("vm")
			to.create("vm", "")
			setBack(to, old)
		}},
		{"the older of two drives", true, tableTargets[:2], func(to *tableTarget, old files) {
			to.must(to.backUp("vm"))
			first := to.become(old)
			to.write("vm", 0, "new")
			to.must(to.backUp("vm")) // with an ID of its own
			to.become(first)
		}},
		{"a newer backup at another target", false, tableTargets[:1], func(to *tableTarget, _ files) {
			to.write("vm", 0, "new")
			to.bucketSite.site.run("vm")
			to.rename("vm", "damaged")
		}},
		{"a failed run", false, tableTargets[:1], func(to *tableTarget, _ files) {
			to.must(to.writing(func(t archive.Target) error {
				return to.newRun(t).Disks(to.w.Ctx, []string{"vm"}, func(string, func() (*archive.Done, error)) {})
			}))
			time.Sleep(time.Second)
			to.bucketSite.site.run("vm") // the cluster now knows a later backup
			to.rename("vm", "damaged")
		}},
		{"the newest backup was deleted", false, tableTargets[:3], func(to *tableTarget, _ files) {
			since := time.Now().Truncate(time.Second)
			to.write("vm", 0, "new")
			to.must(to.backUp("vm"))
			to.must(to.writing(func(t archive.Target) error {
				_, _, err := t.(archive.Deleter).Delete(to.w.Ctx, "vm", func(taken time.Time, _ bool) bool { return !taken.Before(since) })
				return err
			}))
			to.rename("vm", "damaged")
		}},
	}
	for _, story := range stories {
		for _, kind := range story.kinds {
			t.Run(story.name+"/"+kind, func(t *testing.T) {
				withBucket(t, func(s *bucketSite) {
					to := newTableTarget(s, kind)
					s.create("vm", "old")
					to.must(to.backUp("vm"))
					story.play(to, to.contents())
					at := newest
					for how, err := range to.readers(at) {
						if lost, ok := errors.AsType[*archive.LostError](err); ok && story.refused {
							at = lost.Older.Truncate(time.Second)
						} else if err != nil || story.refused {
							s.Fatalf("%s: %v", how, err)
						}
					}
					for how, err := range to.readers(at) {
						if err != nil {
							s.Errorf("%s with the time that the error names: %v", how, err)
						}
					}
				})
			})
		}
	}
}
