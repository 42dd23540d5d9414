// Package s3 is a bucket.Store on an S3 server.
//
//	store.go, list.go, retention.go   the five calls, as S3 requests
//	retry.go                          repeats a request during an outage
//	unreadable.go                     tells a damaged object from an outage
//	attempt.go                        sends it once, with a deadline for progress
//	server.go                         addresses and signs it
//
// Requests are signed with a given key, by minio-go's signer. They go to the configured endpoint
// only: the package follows no redirect, asks no metadata service and runs no program.
package s3

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

// Store is a directory in a bucket.
type Store struct {
	// Warn, if not nil, is told of outages. Set it before the first call.
	Warn func(text string)

	server *server
	prefix string

	listed      atomic.Bool  // a listing has succeeded, so unversioned is known
	unversioned atomic.Bool  // the server cannot list versions
	locks       atomic.Bool  // the server was seen to keep a lock
	warned      atomic.Int64 // when Warn was last called, in Unix seconds

	delivered  atomic.Pointer[objectID] // an object that could be downloaded
	unreadable sync.Map                 // has the objectIDs that were found damaged
}

// New returns the store at s3://BUCKET/PATH. It sends no request.
func New(location string, c Config) (*Store, error) {
	name, prefix, err := parseLocation(location)
	if err != nil {
		return nil, err
	}
	server, err := newServer(name, c)
	if err != nil {
		return nil, err
	}
	return &Store{server: server, prefix: prefix}, nil
}

func (s *Store) String() string {
	return strings.TrimSuffix(Scheme+s.server.bucket+"/"+s.prefix, "/")
}

// object begins a request for a version of an object, or for its newest if version is "".
func (s *Store) object(method, key, version string) *request {
	r := &request{method: method, key: s.prefix + key, query: url.Values{}, header: http.Header{}}
	if version != "" {
		r.query.Set("versionId", version)
	}
	return r
}

// Put sends the body's MD5, which the server verifies and object lock requires.
func (s *Store) Put(ctx context.Context, key string, body []byte, lockUntil time.Time) (version string, err error) {
	r := s.object(http.MethodPut, key, "")
	r.header.Set("Content-Type", "application/octet-stream")
	etag := r.setBody(body)
	if !lockUntil.IsZero() {
		r.header.Set("X-Amz-Object-Lock-Mode", compliance)
		r.header.Set("X-Amz-Object-Lock-Retain-Until-Date", lockUntil.UTC().Format(time.RFC3339))
	}
	var last *response
	err = s.retry(ctx, func(a *attempt) (err error) {
		if last != nil && last.uploaded { // if only the answer was lost, a repeat would add a version
			head, err := a.send(ctx, s.object(http.MethodHead, key, ""))
			if err == nil && strings.Trim(head.header.Get("ETag"), `"`) == etag {
				last = head
				return nil
			} else if transient(err) {
				return err
			}
		}
		r.askFirst = last != nil
		last, err = a.send(ctx, r)
		return err
	})
	if !lockUntil.IsZero() {
		err = needsLocking(err)
	}
	if err != nil {
		return "", s.wrap("upload", key, err)
	}
	return s.usable(ctx, key, last.header.Get("X-Amz-Version-Id"))
}

// usable drops the version IDs of a server that has no versions. R2 and Garage return one for each
// upload, and R2 refuses every request that names it.
func (s *Store) usable(ctx context.Context, key, version string) (string, error) {
	if version != "" && !s.listed.Load() {
		if _, err := s.List(ctx, key); err != nil {
			return "", err
		}
	}
	if s.unversioned.Load() {
		return "", nil
	}
	return version, nil
}

// Get continues a download that breaks off. It reports an unreadable object as damaged.
func (s *Store) Get(ctx context.Context, key, version string, offset, length int64) (body []byte, err error) {
	etag, most := "", 0
	o := &suspect{objectID: objectID{key, version}, store: s, whole: length == 0}
	download := func(a *attempt) error {
		r, from := s.object(http.MethodGet, key, version), offset+int64(len(body))
		if length > 0 {
			r.header.Set("Range", fmt.Sprintf("bytes=%d-%d", from, offset+length-1))
		} else if from > 0 {
			r.header.Set("Range", fmt.Sprintf("bytes=%d-", from))
		}
		got, err := a.send(ctx, r)
		switch {
		case got.status == http.StatusRequestedRangeNotSatisfiable:
			return nil
		case got.status == http.StatusOK && got.header.Get("Content-Range") != "": // rclone, for 206
		case got.status == http.StatusOK: // the whole object, whatever was requested
			body, got.body = nil, got.body[min(offset, int64(len(got.body))):]
		case got.status != http.StatusPartialContent:
			return s.confirmMissing(ctx, a, o.objectID, err)
		}
		if len(body) > 0 && got.header.Get("ETag") != etag {
			body = nil
			return &lineError{errors.New("the object was replaced during its download")}
		}
		if etag = got.header.Get("ETag"); body == nil {
			body = got.body
		} else {
			body = append(body, got.body...)
		}
		if length > 0 && int64(len(body)) >= length {
			body = body[:length]
			return nil
		}
		a.gained, most = len(body) > most && len(body) < objectBytesMax, max(most, len(body))
		return err
	}
	if err := s.retry(ctx, func(a *attempt) error { return o.judge(ctx, a, download(a)) }); err != nil {
		return nil, s.wrap("download", key, err)
	}
	if len(body) > 0 {
		s.delivered.CompareAndSwap(nil, &o.objectID)
	}
	return body, nil
}

func (s *Store) Delete(ctx context.Context, key, version string) error {
	err := s.retry(ctx, func(a *attempt) error {
		_, err := a.send(ctx, s.object(http.MethodDelete, key, version))
		return s.confirmMissing(ctx, a, objectID{key, version}, err)
	})
	// Servers differ in how they refuse, so the object's retention tells whether it is locked.
	if code(err) != "" && code(err) != noSuchKey && version != "" {
		if has, _ := s.retention(ctx, key, version); has.Until.After(time.Now().Add(-clockSkewMax)) {
			return fmt.Errorf("delete %s: %w", key, bucket.ErrLocked)
		}
	}
	if err = s.wrap("delete", key, err); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
