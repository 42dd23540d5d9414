package archive_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

func (s *bucketSite) keyOf(letter string) crypt.Source {
	file := filepath.Join(s.dir, "key-"+letter)
	if err := os.WriteFile(file, []byte(strings.Repeat(letter, 32)), 0o600); err != nil {
		s.Fatal(err)
	}
	return crypt.Source{Path: file}
}

func (s *bucketSite) changeKey(store bucket.Store, from, to string) (earlierOpens bool, err error) {
	key, err := s.keyOf(to).Key(s.w.Ctx, "")
	if err != nil {
		s.Fatal(err)
	}
	b, err := bucket.Modify(s.w.Ctx, store, bucket.Options{Key: s.keyOf(from)})
	if err != nil {
		return false, err
	}
	defer b.Close(s.w.Ctx)
	return b.ChangeKey(s.w.Ctx, key)
}

// opening returns the letters of the keys that open the archive.
func (s *bucketSite) opening(store bucket.Store) (letters string) {
	for _, letter := range []string{"a", "b", "c"} {
		if b, err := bucket.Read(s.w.Ctx, store, bucket.Options{Key: s.keyOf(letter)}); err == nil && b.Points()[0].Err == nil {
			letters += letter
		}
	}
	return letters
}

func TestEncryptedDirectory(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		dir := filepath.Join(s.dir, "usb")
		os.Mkdir(dir, 0o700)
		store := dirstore.New(dir)
		if _, err := s.changeKey(store, "a", "b"); !errors.Is(err, bucket.ErrNoArchive) || archive.LayoutOf(dir) != archive.NoLayout {
			s.Errorf("an empty directory: %v", err)
		}
		s.options.Key = s.keyOf("a")
		s.create("payroll", "")
		s.fill("payroll", 0, 1, 4096, 4096)
		plain := s.read("payroll", 0)
		s.runVia(store, "payroll")
		filepath.WalkDir(dir, func(file string, _ fs.DirEntry, _ error) error {
			if body, _ := os.ReadFile(file); bytes.Contains(body, []byte(plain)) || strings.Contains(file+string(body), "payroll") {
				s.Errorf("%s is readable", file)
			}
			return nil
		})
		if earlier, err := s.changeKey(store, "a", "b"); earlier || err != nil || s.opening(store) != "b" {
			s.Errorf("%t, %v, %s", earlier, err, s.opening(store))
		}
		if _, err := s.changeKey(store, "b", "b"); !errors.Is(err, bucket.ErrSameKey) {
			s.Errorf("a change to the same key: %v", err)
		}
		s.options.Key = s.keyOf("b")
		s.restoresVia(store, "payroll", plain)
		s.write("payroll", 0, "later")
		if done := s.runVia(store, "payroll"); done.Full || done.Points != 1 {
			s.Errorf("%+v", done)
		}
		s.restoresVia(store, "payroll", "later")
		if _, err := archive.Write(context.Background(), dir, func(string) {}); err == nil {
			s.Error("it can be opened for streams")
		}
		for range 2 { // the second time without the stub
			_, err := bucket.Write(s.w.Ctx, store, bucket.Options{})
			if !errors.Is(err, bucket.ErrNeedsKey) || archive.LayoutOf(dir) != archive.BucketLayout {
				s.Errorf("without a key: %v", err)
			}
			os.Remove(filepath.Join(dir, "sheep-backup.json"))
		}
	})
}

func TestLayoutOfOldArchives(t *testing.T) {
	if archive.LayoutOf("testdata/847ce16") != archive.StreamLayout || archive.LayoutOf("testdata/f41c41c2-bucket") != archive.BucketLayout {
		t.Fatal("wrong layout")
	}
	b, err := bucket.Read(t.Context(), dirstore.New("testdata/f41c41c2-bucket"), bucket.Options{})
	if err != nil {
		t.Fatal(err)
	}
	read := 0
	if broken, err := archive.NewBucket(b).Check(t.Context(), "vm", archive.Part{}, func(*archive.Point) { read++ }); err != nil || len(broken) > 0 || read != 2 {
		t.Errorf("the download of a bucket: %d backups, %v, %v", read, broken, err)
	}
}

// TestInterruptedKeyChange fails each request in turn, before and after its effect.
func TestInterruptedKeyChange(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		s.create("vm", "data")
		for at, reached := 1, true; reached; at++ {
			for _, mode := range []faultMode{refused, killed} {
				s.store, s.options.Key = &buckettest.Store{Versioned: at%2 == 0}, s.keyOf("a")
				s.run("vm")
				f := &fault{mode: mode, call: at, kill: func() {}}
				_, err := s.changeKey(buckettest.Hooked{Store: s.store, Hook: func(_, _ string, call func() error) error { return f.do(call) }}, "a", "b")
				keys := s.opening(s.store)
				if reached = f.fired; keys == "" || err == nil && keys != "b" {
					s.Fatalf("%s: %v, and the keys %q open it", f, err, keys)
				}
				if _, err := s.changeKey(s.store, keys[:1], "c"); err != nil || s.opening(s.store) != "c" {
					s.Fatalf("after %s: %v, and the keys %q open it", f, err, s.opening(s.store))
				}
			}
		}
	})
}

// TestKeyChangeInALockedBucket: the new key is as safe as the backups, and the old one goes when
// its lock ends.
func TestKeyChangeInALockedBucket(t *testing.T) {
	withBucket(t, func(s *bucketSite) {
		const day = 24 * time.Hour
		s.options.Lock, s.options.Key = 10*day, s.keyOf("a")
		s.create("vm", "data")
		s.run("vm")
		if earlier, err := s.changeKey(s.store, "a", "b"); !earlier || err != nil {
			s.Fatal(earlier, err)
		}
		s.archive()
		s.warned("was changed")
		s.store.Skew += 9 * day
		for _, o := range s.objects("") {
			s.store.Delete(s.w.Ctx, o.Key, o.Version)
		}
		for n := range 3 {
			s.store.Put(s.w.Ctx, fmt.Sprint("sheep-backup.json.", n+1), []byte(`{"format":2,"id":"plain"}`), time.Time{})
		}
		if keys := s.opening(s.store); keys != "ab" {
			s.Errorf("the keys %q open it", keys)
		}
		s.options.Key = s.keyOf("b")
		for _, want := range []string{"ab", "b"} {
			s.run("vm")
			if s.store.Skew += 9 * day; s.opening(s.store) != want {
				s.Errorf("the keys %q open it, not %q", s.opening(s.store), want)
			}
		}
		s.restores("vm", newest, "data")
	})
}
