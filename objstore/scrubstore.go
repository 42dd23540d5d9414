package objstore

import (
	"bytes"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// scrubStore reads what the store and its user begin with, and writes it anew where it has rotted:
// memory has it, and after a restart nobody would.
func (s *Store) scrubStore() {
	if !s.checkpoints.rotten.Load() && s.catalogRotten() {
		s.mended("catalog")
		s.checkpoints.rotten.Store(true)
		s.checkpoints.wantNow()
	}
	s.values.lock.Lock()
	defer s.values.lock.Unlock()
	s.scrubNamed("identity", s.id.encode())
	for name, value := range s.values.set {
		s.scrubNamed(filepath.Join("epoch", name), value)
	}
}

// scrubNamed holds metaLock.
func (s *Store) scrubNamed(name string, value []byte) {
	path := filepath.Join(s.cfg.Dir, name)
	b, err := readNamed(s.fs, path)
	if err == nil && bytes.Equal(b, value) || s.Err() != nil || vfs.Shortage(err) {
		return
	}
	s.mended(name)
	if err := writeNamed(s.fs, path, value); err != nil {
		s.writeError("write "+name, err)
	}
}

func (s *Store) mended(name string) {
	s.counters.scrubBad.Add(1)
	s.counters.scrubMended.Add(1)
	s.log.Error("a file of the store is corrupt; rewriting it", "dir", s.cfg.Dir, "file", name,
		"next", "replace the drive if this repeats")
}

// catalogRotten says that an Open would not find in the catalog what was committed.
func (s *Store) catalogRotten() bool {
	s.checkpoints.running.Lock()
	defer s.checkpoints.running.Unlock()
	if s.Err() != nil {
		return false
	}
	f, err := s.fs.Open(s.checkpoints.catalog.name())
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer f.Close()
	_, end, err := readCatalog(f)
	return err != nil && !vfs.Shortage(err) || end != s.checkpoints.catalog.end
}
