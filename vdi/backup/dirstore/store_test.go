package dirstore

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

func TestConformance(t *testing.T) { buckettest.Conform(t, New(t.TempDir()), false) }

func TestReadingBackTakesNoBandwidth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx, begin := New(t.TempDir()), flow.Limit(t.Context(), 1<<20), time.Now()
		for _, key := range []string{"a", "b"} {
			if _, err := s.Put(ctx, key, make([]byte, 1<<20), time.Time{}); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(begin); took.Round(time.Second/2) != 2*time.Second {
			t.Errorf("2 MiB at 1 MiB/s took %v", took)
		}
	})
}

func TestFullXFSTakesALock(t *testing.T) {
	tier.Long(t)
	dir, image := t.TempDir(), filepath.Join(t.TempDir(), "image")
	mount := exec.Command("sh", "-c", `truncate -s 300M "$0" && mkfs.xfs -q "$0" && mount -o loop "$0" "$1"`, image, dir)
	if out, err := mount.CombinedOutput(); err != nil {
		t.Skipf("the test needs root and XFS: %v: %s", err, out)
	}
	defer exec.Command("umount", dir).Run()
	s := New(dir)
	if _, err := s.Put(t.Context(), "packs/one", []byte("data"), time.Time{}); err != nil {
		t.Fatal(err)
	}
	for n, bytes := 0, 64<<20; bytes > 0; n++ {
		if os.WriteFile(filepath.Join(dir, strconv.Itoa(n)), make([]byte, bytes), 0o600) != nil {
			bytes /= 16
		}
	}
	if err := s.put(t.Context(), "locks/run", nil); !full(err) {
		t.Fatalf("the file system is not full: %v", err)
	}
	if _, err := s.Put(t.Context(), "locks/run", nil, time.Time{}); err != nil {
		t.Error(err)
	}
}

func TestCompare(t *testing.T) {
	for _, stored := range []string{"", "ab", "abc", "abd", "abcd"} {
		if err := compare(strings.NewReader(stored), []byte("abc")); (err == nil) != (stored == "abc") {
			t.Errorf("%q: %v", stored, err)
		}
	}
}

func TestMissingDirectoryIsNotCreated(t *testing.T) {
	s := New(filepath.Join(t.TempDir(), "unmounted"))
	_, put := s.Put(t.Context(), "locks/run", nil, time.Time{})
	if _, list := s.List(t.Context(), "points/"); !errors.Is(put, fs.ErrNotExist) || !errors.Is(list, fs.ErrNotExist) {
		t.Errorf("%v; %v", put, list)
	}
}

func TestListingOmitsNoPoint(t *testing.T) {
	dir, elsewhere := t.TempDir(), t.TempDir()
	s := New(dir)
	s.Put(t.Context(), "points/a/one", nil, time.Time{})
	os.WriteFile(filepath.Join(dir, "points", ".DS_Store"), nil, 0o600)
	os.WriteFile(filepath.Join(elsewhere, "two"), nil, 0o600)
	os.Symlink(elsewhere, filepath.Join(dir, "points", "b"))
	if list, err := s.List(t.Context(), "points/"); err != nil || len(list) != 2 || list[1].Key != "points/b/two" {
		t.Errorf("with a link: %+v, %v", list, err)
	}
	os.RemoveAll(elsewhere)
	if list, err := s.List(t.Context(), "points/"); err == nil {
		t.Errorf("with a broken link: %+v", list)
	}
}

func TestAbandonedFilesAreDeleted(t *testing.T) {
	dir := t.TempDir()
	for name, age := range map[string]time.Duration{".part-old": 2 * abandonedAfter, ".part-busy": time.Hour, "other": 2 * abandonedAfter} {
		os.WriteFile(filepath.Join(dir, name), nil, 0o600)
		os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Now().Add(-age))
	}
	New(dir).Put(t.Context(), "key", nil, time.Time{})
	if entries, _ := os.ReadDir(dir); len(entries) != 3 || entries[0].Name() != ".part-busy" {
		t.Errorf("%v", entries)
	}
}
