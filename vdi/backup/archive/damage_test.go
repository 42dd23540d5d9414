package archive_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
)

// damageSite backs up "vm" to a directory or a bucket. Its first backup has a large second object.
type damageSite struct {
	*bucketSite
	run  func() *archive.Done
	open func() archive.Archive
	flip func() // inverts a byte of that object, without a trace in any listing
}

func withDamageSites(t *testing.T, f func(s *damageSite)) {
	for _, kind := range []string{"directory", "bucket"} {
		t.Run(kind, func(t *testing.T) {
			withBucket(t, func(b *bucketSite) {
				s := &damageSite{bucketSite: b}
				s.rule = "9 daily"
				s.create("vm", "one")
				s.fill("vm", 1, 2, 64<<10, 64<<10)
				if kind == "bucket" {
					s.useBucket()
				} else {
					s.useDirectory()
				}
				f(s)
			})
		})
	}
}

func (s *damageSite) useBucket() {
	s.run = func() *archive.Done { return s.bucketSite.run("vm") }
	s.open = func() archive.Archive { return s.archive() }
	s.run()
	pack := s.largestPack()
	s.flip = func() { s.store.Flip(pack.Key, 32<<10) }
}

func (s *damageSite) useDirectory() {
	s.run = func() *archive.Done { return s.site.run("vm") }
	s.open = func() archive.Archive {
		d, err := archive.Read(s.dir)
		if err != nil {
			s.Fatal(err)
		}
		return d
	}
	s.run()
	file := s.folders("vm")[0].Points[0].File
	s.flip = func() {
		info, _ := os.Stat(file)
		b, _ := os.ReadFile(file)
		b[32<<10] ^= 0xff
		os.WriteFile(file, b, 0o600)
		os.Chtimes(file, time.Time{}, info.ModTime())
	}
}

func (s *bucketSite) largestPack() bucket.Object {
	return slices.MaxFunc(s.objects("packs/"), func(a, b bucket.Object) int { return int(a.Size - b.Size) })
}

func (s *site) restoreFrom(a archive.Source, at time.Time) error {
	_, err := archive.Restore(s.w.Ctx, a, s.target(), "vm", at, "restored")
	if err == nil {
		s.remove("restored")
	}
	return err
}

func (s *site) onlyFolder(a archive.Source) *archive.Folder {
	s.Helper()
	folders, err := archive.Find(a, "vm")
	if err != nil || len(folders) != 1 {
		s.Fatalf("%d folders, %v", len(folders), err)
	}
	return folders[0]
}

// TestEveryReaderRecordsDamage: it is found in the older of two backups that share it.
func TestEveryReaderRecordsDamage(t *testing.T) {
	for name, read := range map[string]func(s *damageSite, at time.Time) error{
		"restore": func(s *damageSite, at time.Time) error { return s.restoreFrom(s.open(), at) },
		"restore all": func(s *damageSite, at time.Time) (failed error) {
			s.rename("vm", "aside")
			defer s.rename("aside", "vm")
			plan, err := archive.NewPlan(s.w.Ctx, s.open(), archive.Selection{At: at})
			if err != nil {
				s.Fatal(err)
			}
			plan.Restore(s.w.Ctx, s.target(), archive.RestoreOptions{Finished: func(_ *archive.Item, _ bool, err error) { failed = err }})
			return failed
		},
		"serve": func(s *damageSite, at time.Time) error {
			image, err := archive.OpenImage(s.w.Ctx, s.open(), "vm", at, nil)
			if err != nil {
				s.Fatal(err)
			}
			defer image.Close()
			_, err = image.Object(s.w.Ctx, 1)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			withDamageSites(t, func(s *damageSite) {
				s.write("vm", 0, "two")
				s.run()
				first := s.onlyFolder(s.open()).Points[0].Head.Taken
				s.flip()
				if err := read(s, first); !errors.Is(err, backup.ErrDamaged) {
					s.Fatal(err)
				}
				if f := s.onlyFolder(s.open()); len(f.Points) != 0 || len(f.Broken()) != 2 {
					s.Errorf("%d backups are listed as good, and these as damaged: %v", len(f.Points), f.Broken())
				}
				if !s.run().Full {
					s.Error("the run built on the damage")
				}
				s.warned("cannot be restored")
				if err := s.restoreFrom(s.open(), newest); err != nil {
					s.Error(err)
				}
			})
		})
	}
}

// TestRecordedDamageIsNotFinal: the intact part stays readable, and so does a repaired backup.
func TestRecordedDamageIsNotFinal(t *testing.T) {
	withDamageSites(t, func(s *damageSite) {
		trying := func() archive.Archive {
			a := s.open()
			a.TryDamaged()
			return a
		}
		s.flip()
		for _, a := range []archive.Archive{s.open(), trying()} {
			if err := s.restoreFrom(a, newest); !errors.Is(err, backup.ErrDamaged) {
				s.Fatal(err)
			}
		}
		image, err := archive.OpenImage(s.w.Ctx, trying(), "vm", newest, nil)
		if err != nil {
			s.Fatal(err)
		}
		defer image.Close()
		if object, err := image.Object(s.w.Ctx, 0); err != nil || string(object[:3]) != "one" {
			s.Errorf("the intact object: %v", err)
		}
		s.flip()
		if refused, err := s.restoreFrom(s.open(), newest), s.restoreFrom(trying(), newest); refused == nil || err != nil {
			s.Errorf("after the repair: %v, and when asked to try: %v", refused, err)
		}
		if broken, err := s.open().Check(s.w.Ctx, "vm", archive.Part{}, func(*archive.Point) {}); len(broken) > 0 || err != nil {
			s.Errorf("check: %v, %v", broken, err)
		}
		if s.run().Full || len(s.objects("damaged/")) > 0 {
			s.Error("the check has left the record")
		}
	})
}

// TestDamageFoundWhileRunsContinue: a check takes long, and does not know the backups since.
func TestDamageFoundWhileRunsContinue(t *testing.T) {
	withDamageSites(t, func(s *damageSite) {
		checking := s.open()
		s.run()
		s.run()
		s.flip() // only now, because a run to a small directory would find it
		if broken, err := checking.Check(s.w.Ctx, "vm", archive.Part{}, func(*archive.Point) {}); len(broken) == 0 || err != nil {
			s.Fatal(broken, err)
		}
		if !s.run().Full {
			s.Error("the run built on the damage")
		}
		if f := s.onlyFolder(s.open()); len(f.Broken()) != 2 { // the rule kept the first and the last
			s.Errorf("known to be damaged: %v", f.Broken())
		}
	})
}

// TestRunFindsDamage, in an index or while it merges files: it still leaves a good backup.
func TestRunFindsDamage(t *testing.T) {
	withDamageSites(t, func(s *damageSite) {
		s.rule = "1 daily"
		s.flip()
		for _, o := range s.objects("packs/") {
			s.store.Flip(o.Key, 0)
		}
		s.write("vm", 0, "two")
		if !s.run().Full {
			s.Error("the run built on the damage")
		}
		s.warned("cannot be restored")
		if err := s.restoreFrom(s.open(), newest); err != nil {
			s.Error(err)
		}
	})
}

// TestPackCutShort: the listing shows it, so no reader has to come first.
func TestPackCutShort(t *testing.T) {
	for _, listed := range []bool{false, true} {
		withBucket(t, func(s *bucketSite) {
			s.rule = "9 daily"
			s.create("vm", "")
			s.fill("vm", 0, 1, 4096, 4096)
			s.run("vm")
			s.cutShort(s.largestPack())
			if listed && len(s.onlyFolder(s.archive()).Broken()) != 1 {
				s.Error("the damage is not listed")
			}
			if !s.run("vm").Full {
				s.Error("the run built on the damage")
			}
			deleted, _, err := s.deleteDamaged()
			if deleted != 1 || err != nil || len(s.objects("damaged/")) > 0 || len(s.broken()) > 0 {
				s.Errorf("deleted %d, %v, and left the marks %v", deleted, err, s.objects("damaged/"))
			}
			s.restores("vm", newest, s.read("vm", 0))
		})
	}
}

func (s *bucketSite) cutShort(o bucket.Object) {
	body, _ := s.store.Get(s.w.Ctx, o.Key, o.Version, 0, o.Size/2)
	s.store.Delete(s.w.Ctx, o.Key, o.Version)
	s.store.Put(s.w.Ctx, o.Key, body, time.Time{})
}

func (s *bucketSite) deleteDamaged() (deleted, locked int, err error) {
	b, err := bucket.Write(s.w.Ctx, s.store, s.options)
	if err != nil {
		return 0, 0, err
	}
	defer b.Close(s.w.Ctx)
	return archive.NewBucket(b).Delete(s.w.Ctx, "vm", func(_ time.Time, damaged bool) bool { return damaged })
}

// via opens the bucket for reading through a hook.
func (s *bucketSite) via(hook func(op, key string, call func() error) error) *archive.Bucket {
	s.Helper()
	b, err := bucket.Read(s.w.Ctx, buckettest.Hooked{Store: s.store, Hook: hook}, s.options)
	if err != nil {
		s.Fatal(err)
	}
	return archive.NewBucket(b)
}

// lacking answers downloads of some keys as if the objects were gone.
func lacking(prefix string) func(op, key string, call func() error) error {
	return func(op, key string, call func() error) error {
		if op == "Get" && strings.HasPrefix(key, prefix) {
			return fs.ErrNotExist
		}
		return call()
	}
}

// TestListedButMissing: neither an older backup nor one of an earlier namesake takes its place.
func TestListedButMissing(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.rule = "9 daily"
		s.create("vm", "old")
		s.run("vm")
		for _, namesake := range []bool{false, true} {
			if namesake {
				s.remove("vm")
				s.create("vm", "namesake")
			}
			s.run("vm")
			last := slices.MaxFunc(s.objects("points/"), func(a, b bucket.Object) int { return a.Modified.Compare(b.Modified) })
			a := s.via(lacking(last.Key))
			if _, ok := errors.AsType[*archive.LostError](s.restoreFrom(a, newest)); !ok {
				s.Errorf("an older backup is restored (namesake: %v)", namesake)
			}
			folders, _ := archive.Find(a, "vm")
			if !slices.ContainsFunc(folders, func(f *archive.Folder) bool { return len(f.Broken()) > 0 }) {
				s.Errorf("the loss is not listed (namesake: %v)", namesake)
			}
		}
		a := s.via(lacking("notes/"))
		folders, _ := a.Folders()
		if broken, err := archive.CheckCatalogs(s.w.Ctx, a, folders); len(broken) != 1 || err != nil {
			s.Errorf("a lost catalog: %v, %v", broken, err)
		}
	})
}

func TestUnreadableFolderOfANamesake(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("vm", "deleted")
		s.run("vm")
		s.remove("vm")
		s.create("vm", "current")
		s.run("vm")
		files, _ := filepath.Glob(s.dir + "/vm.2/*.backup")
		os.Truncate(files[0], 0)
		if _, ok := errors.AsType[*archive.LostError](s.tryRestore("vm", newest, "back")); !ok {
			s.Error("the deleted VDI is restored")
		}
	})
}

// TestPointReplacedWhileListing: the reader finds its successor, and does not take an older one.
func TestPointReplacedWhileListing(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.create("vm", "old")
		s.run("vm")
		s.write("vm", 0, "new")
		var once sync.Once
		a := s.via(func(op, key string, call func() error) error {
			if op == "Get" && strings.HasPrefix(key, "points/") {
				once.Do(func() { s.run("vm") })
			}
			return call()
		})
		if _, err := archive.Restore(s.w.Ctx, a, s.target(), "vm", newest, "restored"); err != nil || len(s.onlyFolder(a).Broken()) > 0 {
			s.Fatal(err)
		}
		s.reads("restored", "new")
	})
}

// TestUnconfirmedOrUnrecordedDamage: one wrong answer marks nothing, and a reader that cannot write
// says so.
func TestUnconfirmedOrUnrecordedDamage(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.w.Create("vm", client.ObjectSize)
		s.fill("vm", 0, 1, 4096, 4096)
		s.run("vm")
		pack, wrong := s.largestPack(), 1
		a := s.via(func(op, key string, call func() error) error {
			if op == "Put" {
				return fs.ErrPermission
			}
			if op == "Get" && key == pack.Key && wrong > 0 {
				wrong--
				return fs.ErrNotExist
			}
			return call()
		})
		notOfHolds := func(text string) bool { return !strings.Contains(text, "cannot be marked as in use") }
		if first, second := s.restoreFrom(a, newest), s.restoreFrom(a, newest); first == nil || second != nil || slices.ContainsFunc(s.warnings, notOfHolds) {
			s.Errorf("%v, then %v, with the warnings %q", first, second, s.warnings)
		}
		s.store.Flip(pack.Key, 100)
		if err := s.restoreFrom(a, newest); !errors.Is(err, backup.ErrDamaged) {
			s.Error(err)
		}
		s.warned("could not be recorded")
	})
}

// TestGovernedBucket: a default retention that the owner can lift does not pass for the lock.
func TestGovernedBucket(t *testing.T) {
	const day = 24 * time.Hour
	for _, lockedFromTheStart := range []bool{true, false} {
		withBucket(t, func(s *bucketSite) {
			s.store.Retention, s.store.Governance, s.options.Key = 90*day, true, testKey(s.site)
			s.create("vm", "data")
			if !lockedFromTheStart {
				s.run("vm")
				s.options.Lock = 30 * day
				if _, err := s.tryVia(s.store, "vm"); !errors.As(err, new(*bucket.GovernanceError)) {
					s.Errorf("data that is locked for longer in governance mode: %v", err)
				}
				s.store.Skew += 70 * day
			}
			s.options.Lock = 30 * day
			s.run("vm")
			s.store.LiftGovernance()
			for _, o := range s.objects("") {
				s.store.Delete(s.w.Ctx, o.Key, o.Version)
			}
			s.restores("vm", newest, "data")
		})
	}
}

// TestBucketOfTheThirdRelease: its points do not record the size of their packs. They restore, and
// a run finds a pack that is cut short all the same.
func TestBucketOfTheThirdRelease(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		files := os.DirFS("testdata/f41c41c2-bucket")
		err := fs.WalkDir(files, ".", func(key string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			body, err := fs.ReadFile(files, key)
			s.store.Put(s.w.Ctx, key, body, time.Time{})
			return err
		})
		if broken := s.broken(); err != nil || len(broken) > 0 {
			s.Fatal(err, broken)
		}
		s.restores("vm", newest, "one")
		bases := func() int {
			b, err := bucket.Write(s.w.Ctx, s.store, s.options)
			if err != nil {
				s.Fatal(err)
			}
			defer b.Close(s.w.Ctx)
			points, err := archive.NewBucket(b).Bases(s.w.Ctx, &archive.Subject{Key: "vm"}, silent)
			if err != nil {
				s.Fatal(err)
			}
			return len(points)
		}
		intact := bases()
		s.cutShort(s.objects("packs/227421abedabe5d2-0")[0]) // the records of the first backup
		if damaged := bases(); intact != 2 || damaged != 0 {
			s.Errorf("a run may continue %d backups, and %d after the damage", intact, damaged)
		}
	})
}
