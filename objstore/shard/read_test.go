package shard

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// directCounter counts the reads that bypass the page cache.
type directCounter struct {
	vfs.FS
	reads int
}

func (c *directCounter) Open(name string) (vfs.File, error) {
	f, err := c.FS.Open(name)
	return countedFile{f, c}, err
}

type countedFile struct {
	vfs.File
	c *directCounter
}

func (f countedFile) ReadDirect(p []byte, off int64) (int, error) {
	f.c.reads++
	return f.File.ReadDirect(p, off)
}

func TestLargeReadsBypassThePageCacheUntilAShardIsHot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		drive := newFS(t, 1)
		id, data := sample(1, directBytes)
		must(t, load(t, drive, storeDir).Put(id, data))
		counter := &directCounter{FS: drive}
		d := load(t, counter, storeDir)
		expect := func(what string, n int, want ...bool) {
			t.Helper()
			var direct []bool
			for range want {
				p, before := make([]byte, n), counter.reads
				if err := d.Read(id, p, 0); err != nil || !bytes.Equal(p, data[:n]) {
					t.Fatalf("%s: the bytes differ, or: %v", what, err)
				}
				direct = append(direct, counter.reads > before)
			}
			if !slices.Equal(direct, want) {
				t.Errorf("%s: direct reads %v, want %v", what, direct, want)
			}
			time.Sleep(2 * heatPeriod)
		}
		expect("cached", directBytes, false)
		drive.SetUncached(true)
		expect("small", directBytes-1, false)
		expect("frequent", directBytes, true, true, false, false)
		expect("after a rest", directBytes, true)

		must(t, drive.Flip(Path(storeDir, id), 8*directBytes))
		if err := d.Read(id, data, 0); !errors.Is(err, ErrCorrupt) {
			t.Errorf("a direct read of a rotten page: %v", err)
		}
	})
}
