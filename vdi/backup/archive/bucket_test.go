package archive_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// bucketSite is a cluster that backs up to a bucket.
type bucketSite struct {
	*site
	store   *buckettest.Store
	options bucket.Options
}

func withBucket(t *testing.T, f func(s *bucketSite)) {
	dir := t.TempDir()
	world.Run(t, world.Options{Nodes: 1, Groups: 1}, func(t *testing.T, w *world.World) {
		s := &bucketSite{site: newSite(t, w, dir), store: &buckettest.Store{Versioned: true}}
		s.options.Warn = s.warn
		f(s)
	})
}

func (s *bucketSite) tryVia(store bucket.Store, name string) (*archive.Done, error) {
	b, err := bucket.Write(s.w.Ctx, store, s.options)
	if err != nil {
		return nil, err
	}
	done, err := s.newRun(archive.NewBucket(b)).Disk(s.w.Ctx, name)
	time.Sleep(time.Second)
	return done, errors.Join(err, b.Close(s.w.Ctx))
}

func (s *bucketSite) run(name string) *archive.Done {
	s.Helper()
	done, err := s.tryVia(s.store, name)
	if err != nil {
		s.Fatal(err)
	}
	return done
}

func (s *bucketSite) archive() *archive.Bucket {
	s.Helper()
	b, err := bucket.Read(s.w.Ctx, s.store, s.options)
	if err != nil {
		s.Fatal(err)
	}
	return archive.NewBucket(b)
}

func (s *bucketSite) restores(name string, at time.Time, want string) {
	s.Helper()
	if _, err := archive.Restore(s.w.Ctx, s.archive(), s.target(), name, at, "restored"); err != nil {
		s.Fatal(err)
	}
	s.reads("restored", want)
	s.remove("restored")
}

// broken reads everything, and returns the damage.
func (s *bucketSite) broken() (all []error) {
	a := s.archive()
	folders, _ := a.Folders()
	for _, f := range folders {
		broken, err := a.Check(s.w.Ctx, f.Key, archive.Part{}, func(*archive.Point) {})
		if all = append(all, broken...); err != nil {
			s.Fatal(err)
		}
	}
	return all
}

func (s *bucketSite) objects(prefix string) []bucket.Object {
	list, _ := s.store.List(s.w.Ctx, prefix)
	return list
}

// fill writes length bytes to each of some objects, of which the first are random.
func (s *bucketSite) fill(name string, from, to int64, random, length int) {
	d := s.w.Machine(0).Disk(name)
	defer d.Close()
	data := make([]byte, length)
	for object := from; object < to; object++ {
		rand.NewChaCha8([32]byte{byte(object), byte(from), byte(to)}).Read(data[:random])
		if _, err := d.WriteAt(data, object*client.ObjectSize); err != nil {
			s.Fatal(err)
		}
	}
}

func TestSecondRunFindsTheBucketBusy(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.store.Retention = time.Hour // locks can only be hidden
		errs := make([]error, 3)
		var holders atomic.Int32
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() {
				var b *bucket.Bucket
				if b, errs[i] = bucket.Write(s.w.Ctx, s.store, bucket.Options{}); errs[i] == nil {
					holders.Add(1)
					time.Sleep(2 * time.Minute)
					b.Close(s.w.Ctx)
				}
			})
		}
		wg.Wait()
		if holders.Load() != 1 || !errors.Is(errors.Join(errs...), archive.ErrBusy) {
			s.Errorf("%d runs got the lock: %v", holders.Load(), errs)
		}
		s.create("vm", "one")
		s.run("vm")
		if len(s.warnings) > 0 {
			s.Errorf("the lock was not released: %q", s.warnings)
		}
	})
}

// TestSuspendedRun stops a run before each of its requests in turn. Another run takes over, backs
// up and thins, and then the first one continues as if it still held the lock.
func TestSuspendedRun(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.create("vm", "first")
		s.fill("vm", 1, 2, 4096, 4096)
		s.run("vm")
		for at, reached := int32(1), true; reached; at++ {
			s.write("vm", 0, "suspended")
			var calls atomic.Int32
			suspended, resume, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
			go func() {
				_, err := s.tryVia(buckettest.Hooked{Store: s.store, Hook: func(_, _ string, call func() error) error {
					n := calls.Add(1)
					if n == at {
						close(suspended)
					}
					if n >= at {
						<-resume
					}
					return call()
				}}, "vm")
				ended <- err
			}()
			select {
			case <-suspended:
			case <-ended:
				reached = false
			}
			word := fmt.Sprint("other ", at)
			s.write("vm", 0, word)
			s.run("vm")
			if close(resume); reached {
				<-ended
			}
			if broken := s.broken(); len(broken) > 0 {
				s.Fatalf("suspended at request %d: %v", at, broken)
			}
			s.restores("vm", newest, word)
			s.archive().WarnOfOrphans(s.w.Ctx, func(text string) { s.Fatalf("suspended at request %d: %s", at, text) })
		}
	})
}

// TestF5DeleteSparesHeldBackups: a restore of a clone needs its backup, and the parent of that.
func TestF5DeleteSparesHeldBackups(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.create("template", "shared")
		s.w.Snapshot("template", "gold")
		s.do(state.Command{CloneVDI: &state.CloneVDI{Name: "template", Snap: "gold", New: "vm"}})
		s.run("vm")
		to := s.target()
		now := &archive.Now{From: s.archive(), Source: "s3://b", Filler: fill.New(s.w.Ctx, staging.On(to.Client, to.Propose), fill.Options{}), Ended: func(*state.VDI, error) {}}
		h, err := now.Restore(s.w.Ctx, to, "vm", archive.Latest, "new")
		if err != nil {
			s.Fatal(err)
		}
		remove := func(key string) error {
			b, err := bucket.Write(s.w.Ctx, s.store, s.options)
			if err != nil {
				return err
			}
			_, _, err = archive.NewBucket(b).Delete(s.w.Ctx, key, func(time.Time, bool) bool { return true })
			return errors.Join(err, b.Close(s.w.Ctx))
		}
		for _, key := range []string{"vm", archive.ParentKey(h.Parent)} {
			if err := remove(key); !errors.Is(err, archive.ErrHeld) {
				s.Errorf("%s during the restore: %v", key, err)
			}
		}
		now.Filler.Wait()
		if err := remove("vm"); err != nil {
			s.Errorf("after the restore: %v", err)
		}
		s.reads("new", "shared")
	})
}

// TestObjectLock: a backup outlives whatever its own credentials can do, including the data that it
// shares with older backups and with the snapshot that it was cloned from.
func TestObjectLock(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		const day = 24 * time.Hour
		s.options.Lock, s.options.Key = 10*day, testKey(s.site)
		s.store.Skew = 365 * day // this host's clock is wrong
		s.create("template", "shared")
		s.w.Snapshot("template", "gold")
		for _, name := range []string{"vm", "sibling"} {
			s.do(state.Command{CloneVDI: &state.CloneVDI{Name: "template", Snap: "gold", New: name}})
		}
		s.write("vm", 4<<20, "own")
		s.run("vm")
		s.store.Skew += 9 * day
		if done := s.run("vm"); done.Points != 2 {
			s.Errorf("a locked backup was deleted: %+v", done)
		}
		s.store.Skew += 9 * day
		for _, o := range s.objects("") {
			s.store.Delete(s.w.Ctx, o.Key, o.Version)
			if len(s.objects(o.Key)) > 0 {
				s.store.Put(s.w.Ctx, o.Key, []byte("garbage"), time.Time{})
				s.store.Delete(s.w.Ctx, o.Key, "")
			}
		}
		s.restores("vm", newest, "shared")
		if broken := s.broken(); len(broken) > 0 {
			s.Error(broken)
		}
		s.store.Skew += 9 * day
		if done := s.run("vm"); done.Full || done.Points != 1 {
			s.Errorf("after the locks have ended: %+v", done)
		}
	})
}

func TestEncryptedBucket(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.options.Key = testKey(s.site)
		s.create("payroll", "")
		s.fill("payroll", 0, 1, 4096, 4096)
		plain := []byte(s.read("payroll", 0))
		s.run("payroll")
		for _, o := range s.objects("") {
			body, _ := s.store.Get(s.w.Ctx, o.Key, "", 0, 0)
			if zstdMagic := []byte("\x28\xb5\x2f\xfd"); bytes.Contains(body, plain) || bytes.Contains(body, zstdMagic) || strings.Contains(o.Key+string(body), "payroll") {
				s.Errorf("%s is readable", o.Key)
			}
		}
		s.restores("payroll", newest, string(plain))
		if _, err := bucket.Write(s.w.Ctx, s.store, bucket.Options{}); !errors.Is(err, bucket.ErrNeedsKey) {
			s.Errorf("without a key: %v", err)
		}
		other := crypt.Source{Path: s.dir + "/other"}
		os.WriteFile(other.Path, bytes.Repeat([]byte("o"), 32), 0o600)
		if _, err := bucket.Read(s.w.Ctx, s.store, bucket.Options{Key: other}); err == nil || !strings.Contains(err.Error(), "wrong key") {
			s.Errorf("with another key: %v", err)
		}
		s.store, s.options.Key = &buckettest.Store{}, crypt.Source{}
		s.run("payroll")
		if _, err := bucket.Write(s.w.Ctx, s.store, bucket.Options{Key: other}); !errors.Is(err, bucket.ErrNotEncrypted) {
			s.Errorf("a key for a plain archive: %v", err)
		}
	})
}

// TestDamagedBucket damages each point and pack in turn. No restore yields wrong bytes, check finds
// the damage, and the next run does not build on it.
func TestDamagedBucket(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.create("vm", "data")
		for i := range 3 { // the records, the index, the point
			s.store = &buckettest.Store{}
			s.run("vm")
			o := slices.Concat(s.objects("packs/"), s.objects("points/"))[i]
			s.store.Flip(o.Key, int(o.Size)/2)
			if _, err := archive.Restore(s.w.Ctx, s.archive(), s.target(), "", newest, "restored"); !errors.Is(err, backup.ErrDamaged) {
				s.Errorf("restore with damage in %s: %v", o.Key, err)
			}
			if len(s.broken()) != 1 {
				s.Errorf("check does not find the damage in %s", o.Key)
			}
			packs := s.objects("packs/")
			if !s.run("vm").Full {
				s.Errorf("a run continued the damaged %s", o.Key)
			}
			s.restores("vm", newest, "data")
			for _, pack := range packs {
				if len(s.objects(pack.Key)) == 0 {
					s.Errorf("%s of the damaged backup was deleted", pack.Key)
				}
			}
		}
		s.warned("no space is freed")
	})
}

// TestUnreadableNewestPoint: a restore does not silently take an older backup.
func TestUnreadableNewestPoint(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.rule = "9 daily"
		s.create("vm", "old")
		s.run("vm")
		s.run("vm")
		s.store.Flip(s.objects("points/")[1].Key, 20)
		if _, err := archive.Restore(s.w.Ctx, s.archive(), s.target(), "vm", newest, "restored"); !errors.Is(err, backup.ErrDamaged) {
			s.Error(err)
		}
	})
}

func TestInterruptedUploadContinues(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.options.PackBytes = 1024 // a checkpoint after every 8 objects
		s.w.Create("vm", 40*client.ObjectSize)
		s.fill("vm", 0, 40, 4096, 4096)
		var packs atomic.Int32
		counted := buckettest.Hooked{Store: s.store, Hook: func(op, key string, call func() error) error {
			if op == "Put" && strings.HasPrefix(key, "packs/") && packs.Add(1) == 35 {
				return errInjected
			}
			return call()
		}}
		if _, err := s.tryVia(counted, "vm"); !errors.Is(err, errInjected) {
			s.Fatal(err)
		}
		if _, err := s.tryVia(counted, "vm"); err != nil || packs.Load() > 65 {
			s.Errorf("%d packs were uploaded for 40 objects: %v", packs.Load(), err)
		}
		s.restores("vm", newest, s.read("vm", 0))
	})
}

// TestSpaceIsReclaimed: packs of which little is needed do not stay for ever.
func TestSpaceIsReclaimed(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		const objects, bytes = 6, 64 << 10
		s.w.Create("vm", objects*client.ObjectSize)
		for from := range int64(objects) { // each run's pack holds one object that is never overwritten
			s.fill("vm", from, objects, bytes, client.ObjectSize)
			s.run("vm")
		}
		if stored := s.store.Bytes(); stored > 2*objects*bytes {
			s.Errorf("%d bytes are stored for %d", stored, objects*bytes)
		}
		s.restores("vm", newest, s.read("vm", 0))
	})
}

// TestRestoreOfARemovedBackup: a reader that a run overtakes delivers no other backup.
func TestRestoreOfARemovedBackup(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.create("vm", "old")
		s.run("vm")
		stale := s.archive()
		s.write("vm", 0, "new")
		s.dropSnapshots("vm")
		s.run("vm")
		ctx, cancel := context.WithTimeout(s.w.Ctx, time.Minute)
		defer cancel()
		if _, err := archive.Restore(ctx, stale, s.target(), "vm", newest, "restored"); !errors.Is(err, os.ErrNotExist) {
			s.Fatal(err)
		}
		s.has("vm")
	})
}
