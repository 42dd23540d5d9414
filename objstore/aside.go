package objstore

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/durable"
)

// A store keeps files for people to decide about. It never reads or deletes them.

// AsideDir is the directory of the files that SetAside has written.
func (s *Store) AsideDir() string { return filepath.Join(s.cfg.Dir, "aside") }

// SetAside writes a durable file to AsideDir.
func (s *Store) SetAside(name string, data []byte) error {
	if !metaName(name) {
		return fmt.Errorf("set %q aside: bad name: %w", name, ErrFormat)
	}
	if err := s.Err(); err != nil {
		return err
	}
	s.values.lock.Lock()
	defer s.values.lock.Unlock()
	err := s.fs.Mkdir(s.AsideDir())
	if err == nil || errors.Is(err, fs.ErrExist) {
		err = s.fs.SyncDir(s.cfg.Dir)
	}
	if err == nil {
		err = durable.Replace(s.fs, filepath.Join(s.AsideDir(), name), data)
	}
	if errors.Is(err, fs.ErrNotExist) { // a person has just removed the directory
		return err
	} else if err != nil {
		return s.writeError("set "+name+" aside", err)
	}
	s.listAside()
	return nil
}

// Aside returns the names in AsideDir, as of the last SetAside or ReviewAside. It does not wait.
func (s *Store) Aside() []string {
	if names := s.aside.Load(); names != nil {
		return *names
	}
	return nil
}

// ReviewAside notices that files were removed from AsideDir. It costs nothing if there were none.
func (s *Store) ReviewAside() {
	if len(s.Aside()) > 0 && s.Err() == nil {
		s.values.lock.Lock()
		defer s.values.lock.Unlock()
		s.listAside()
	}
}

func (s *Store) listAside() {
	if names, err := s.fs.ReadDir(s.AsideDir()); err == nil || errors.Is(err, fs.ErrNotExist) {
		s.aside.Store(new(slices.DeleteFunc(names, func(name string) bool { return !metaName(name) })))
	}
}
