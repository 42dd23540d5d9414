package objstore

import (
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// segment is one file of the journal. It is written with zeros once, and
// then used again and again under new generations (rule 5).
type segment struct {
	index int // its number among the files; table cells in memory point by it
	f     vfs.File
	gen   uint32 // of its present use; guarded by journal.mu
}

func segmentName(dir string, index int) string {
	return filepath.Join(dir, "journal", fmt.Sprintf("%03d", index))
}

func segmentIndex(name string) (int, bool) {
	n, err := strconv.Atoi(name)
	return n, err == nil && n >= 0 && fmt.Sprintf("%03d", n) == name
}

// createSegment makes a segment of zeros, durable with its name.
func createSegment(fs vfs.FS, dir string, index int, size int64) (*segment, error) {
	name := segmentName(dir, index)
	f, err := fs.Create(name)
	if err != nil {
		return nil, err
	}
	vfs.WriteInPlace(f)
	zeros := make([]byte, min(size, 1<<20))
	for off := int64(0); off < size && err == nil; off += int64(len(zeros)) {
		_, err = f.WriteAt(zeros[:min(int64(len(zeros)), size-off)], off)
		// One large sync would hold up the flushes beside it.
		if end := off + int64(len(zeros)); err == nil && end < size && end%journalSyncBytes == 0 {
			err = f.Datasync()
		}
	}
	if err == nil {
		err = f.Datasync()
	}
	if err == nil {
		err = fs.SyncDir(filepath.Dir(name))
	}
	if err != nil {
		f.Close()
		fs.Remove(name)
		return nil, err
	}
	return &segment{index: index, f: f}, nil
}

// segmentLoop is the goroutine that makes segments before they are needed.
func (j *journal) segmentLoop() {
	s := j.s
	defer s.wg.Done()
	for {
		select {
		case <-s.disk.ended:
			return
		case <-j.wake:
		}
		if err := j.addSegment(); err != nil && s.Err() == nil {
			s.log.Warn("cannot create a journal segment", "dir", s.cfg.Dir, "error", err,
				"next", "check this drive: `sheep node disk list`, `dmesg`")
		}
	}
}

// addSegment makes one if none is free and the bound allows it.
func (j *journal) addSegment() error {
	s := j.s
	index := -1
	j.mu.Lock()
	if len(j.free) == 0 {
		for i := range j.segs {
			if j.segs[i].Load() == nil {
				index = i
				break
			}
		}
	}
	if j.building = index >= 0; !j.building {
		j.changed.Broadcast()
	}
	j.mu.Unlock()
	if index < 0 {
		return nil
	}
	var seg *segment
	var err error
	if s.Space().Free > 2*s.cfg.SegmentBytes {
		s.fs.Remove(segmentName(s.cfg.Dir, index))
		seg, err = createSegment(s.fs, s.cfg.Dir, index, s.cfg.SegmentBytes)
	}
	j.mu.Lock()
	if seg != nil {
		j.segs[index].Store(seg)
		j.free = append(j.free, seg)
		j.made.Add(1)
	}
	j.building, j.refused = false, vfs.NoRoom(err)
	j.changed.Broadcast()
	j.mu.Unlock()
	if err != nil {
		return s.writeError("create journal segment", err)
	}
	return nil
}
