package objstore

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// The catalog and the journal cannot tell that their own end is missing. So the file "reach" says
// how far both have come (rule 35). It only ever states what is durable already, so an old record
// is still true. The file has three pages, each with one record:
//
//	 0  magic      u32   "SRE1"
//	 4  crc        u32   CRC-32C of bytes 8..32, seeded with the store's tag
//	 8  checkpoint u64   the catalog has this one
//	16  synced     u64   the journal is durable up to this position
//	24  durable    u64   and up to this one, so are the files of its large writes
//
// The first page is written before a sync is answered, and is not synced itself: it covers the
// death of the process. The other two are written and synced by turns, so that a power cut tears
// at most one of them.
type reach struct {
	checkpoint      uint64
	synced, durable pos
}

const (
	reachMagic = 0x31455253
	reachBytes = 32
	reachPages = 3
	// reachLag is how long a record waits for its sync, and so bounds these syncs to one a second.
	reachLag = time.Second
)

func (r reach) encode(b []byte, tag uint32) []byte {
	binary.LittleEndian.PutUint32(b, reachMagic)
	binary.LittleEndian.PutUint64(b[8:], r.checkpoint)
	binary.LittleEndian.PutUint64(b[16:], uint64(r.synced))
	binary.LittleEndian.PutUint64(b[24:], uint64(r.durable))
	binary.LittleEndian.PutUint32(b[4:], crcUpdate(tag, b[8:reachBytes]))
	return b
}

func parseReach(b []byte, tag uint32) (r reach, ok bool) {
	le := binary.LittleEndian
	if len(b) < reachBytes || le.Uint32(b) != reachMagic || le.Uint32(b[4:]) != crcUpdate(tag, b[8:reachBytes]) {
		return r, false
	}
	return reach{le.Uint64(b[8:]), pos(le.Uint64(b[16:])), pos(le.Uint64(b[24:]))}, true
}

// with is what two records say together.
func (r reach) with(o reach) reach {
	return reach{max(r.checkpoint, o.checkpoint), max(r.synced, o.synced), max(r.durable, o.durable)}
}

// tag tells this store's files from those of another. It is never 0.
func (id Identity) tag() uint32 { return Checksum([]byte(id.Disk)) | 1 }

// reachFile keeps the file.
type reachFile struct {
	found  reach       // by Open
	wanted atomic.Bool // the store is at reachLevel
	exists atomic.Bool // f is set, and does not change any more
	f      vfs.File
	wake   chan struct{}

	noting ioMutex // guards what follows
	now    reach
	page   [BlockSize]byte

	saving ioMutex // guards what follows; taken before noting
	saved  reach
	turn   int64 // 0 or 1: the synced page that is written next
}

func (s *Store) reachName() string { return filepath.Join(s.cfg.Dir, "reach") }

// loadReach reads the file. One that is missing, or has no valid record, is no error here.
func (s *Store) loadReach() error {
	f, err := s.fs.Open(s.reachName())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	r := &s.reach
	var valid [reachPages]bool
	for i := range valid {
		b := alignedBuffer(BlockSize)
		n, failed := f.ReadDirect(b, int64(i)*BlockSize)
		if failed != nil && failed != io.EOF {
			err = failed
		} else if one, ok := parseReach(b[:n], s.tag); ok {
			r.found, valid[i] = r.found.with(one), true
		}
	}
	if valid == [reachPages]bool{} {
		f.Close()
		return err
	}
	if r.f, r.now = f, r.found; valid[1] { // it may be the only valid one
		r.turn = 1
	}
	r.wanted.Store(true)
	r.exists.Store(true)
	return nil
}

// noteReach records what has just become durable. An error has ended the disk.
func (s *Store) noteReach(checkpoint uint64) error {
	r := &s.reach
	if !s.opened.Load() { // until Open has ended, the journal's positions may be those of a new one
		return nil
	}
	r.noting.Lock()
	defer r.noting.Unlock()
	was := r.now
	r.now = was.with(reach{checkpoint, pos(s.journal.synced.Load()), pos(s.journal.durable.Load())})
	if r.now == was || !r.exists.Load() {
		return nil
	}
	poke(r.wake)
	if _, err := r.f.WriteAt(r.now.encode(r.page[:], s.tag), 0); err != nil && !vfs.NoRoom(err) {
		return s.disk.fail("write "+s.reachName(), err)
	}
	return nil
}

// saveReach makes the last record durable, and creates the file if that is due.
func (s *Store) saveReach() error {
	r := &s.reach
	r.saving.Lock()
	defer r.saving.Unlock()
	r.noting.Lock()
	now := r.now
	r.noting.Unlock()
	switch {
	case s.Err() != nil || !r.wanted.Load():
		return s.Err()
	case !r.exists.Load():
		return s.createReach(now)
	case now == r.saved:
		return nil
	}
	if _, err := r.f.WriteAt(now.encode(make([]byte, BlockSize), s.tag), (1+r.turn)*BlockSize); vfs.NoRoom(err) {
		return err
	} else if err != nil {
		return s.disk.fail("write "+s.reachName(), err)
	}
	r.saved, r.turn = now, 1-r.turn
	return s.syncFailed(r.f.Datasync())
}

// createReach makes the file. From the next checkpoint on, the catalog says that it must exist.
func (s *Store) createReach(now reach) error {
	b := make([]byte, reachPages*BlockSize)
	for i := range reachPages {
		now.encode(b[i*BlockSize:], s.tag)
	}
	err := durable.Replace(s.fs, s.reachName(), b)
	if err == nil {
		s.reach.f, err = s.fs.Open(s.reachName())
	}
	if err != nil {
		return s.writeError("create "+s.reachName(), err)
	}
	s.reach.saved = now
	s.reach.exists.Store(true)
	poke(s.reach.wake) // for what was noted meanwhile
	return nil
}

// reachLoop is the goroutine that makes the reach durable, and what groups know to be flushed.
func (s *Store) reachLoop() {
	for {
		if errors.Join(s.saveFlushed(), s.saveReach()) != nil { // there is no room yet
			poke(s.reach.wake)
		} else {
			select {
			case <-s.disk.ended:
				return
			case <-s.reach.wake:
			}
			if !s.reach.exists.Load() {
				continue
			}
		}
		select {
		case <-s.disk.ended:
			return
		case <-time.After(reachLag):
		}
	}
}
