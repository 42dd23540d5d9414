package objstore

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Every error of a call to the drive passes through this file before its caller sees it (rule 32).
// It takes out the troubles that a caller would mistake for lasting damage:
//
//   - A shortage of the process is waited out. Only a call that needs a new descriptor returns it,
//     because its caller may hold the files that have to be closed.
//   - A failed read is a bad sector only if the drive still reads something else. Otherwise the
//     drive has failed as a whole, and no block or table is recorded as bad.
//   - A file that is not found is lost only if the rest of the store is there. Otherwise the drive
//     was unmounted or hidden, or its file system is damaged, and it has failed as well.
//
// A sync of a file is never repeated, whatever its error: the pages may be gone (rule 8).

const (
	shortageHasty = 3 // attempts that follow each other at once
	shortagePause = 100 * time.Millisecond
)

// judge says whether a failed call is to be made again, or else what its error is. try counts the
// earlier attempts.
func (w *watch) judge(c diskCall, name string, err error, try int) (again bool, _ error) {
	s := w.store
	switch {
	case s == nil || s.Err() != nil:
	case vfs.Shortage(err):
		return s.awaitSupply(c, err, try), err
	case c == callOpen && errors.Is(err, fs.ErrNotExist) && s.opened.Load():
		if s.isGone() {
			return false, s.disk.fail("open "+name, errGone)
		}
		s.notFound(name)
	case (c == callRead || c == callOpen || c == callReadDir || c == callSize) && (vfs.DriveError(err) || vfs.Timeout(err)):
		if s.readsNothing() {
			return false, s.disk.fail(callNames[c]+" "+name, err)
		}
	}
	return false, err
}

// awaitSupply makes room after a shortage, and reports whether the call is to be made again.
func (s *Store) awaitSupply(c diskCall, err error, try int) bool {
	switch c {
	case callSync, callWriteBack, callWriteBehind, callWillRead, callForget, callStatfs, callClose:
		return false
	}
	s.closeSome()
	if !s.opened.Load() {
		if try >= shortageHasty { // replay must not take it for a torn journal
			s.disk.end(err)
		}
		return try < shortageHasty
	}
	s.sync.mu.Lock()
	if len(s.sync.files) > 0 {
		s.wantRound() // files stay open until they are synced
	}
	s.sync.mu.Unlock()
	switch {
	case c == callOpen || c == callCreate || c == callReadDir:
		return false
	case try < shortageHasty:
		return true
	case try == shortageHasty && s.disk.firstShortage():
		s.log.Warn("this node lacks open files or memory; calls to a drive are waiting", "dir", s.cfg.Dir, "error", err,
			"next", "see `sheep cluster doctor`")
	}
	select {
	case <-time.After(shortagePause):
		return !s.disk.closing()
	case <-s.disk.ended:
		return false
	}
}

// firstShortage is true once a minute at most.
func (d *disk) firstShortage() bool {
	now, last := time.Now(), d.shortage.Load()
	return (last == nil || now.Sub(*last) > time.Minute) && d.shortage.CompareAndSwap(last, &now)
}

var errGone = errors.New("the directory no longer holds the store: its drive is unmounted, or hidden by another mount")

// isGone reports whether the directory lacks two files that every store has.
func (s *Store) isGone() bool {
	for _, name := range []string{"identity", "catalog"} {
		name = filepath.Join(s.cfg.Dir, name)
		_, err := doOnce(s.disk.watch, callOpen, &name, func() (int, error) {
			f, err := s.cfg.FS.Open(name)
			if err == nil {
				f.Close()
			}
			return 0, err
		}, nil)
		if !errors.Is(err, fs.ErrNotExist) {
			return false
		}
	}
	return true
}

// TestWrite writes and syncs a file without a name. An error ends the store as that of any write
// does, which Err then shows.
func (s *Store) TestWrite() {
	if err := vfs.Probe(s.fs, filepath.Join(s.cfg.Dir, "obj")); err != nil {
		s.writeError("write a test file", err)
	}
}

// readsNothing reports whether the drive fails to read two files that every store has.
func (s *Store) readsNothing() bool {
	for _, name := range []string{"identity", "catalog"} {
		name = filepath.Join(s.cfg.Dir, name)
		_, err := doOnce(s.disk.watch, callRead, &name, func() (int, error) {
			f, err := s.cfg.FS.Open(name)
			if err != nil {
				return 0, err
			}
			defer f.Close()
			return f.ReadDirect(alignedBuffer(BlockSize), 0)
		}, nil)
		if errors.Is(err, io.EOF) || !vfs.DriveError(err) && !vfs.Timeout(err) {
			return false
		}
	}
	return true
}
