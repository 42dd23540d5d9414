package objstore

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A read that misses the page cache must leave the drive alone: its readahead would wait for a
// drive that hangs, in a goroutine that serves the other drives too.
func TestReadNowaitStartsNoReadahead(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	w, page := newWatch(nil, &Config{}), int64(os.Getpagesize())
	f, err := watchedFS{vfs.OS{}, w}.Create(filepath.Join(t.TempDir(), "file"))
	check(err)
	defer f.Close()
	_, err = f.WriteAt(make([]byte, 64*page), 0)
	check(err)
	check(f.Datasync())
	check(f.Forget(0, 64*page))
	p := make([]byte, page)
	_, err = f.WriteAt(p, 0) // only this page is cached
	check(err)
	uncached := func(n int64) bool { return vfs.Misses(f.(*watchedFile).File, n*page, page) }
	if _, err := f.ReadNowait(p, 0); err != nil || !uncached(1) {
		t.Skip("the test needs cachestat, and a file system with RWF_NOWAIT")
	}
	miss := func(when string, off int64) {
		t.Helper()
		if _, err := f.ReadNowait(p, off); err != vfs.ErrWouldBlock || !uncached((off+page-1)/page) {
			t.Fatalf("%s, an uncached read at %d used the drive: %v", when, off, err)
		}
	}
	miss("at first", 9*page)
	miss("with a cached page", 1)

	for range hitsTrusted {
		_, err = f.ReadNowait(p, 0)
		check(err)
	}
	if w.hits.Load() != hitsTrusted || w.busy.Load() != 0 {
		t.Errorf("cached reads of an idle drive are still probed: %d hits, %d calls", w.hits.Load(), w.busy.Load())
	}
	call := w.enter(callSync, new("file"))
	miss("while the drive is busy", 20*page)
	call.leave()
	miss("after a miss", 30*page)
}
