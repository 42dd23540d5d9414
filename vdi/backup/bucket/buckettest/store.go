// Package buckettest has an object store in memory, and the test that it and real stores must pass.
package buckettest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

// Store is a bucket.Store in memory. Set its fields only while no call is in progress.
type Store struct {
	Versioned  bool          // it keeps versions, and has object lock
	Retention  time.Duration // the default object lock of new versions
	Governance bool          // that default is in governance mode
	Capacity   int64         // bytes; 0: unlimited
	Skew       time.Duration // how far its clock is ahead

	mu      sync.Mutex
	objects map[string][]*version
	serial  int
}

type version struct {
	bucket.Object
	body        []byte
	lockedUntil time.Time
	governed    bool
}

var errNoLock = errors.New("the bucket has no object lock")

func (s *Store) String() string { return "s3://test/backups" }

func (s *Store) now() time.Time { return time.Now().Add(s.Skew) }

func (s *Store) add(v *version) {
	if s.objects == nil {
		s.objects = map[string][]*version{}
	}
	v.Modified = s.now()
	if s.Versioned {
		s.serial++
		v.Version = strconv.Itoa(s.serial)
	} else {
		delete(s.objects, v.Key)
	}
	s.objects[v.Key] = append(s.objects[v.Key], v)
}

func (s *Store) find(key, id string) (*version, error) {
	for _, v := range slices.Backward(s.objects[key]) {
		if id == "" || v.Version == id {
			return v, nil
		}
	}
	return nil, fmt.Errorf("%s: %w", key, fs.ErrNotExist)
}

func (s *Store) Put(ctx context.Context, key string, body []byte, lockUntil time.Time) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	governed := s.Governance && lockUntil.IsZero()
	switch {
	case ctx.Err() != nil:
		return "", ctx.Err()
	case !lockUntil.IsZero() && !s.Versioned:
		return "", errNoLock
	case s.Capacity > 0 && len(body) > 0 && s.bytes()+int64(len(body)) > s.Capacity:
		return "", syscall.ENOSPC
	case lockUntil.IsZero():
		lockUntil = s.now().Add(s.Retention)
	}
	v := &version{Object: bucket.Object{Key: key, Size: int64(len(body))}, body: bytes.Clone(body), lockedUntil: lockUntil, governed: governed}
	s.add(v)
	return v.Version, nil
}

func (s *Store) Get(ctx context.Context, key, id string, offset, length int64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := s.find(key, id)
	if err != nil || v.DeleteMarker {
		return nil, fmt.Errorf("%s: %w", key, fs.ErrNotExist)
	}
	body := v.body[min(offset, int64(len(v.body))):]
	if length > 0 {
		body = body[:min(length, int64(len(body)))]
	}
	return bytes.Clone(body), ctx.Err()
}

func (s *Store) List(ctx context.Context, prefix string) (list []bucket.Object, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range s.objects {
		if strings.HasPrefix(key, prefix) {
			for _, v := range s.objects[key] {
				list = append(list, v.Object)
			}
		}
	}
	slices.SortStableFunc(list, func(a, b bucket.Object) int { return strings.Compare(a.Key, b.Key) })
	return list, ctx.Err()
}

func (s *Store) Delete(ctx context.Context, key, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := s.find(key, id)
	switch {
	case ctx.Err() != nil || err != nil:
		return ctx.Err()
	case id == "" && s.Versioned:
		s.add(&version{Object: bucket.Object{Key: key, DeleteMarker: true}})
		return nil
	case s.Versioned && v.lockedUntil.After(s.now()):
		return bucket.ErrLocked
	}
	if s.objects[key] = slices.DeleteFunc(s.objects[key], func(w *version) bool { return w == v }); len(s.objects[key]) == 0 {
		delete(s.objects, key)
	}
	return nil
}

func (s *Store) Lock(ctx context.Context, key, id string, until time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.Versioned {
		return errNoLock
	}
	v, err := s.find(key, id)
	if err == nil && !until.Before(v.lockedUntil) {
		v.lockedUntil, v.governed = until, false
	} else if err == nil && v.governed {
		err = &bucket.GovernanceError{Until: v.lockedUntil}
	}
	return errors.Join(err, ctx.Err())
}

// LiftGovernance ends all locks in governance mode, as the bucket's owner can.
func (s *Store) LiftGovernance() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for list := range maps.Values(s.objects) {
		for _, v := range list {
			if v.governed {
				v.lockedUntil = time.Time{}
			}
		}
	}
}

// Bytes is the size of all versions together.
func (s *Store) Bytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes()
}

func (s *Store) bytes() (n int64) {
	for list := range maps.Values(s.objects) {
		for _, v := range list {
			n += v.Size
		}
	}
	return n
}

// Flip inverts a byte of an object, as a failing medium would.
func (s *Store) Flip(key string, offset int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.objects[key][0].body[offset] ^= 0xff
}

// Hooked is a view of a store that passes every call through a function, which can count, delay or
// fail it. op is the method's name, and call performs it.
type Hooked struct {
	bucket.Store
	Hook func(op, key string, call func() error) error
}

func (h Hooked) Put(ctx context.Context, key string, body []byte, lockUntil time.Time) (id string, err error) {
	err = h.Hook("Put", key, func() (err error) {
		id, err = h.Store.Put(ctx, key, body, lockUntil)
		return err
	})
	return id, err
}

func (h Hooked) Get(ctx context.Context, key, id string, offset, length int64) (body []byte, err error) {
	err = h.Hook("Get", key, func() (err error) {
		body, err = h.Store.Get(ctx, key, id, offset, length)
		return err
	})
	return body, err
}

func (h Hooked) List(ctx context.Context, prefix string) (list []bucket.Object, err error) {
	err = h.Hook("List", prefix, func() (err error) {
		list, err = h.Store.List(ctx, prefix)
		return err
	})
	return list, err
}

func (h Hooked) Delete(ctx context.Context, key, id string) error {
	return h.Hook("Delete", key, func() error { return h.Store.Delete(ctx, key, id) })
}

func (h Hooked) Lock(ctx context.Context, key, id string, until time.Time) error {
	return h.Hook("Lock", key, func() error { return h.Store.Lock(ctx, key, id, until) })
}
