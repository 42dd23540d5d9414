package archive_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// readingCommand asks for the newest backup of vm. It returns when it has told its user that the
// data can be used. finish then reads that data, and ends the command.
type readingCommand func(p place) (finish func() (word string, err error), err error)

var readingCommands = map[string]readingCommand{
	"restore":             restoring(false, false),
	"restore --now":       restoring(false, true),
	"restore --all":       restoring(true, false),
	"restore --all --now": restoring(true, true),
	"serve": func(p place) (func() (string, error), error) {
		image, err := archive.OpenImage(p.w.Ctx, p.reader().(archive.Archive), "vm", newest, nil)
		return func() (string, error) {
			defer image.Close()
			object, err := image.Object(p.w.Ctx, 0)
			return strings.TrimSpace(string(object[:min(len(object), 16)])), err
		}, err
	},
	"list and check": func(p place) (func() (string, error), error) {
		err := p.check()
		return func() (string, error) { return "good", err }, nil
	},
}

func restoring(all, now bool) readingCommand {
	return func(p place) (_ func() (string, error), err error) {
		ctx, from, to := p.w.Ctx, p.reader(), p.target()
		to.Warn = nil
		to.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) {
			p.step("Propose", "")
			return p.propose(ctx, cmd)
		}
		var n *archive.Now
		var ended error
		if now {
			n = &archive.Now{From: from.(archive.Archive), Source: "s3://b", Ended: func(_ *state.VDI, err error) { ended = err },
				Filler: fill.New(ctx, staging.On(to.Client, p.propose), fill.Options{})}
		}
		switch {
		case all:
			var plan *archive.Plan
			if plan, err = archive.NewPlan(ctx, from, archive.Selection{}); err == nil {
				plan.Items[0].Name = "restored"
				_, failed := plan.Restore(ctx, to, archive.RestoreOptions{Now: n, Finished: func(_ *archive.Item, _ bool, e error) { err = e }})
				err = cmp.Or(err, failed)
			}
		case now:
			_, err = n.Restore(ctx, to, "vm", newest, "restored")
		default:
			_, err = archive.Restore(ctx, from, to, "vm", newest, "restored")
		}
		if now && err != nil {
			n.Filler.Wait()
		}
		return func() (string, error) {
			if now {
				n.Filler.Wait()
			}
			if ended != nil {
				return "", ended
			}
			return p.read("restored", 0), nil
		}, err
	}
}

// deletingCommands each delete the newest backup of vm, unless it is held.
var deletingCommands = map[string]func(p place, good *archive.Point){
	"run": func(p place, _ *archive.Point) {
		p.rule = "1 daily"
		p.save("vm", "wrecked")
	},
	"delete": func(p place, good *archive.Point) {
		if err := p.delete("vm", only(good)); err != nil && !errors.Is(err, archive.ErrHeld) {
			p.Error(err)
		}
	},
}

// pauseAt returns a hook that lets other run before the nth call. Later calls wait for it.
func pauseAt(n int32, other func()) func(op, key string) {
	var calls atomic.Int32
	resume := make(chan struct{})
	return func(string, string) {
		if call := calls.Add(1); call == n {
			defer close(resume)
			other()
		} else if call > n {
			<-resume
		}
	}
}

// meet pauses one of two commands at its nth call, and reports whether it makes as many.
func (p place) meet(read readingCommand, remove func(place, *archive.Point), pauseReader bool, n int32) (reached bool) {
	p.rule = "9 daily"
	p.save("vm", "older")
	p.save("vm", "good")
	good, reader, remover := p.points("vm")[1], p, p
	var finish func() (string, error)
	var err error
	var chosen, held bool // when the other command began
	if pauseReader {
		var choosing, holding atomic.Bool
		pause := pauseAt(n, func() {
			reached, chosen, held = true, choosing.Load(), holding.Load()
			remove(remover, good)
		})
		reader.before = func(op, key string) {
			holding.Store(choosing.Load())
			choosing.CompareAndSwap(false, op == "Put" && strings.HasPrefix(key, "notes/hold-"))
			pause(op, key)
		}
		finish, err = read(reader)
	} else {
		remover.before = pauseAt(n, func() {
			list := p.points("vm")
			reached, chosen, held = true, list[len(list)-1].Head.Origin == good.Head.Origin, true
			finish, err = read(reader)
		})
		if remove(remover, good); !reached {
			return false
		}
	}
	if err == nil {
		if word, err := finish(); err != nil || word != "good" && (chosen || word != "wrecked" && word != "older") {
			p.Errorf("call %d: the reader delivers %q: %v", n, word, err)
		}
	} else if held || !errors.Is(err, fs.ErrNotExist) {
		p.Errorf("call %d: the reader fails: %v", n, err)
	}
	if notes, _ := p.reader().NoteNames(p.w.Ctx); strings.Contains(fmt.Sprint(notes), "hold-") {
		p.Errorf("call %d: a hold is left: %v", n, notes)
	}
	if p.far == nil {
		p.ok(p.check())
	}
	return reached
}

func (s *site) purgeAll() {
	for _, name := range s.all() {
		s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: s.m().Index, Purge: true}})
	}
}

func meetAtEachCall(t *testing.T, kind, reading, deleting string) {
	t.Run(kind+"/"+reading+"/"+deleting, func(t *testing.T) {
		sites(t, state.NewestLevel, func(a, b *site) {
			for _, pauseReader := range []bool{true, false} {
				n := int32(1)
				for reached := true; reached; n++ {
					p := place{site: a}
					switch kind {
					case "directory":
						a.dir = a.TempDir()
					case "cluster":
						p.far = b
					default:
						p.store = &buckettest.Store{Versioned: kind == "versions"}
					}
					reached = p.meet(readingCommands[reading], deletingCommands[deleting], pauseReader, n)
					a.purgeAll()
					b.purgeAll()
				}
				a.Logf("%d calls; the reader was paused: %v", n-2, pauseReader)
			}
		})
	})
}

func TestB10ReaderMeetsDeletion(t *testing.T) {
	meetAtEachCall(t, "directory", "restore", "run")
	meetAtEachCall(t, "bucket", "serve", "delete")
}

func TestB10EveryReaderMeetsEveryDeletion(t *testing.T) {
	tier.Long(t)
	for _, kind := range []string{"directory", "bucket", "versions"} {
		for reading := range readingCommands {
			for deleting := range deletingCommands {
				meetAtEachCall(t, kind, reading, deleting)
			}
		}
	}
	meetAtEachCall(t, "cluster", "restore", "run")
	meetAtEachCall(t, "cluster", "restore --all", "run")
}

// TestB10HoldLivesAsLongAsItsReader needs no cluster once the backup is made, so days pass quickly.
func TestB10HoldLivesAsLongAsItsReader(t *testing.T) {
	store := &buckettest.Store{}
	withBucket(t, func(s *bucketSite) { place{site: s.site, store: store}.save("vm", "data") })
	synctest.Test(t, func(t *testing.T) {
		var dead atomic.Bool
		open := func() *archive.Bucket {
			b, err := bucket.Read(t.Context(), buckettest.Hooked{Store: store, Hook: func(op, _ string, call func() error) error {
				if dead.Load() && (op == "Put" || op == "Delete") {
					return fs.ErrPermission
				}
				return call()
			}}, bucket.Options{})
			if err != nil {
				t.Fatal(err)
			}
			return archive.NewBucket(b)
		}
		for _, readOnly := range []bool{false, true} {
			dead.Store(readOnly)
			image, err := archive.OpenImage(t.Context(), open(), "vm", newest, nil)
			if err != nil || (len(image.Warnings) > 0) != readOnly {
				t.Fatal(image, err)
			}
			defer image.Close()
			time.Sleep(72*time.Hour + time.Minute)
			err = open().CheckUnheld(t.Context(), "vm", func(time.Time, bool) bool { return true })
			if notes, _ := store.List(t.Context(), "notes/hold-"); errors.Is(err, archive.ErrHeld) == readOnly || len(notes) != 1 {
				t.Errorf("read-only: %v; %d holds: %v", readOnly, len(notes), err)
			}
		}
	})
}

// TestReaderOfEachNewBackup costs one backup more than the rule keeps. On a share it costs all.
func TestReaderOfEachNewBackup(t *testing.T) {
	sites(t, state.NewestLevel, func(a, _ *site) {
		p := place{site: a}
		for name, want := range map[string]int{"local": 2, "share": 5} {
			p.dir = t.TempDir()
			done := p.save("vm", "0")
			for i := range 4 {
				if name == "share" {
					p.ok(os.Mkdir(p.dir+"/.runs", 0o700))
				}
				finish, err := readingCommands["serve"](p)
				p.ok(errors.Join(err, os.RemoveAll(p.dir+"/.runs"))) // the runs are on the file server
				done = p.save("vm", fmt.Sprint(i+1))
				if word, err := finish(); word != fmt.Sprint(i) {
					p.Errorf("%s: the reader gets %q: %v", name, word, err)
				}
			}
			if p.warned("beyond the rule"); done.Points != want {
				p.Errorf("%s: %d backups stay", name, done.Points)
			}
			if p.warnings = nil; p.save("vm", "unread").Points != 1 || len(p.warnings) > 0 {
				p.Errorf("%s: without a reader, backups stay: %q", name, p.warnings)
			}
		}
	})
}
