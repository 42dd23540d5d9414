// Package dirstore is a bucket.Store in a directory: each object is a file, named by its key. It
// has no versions and no object lock. Encrypted archives use it, and it reads a bucket's download.
//
// Names that begin with a dot are no objects. File servers and desktops create such files.
package dirstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

const (
	// partPattern names a file that is being written. All of them are at the top.
	partPattern = ".part-*"
	// abandonedAfter is how long such a file must be unchanged before a later run deletes it.
	abandonedAfter = 24 * time.Hour
	chunkBytes     = 1 << 20

	// A full XFS refuses even an empty file, such as the lock that precedes every deletion. So a
	// file of length 0 holds some blocks, which are given up when an empty object does not fit.
	reserveFile  = ".reserve"
	reserveBytes = 1 << 20
)

var errNoLock = errors.New("a directory has no object lock")

// Store is a directory that exists.
type Store struct {
	root   string
	tidied sync.Once
}

// New returns the store in a directory.
func New(root string) *Store { return &Store{root: filepath.Clean(root)} }

func (s *Store) String() string { return s.root }

func (s *Store) file(key string) string { return filepath.Join(s.root, key) }

// Put gives a file its name once it is durable and was read back from the drive.
func (s *Store) Put(ctx context.Context, key string, body []byte, lockUntil time.Time) (string, error) {
	if !lockUntil.IsZero() {
		return "", errNoLock
	}
	s.tidied.Do(s.dropAbandoned)
	if strings.HasPrefix(key, "packs/") {
		s.keepReserve()
	}
	err := s.put(ctx, key, body)
	if full(err) && len(body) == 0 && s.useReserve() {
		err = s.put(ctx, key, body)
	}
	if full(err) {
		err = fmt.Errorf("%s %w", s.root, bucket.ErrFull)
	}
	return "", err
}

func full(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// keepReserve is a precaution, so errors are ignored.
func (s *Store) keepReserve() {
	if f, err := os.OpenFile(s.file(reserveFile), os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW, 0o600); err == nil {
		unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, reserveBytes)
		f.Close()
	}
}

// useReserve frees the reserve's blocks, and reports whether there is one.
func (s *Store) useReserve() bool {
	f, err := os.OpenFile(s.file(reserveFile), os.O_WRONLY|os.O_TRUNC|unix.O_NOFOLLOW, 0)
	return err == nil && f.Close() == nil
}

func (s *Store) put(ctx context.Context, key string, body []byte) error {
	f, err := os.CreateTemp(s.root, partPattern) // fails if the root is gone, which MkdirAll hides
	if err != nil {
		return err
	}
	if err = cmp.Or(write(ctx, f, body), f.Close()); err == nil {
		err = os.MkdirAll(filepath.Dir(s.file(key)), 0o700)
	}
	if err == nil {
		err = os.Rename(f.Name(), s.file(key))
	}
	if err != nil {
		os.Remove(f.Name())
		return err
	}
	for dir := key; dir != "." && err == nil; { // any of them may be new
		dir = path.Dir(dir)
		err = durable.SyncDir(s.file(dir))
	}
	return err
}

func write(ctx context.Context, f *os.File, body []byte) error {
	w := flow.Follow(ctx, f, func(stored io.Reader) error { return compare(stored, body) })
	if _, err := w.Write(body); err != nil {
		w.Abort()
		return err
	}
	syncErr, damage := w.Finish()
	if syncErr == nil && damage != nil {
		return fmt.Errorf("%s failed verification after it was written; its drive may be failing: %w", f.Name(), damage)
	}
	return syncErr
}

// compare reads stored to its end.
func compare(stored io.Reader, body []byte) error {
	chunk := make([]byte, min(len(body)+1, chunkBytes))
	for {
		n, err := stored.Read(chunk)
		rest, same := bytes.CutPrefix(body, chunk[:n])
		switch body = rest; {
		case err != nil && err != io.EOF:
			return err
		case !same || err == io.EOF && len(body) > 0:
			return errors.New("it reads back differently")
		case err == io.EOF:
			return nil
		}
	}
}

// dropAbandoned deletes the files that killed runs were writing.
func (s *Store) dropAbandoned() {
	entries, _ := os.ReadDir(s.root)
	for _, e := range entries {
		part, _ := path.Match(partPattern, e.Name())
		if info, err := e.Info(); part && err == nil && time.Since(info.ModTime()) > abandonedAfter {
			os.Remove(s.file(e.Name()))
		}
	}
}

// AsDamage adds backup.ErrDamaged to the errors with which file systems report a bad sector or a
// corrupt inode.
func AsDamage(err error) error {
	if corrupt(err) {
		return fmt.Errorf("%w: %w", backup.ErrDamaged, err)
	}
	return err
}

func corrupt(err error) bool {
	return errors.Is(err, unix.EIO) || errors.Is(err, unix.EUCLEAN) || errors.Is(err, unix.EBADMSG)
}

// Get reports a bad sector as damage, so that no later backup builds on it.
func (s *Store) Get(ctx context.Context, key, _ string, offset, length int64) ([]byte, error) {
	f, err := os.Open(s.file(key))
	if err != nil {
		return nil, AsDamage(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, AsDamage(err)
	}
	if length == 0 { // as in a check, which must read the drive and not the cache
		unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	}
	size := max(info.Size()-offset, 0)
	body := make([]byte, min(size, cmp.Or(length, size)))
	_, err = io.ReadFull(flow.Reader(ctx, io.NewSectionReader(f, offset, size)), body)
	return body, AsDamage(err)
}

// List fails if it cannot read a folder, and follows symbolic links: the packs of a point that it
// omitted would be deleted.
func (s *Store) List(ctx context.Context, prefix string) ([]bucket.Object, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return s.list("", prefix)
}

// list descends from a folder, which is "" or ends with a slash.
func (s *Store) list(folder, prefix string) (list []bucket.Object, err error) {
	entries, err := os.ReadDir(s.file(folder))
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		key := folder + e.Name()
		within := strings.HasPrefix(key, prefix)
		if strings.HasPrefix(e.Name(), ".") || !within && !strings.HasPrefix(prefix, key+"/") {
			continue
		}
		var more []bucket.Object
		switch info, err := os.Stat(s.file(key)); {
		case errors.Is(err, fs.ErrNotExist) && e.Type()&fs.ModeSymlink == 0: // it was deleted meanwhile
		case corrupt(err) && e.Type().IsRegular() && within: // Get reports it
			more = []bucket.Object{{Key: key}}
		case err != nil:
			return nil, err
		case info.IsDir():
			if more, err = s.list(key+"/", prefix); err != nil {
				return nil, err
			}
		case within:
			more = []bucket.Object{{Key: key, Size: info.Size(), Modified: info.ModTime()}}
		}
		list = append(list, more...)
	}
	return list, nil
}

// Delete is durable, because a point must not return after its packs are gone.
func (s *Store) Delete(ctx context.Context, key, _ string) error {
	flow.Progress(ctx)
	err := os.Remove(s.file(key))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(s.file(key)))
}

func (s *Store) Lock(context.Context, string, string, time.Time) error { return errNoLock }
