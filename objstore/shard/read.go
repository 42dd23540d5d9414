package shard

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// TryRead is Read without waiting. It returns vfs.ErrWouldBlock unless the file is open and the
// page cache has the range.
func (d *Dir) TryRead(id ID, p []byte, off int64) error {
	s, open := d.Span(id, p, off)
	if !open {
		return vfs.ErrWouldBlock
	}
	defer s.Release()
	if readPages(s.file.File, id, s.file.seed, p, off, nowait) != nil {
		return vfs.ErrWouldBlock // Read finds the error again, and judges it
	}
	return nil
}

// Read reads a range of a shard, and verifies its checksums.
func (d *Dir) Read(id ID, p []byte, off int64) error {
	if err := id.CheckRange(off, len(p)); err != nil {
		return err
	}
	d.readers <- struct{}{}
	defer func() { <-d.readers }()
	if err := d.drive.Err(); err != nil {
		return err
	}
	f, changes := d.files.get(id)
	if f == nil {
		file, err := openShard(d.fs, d.storeDir, id)
		if err != nil {
			return d.blame(readError(id, err))
		}
		f = d.files.keep(id, file, changes, d.drive.OpenFilesMax())
	}
	defer f.release()
	mode := cached
	if len(p) >= directBytes && !f.heat.hot(len(p), int(id.Size)) {
		if readPages(f.File, id, f.seed, p, off, nowait) == nil {
			return nil
		}
		mode = direct
	}
	return d.blame(readPages(f.File, id, f.seed, p, off, mode))
}

const (
	// A read of this size that misses the page cache bypasses it. That spares the kernel a page
	// and a copy for each 4 KiB, and makes sequential reads 12 % faster (bench coded-read).
	// Smaller reads gain more from the kernel's readahead.
	directBytes = 256 << 10

	heatPeriod = 4 * time.Second
	heatReads  = 2 // of the whole shard within a period; further ones go through the page cache
)

// heat counts a file's recent large reads, so that a shard in frequent use still gets cached.
// Concurrent readers may confuse it, which costs only time.
type heat struct {
	since atomic.Int64 // UnixNano
	bytes atomic.Int64
}

// hot notes a read of n bytes of a shard of that size.
func (h *heat) hot(n, size int) bool {
	now := time.Now().UnixNano()
	if age := time.Duration(now - h.since.Load()); age < 0 || age > heatPeriod {
		h.since.Store(now)
		h.bytes.Store(0)
	}
	return h.bytes.Add(int64(n)) > heatReads*int64(size)
}

// ReadWhole reads a shard from the drive, past the page cache (store rule 14), and verifies its
// checksums.
func (d *Dir) ReadWhole(id ID) ([]byte, error) {
	if err := id.CheckRange(0, int(id.Size)); err != nil {
		return nil, err
	}
	if err := d.drive.Err(); err != nil {
		return nil, err
	}
	data := make([]byte, id.Size)
	if err := readOnce(d.fs, d.storeDir, id, data, 0, direct); err != nil {
		return nil, d.blame(err)
	}
	return data, nil
}

// blame returns the drive's error in place of a file's, if the whole drive has ended.
func (d *Dir) blame(err error) error {
	if err != nil && d.drive.Err() != nil {
		return d.drive.Err()
	}
	return err
}

// openFiles keeps files open between reads. When it is full, an arbitrary one is closed: reads of
// idle data have little locality.
type openFiles struct {
	mu      sync.Mutex // guards what follows
	files   map[ID]*openFile
	changes uint64 // counts replaced and deleted files
	closed  bool
}

// openFile is closed with its last reference.
type openFile struct {
	vfs.File
	seed uint32
	refs atomic.Int32
	next atomic.Int64 // the end of the last Span
	heat heat
}

func (f *openFile) release() {
	if f != nil && f.refs.Add(-1) == 0 {
		f.Close()
	}
}

// get returns the file with a reference, or nil and the argument for keep.
func (c *openFiles) get(id ID) (f *openFile, changes uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f = c.files[id]; f != nil {
		f.refs.Add(1)
	}
	return f, c.changes
}

// keep returns a file that was opened after get, with a reference. The file stays open for others
// unless it may have been replaced or deleted meanwhile.
func (c *openFiles) keep(id ID, file vfs.File, changes uint64, limit int) *openFile {
	f := &openFile{File: file, seed: id.seed()}
	f.refs.Store(1)
	var evicted []*openFile
	c.mu.Lock()
	if !c.closed && c.changes == changes && c.files[id] == nil {
		for other, o := range c.files {
			if len(c.files) < limit {
				break
			}
			delete(c.files, other)
			evicted = append(evicted, o)
		}
		if c.files == nil {
			c.files = map[ID]*openFile{}
		}
		c.files[id] = f
		f.refs.Add(1)
	}
	c.mu.Unlock()
	for _, o := range evicted {
		o.release()
	}
	return f
}

// forget is called after a file was replaced or deleted.
func (c *openFiles) forget(id ID) {
	c.mu.Lock()
	f := c.files[id]
	delete(c.files, id)
	c.changes++
	c.mu.Unlock()
	f.release()
}

func (c *openFiles) close() {
	c.mu.Lock()
	files := c.files
	c.files, c.closed = nil, true
	c.mu.Unlock()
	for _, f := range files {
		f.release()
	}
}
