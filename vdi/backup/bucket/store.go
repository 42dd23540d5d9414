package bucket

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Store is a directory in an object store. A completed change must be visible to every later call.
// A call that returns an error may still have taken effect. Errors wrap fs.ErrNotExist for a
// missing object, and syscall.ENOSPC for a full store. Get may wrap backup.ErrDamaged if the
// medium cannot be read.
type Store interface {
	// String is the directory's URL.
	String() string
	// Put stores an object durably and returns its version, which is "" in a store without
	// versions. Unless lockUntil is zero, that version cannot be deleted before then.
	Put(ctx context.Context, key string, body []byte, lockUntil time.Time) (version string, err error)
	// Get returns length bytes of a version from offset on, or fewer if it ends before. Length 0
	// means all of it.
	Get(ctx context.Context, key, version string, offset, length int64) ([]byte, error)
	// List returns all versions of the objects whose keys have a prefix. Each key's versions are in
	// the order of their creation. Of its delete markers, only one that hides it comes last.
	List(ctx context.Context, prefix string) ([]Object, error)
	// Delete deletes a version, or returns ErrLocked. With version "" a store that has versions
	// adds a delete marker instead. A missing object is no error.
	Delete(ctx context.Context, key, version string) error
	// Lock makes sure that no credentials can delete a version before a time. It never shortens a
	// lock, and returns a *GovernanceError if only that would achieve it.
	Lock(ctx context.Context, key, version string, until time.Time) error
}

// Object is a version of an object, as listed.
type Object struct {
	Key, Version string
	Size         int64
	Modified     time.Time // by the store's clock
	DeleteMarker bool
}

// ErrLocked means that an object lock prevents a deletion.
var ErrLocked = errors.New("the object is locked")

// ErrFull means that a store has no room. Its text follows the store's name.
var ErrFull = fmt.Errorf("is full, and its existing backups are intact: %w", syscall.ENOSPC)

// GovernanceError means that an object has a longer lock, which privileged credentials can lift.
type GovernanceError struct{ Until time.Time }

func (e *GovernanceError) Error() string {
	return fmt.Sprintf("it is locked in governance mode, which its owner can lift, until %s", e.Until.UTC().Format(time.RFC3339))
}

// parallelRequests bounds the small requests that one operation has in flight.
const parallelRequests = 16

// file is a key with all its versions. Keys are written once, so the oldest version is the true
// one, whatever has overwritten or hidden it since (B5). Later ones count only where it is damaged.
type file struct {
	Object
	later []Object
}

// hidden reports whether a plain delete has been applied to the key.
func (f *file) hidden() bool { return len(f.later) > 0 && f.later[len(f.later)-1].DeleteMarker }

// versions omits delete markers. The oldest comes first.
func (f *file) versions() []Object {
	return slices.DeleteFunc(append([]Object{f.Object}, f.later...), func(o Object) bool { return o.DeleteMarker })
}

// firstIntact calls read for one version after the other while they are damaged or missing, because
// a good copy that is put back becomes a later version. If all are, it returns the first error.
func (f *file) firstIntact(read func(version string) error) (first error) {
	for _, o := range f.versions() {
		err := read(o.Version)
		if !errors.Is(err, backup.ErrDamaged) && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		first = cmp.Or(first, err)
	}
	return first
}

// useFile passes the content of a point or a note to use, which may find it damaged.
func (b *Bucket) useFile(ctx context.Context, f *file, use func(text []byte) error) error {
	return f.firstIntact(func(version string) error {
		text, err := b.store.Get(ctx, f.Key, version, 0, 0)
		if err == nil {
			text, err = b.sealer.decodeFile(f.Key, text)
		}
		if err != nil {
			return err
		}
		return use(text)
	})
}

func listFiles(ctx context.Context, s Store, prefix string) (map[string]*file, error) {
	objects, err := s.List(ctx, prefix)
	if err != nil {
		return nil, err
	}
	files := map[string]*file{}
	for _, o := range objects {
		if f := files[o.Key]; f != nil {
			f.later = append(f.later, o)
		} else if !o.DeleteMarker {
			files[o.Key] = &file{Object: o}
		}
	}
	return files, nil
}

func putFile(ctx context.Context, s Store, key string, body []byte, lockUntil time.Time) (*file, error) {
	version, err := s.Put(ctx, key, body, lockUntil)
	if err != nil {
		return nil, err
	}
	return &file{Object: Object{Key: key, Version: version, Size: int64(len(body))}}, nil
}

// remove deletes all versions, the true one last.
func (f *file) remove(ctx context.Context, s Store) error {
	for _, o := range append(slices.Clone(f.later), f.Object) {
		if err := s.Delete(ctx, o.Key, o.Version); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// hide is remove for objects whose disappearance matters: if the bucket's default retention has
// locked one, it gets a delete marker.
func (f *file) hide(ctx context.Context, s Store) error {
	if err := f.remove(ctx, s); !errors.Is(err, ErrLocked) {
		return err
	}
	return s.Delete(ctx, f.Key, "")
}

// forEach calls f for all items, some at a time, and stops at the first error.
func forEach[T any](ctx context.Context, items []T, f func(context.Context, T) error) error {
	g, inner := errgroup.WithContext(ctx)
	g.SetLimit(parallelRequests)
	for _, item := range items {
		if inner.Err() != nil {
			break
		}
		g.Go(func() error { return f(inner, item) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	rand.Read(b)
	return hex.EncodeToString(b)
}
