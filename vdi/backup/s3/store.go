// Package s3 is a bucket.Store on an S3 server. It is the only package that imports minio-go.
//
// The client gets a static key and nothing else. The library's other credential providers, which
// ask a cloud's metadata service or run programs, are never constructed.
package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

const (
	// A transfer may take requestTimeout plus its size at slowestBytesPerSecond, retries included.
	requestTimeout        = 3 * time.Minute
	slowestBytesPerSecond = 16 << 10
	// objectBytesMax bounds a download. No object of an archive comes near it.
	objectBytesMax = 512 << 20
	// bodyTries is how often a download is attempted whose body breaks off. The library retries
	// only until the response begins.
	bodyTries = 3
)

// Store is a directory in a bucket.
type Store struct {
	core        *minio.Core
	bucket      string
	prefix      string
	unversioned atomic.Bool // the server cannot list versions
	locks       atomic.Bool // the server was seen to keep a lock
}

// New returns the store at s3://BUCKET/PATH. It sends no request.
func New(location string, c Config) (*Store, error) {
	name, prefix, err := parseLocation(location)
	if err != nil {
		return nil, err
	}
	host, secure, err := c.endpoint()
	if err != nil {
		return nil, err
	}
	if c.AccessKey == "" || c.SecretKey == "" {
		return nil, ErrNoCredentials
	}
	core, err := minio.NewCore(host, &minio.Options{
		Creds:  credentials.NewStaticV4(c.AccessKey, c.SecretKey, c.SessionToken),
		Secure: secure, Region: c.Region, Transport: c.Transport,
	})
	if err != nil {
		return nil, fmt.Errorf("invalid S3 endpoint: %w", err)
	}
	return &Store{core: core, bucket: name, prefix: prefix}, nil
}

func (s *Store) String() string { return strings.TrimSuffix(Scheme+s.bucket+"/"+s.prefix, "/") }

func withTimeout(ctx context.Context, bytes int64) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, requestTimeout+time.Duration(bytes/slowestBytesPerSecond)*time.Second)
}

// Put sends one request with the body's MD5, which the server verifies and object lock requires.
func (s *Store) Put(ctx context.Context, key string, body []byte, lockUntil time.Time) (string, error) {
	ctx, cancel := withTimeout(ctx, int64(len(body)))
	defer cancel()
	o := minio.PutObjectOptions{DisableContentSha256: true}
	if !lockUntil.IsZero() {
		o.Mode, o.RetainUntilDate = minio.Compliance, lockUntil.UTC()
	}
	sum := md5.Sum(body)
	info, err := s.core.PutObject(ctx, s.bucket, s.prefix+key, bytes.NewReader(body), int64(len(body)), base64.StdEncoding.EncodeToString(sum[:]), "", o)
	if !lockUntil.IsZero() {
		err = needsLocking(err)
	}
	return info.VersionID, s.wrap("upload", key, err)
}

func (s *Store) Get(ctx context.Context, key, version string, offset, length int64) ([]byte, error) {
	o := minio.GetObjectOptions{VersionID: version}
	expected := int64(32 << 20)
	if length > 0 {
		o.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+length-1))
		expected = length
	}
	ctx, cancel := withTimeout(ctx, expected)
	defer cancel()
	for try := 1; ; try++ {
		r, info, _, err := s.core.GetObject(ctx, s.bucket, s.prefix+key, o)
		if code(err) == minio.InvalidRange {
			return nil, nil
		}
		if err != nil {
			return nil, s.wrap("download", key, err)
		}
		body, err := readBody(r, info.Size)
		if err == nil || try == bodyTries || ctx.Err() != nil {
			return body, s.wrap("download", key, err)
		}
	}
}

func readBody(r io.ReadCloser, size int64) ([]byte, error) {
	defer r.Close()
	if size < 0 || size > objectBytesMax {
		return io.ReadAll(io.LimitReader(r, objectBytesMax))
	}
	body := make([]byte, size)
	_, err := io.ReadFull(r, body)
	return body, err
}

func (s *Store) List(ctx context.Context, prefix string) (list []bucket.Object, err error) {
	versions := !s.unversioned.Load()
	for o := range s.core.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true, WithVersions: versions}) {
		if versions && code(o.Err) == minio.NotImplemented {
			s.unversioned.Store(true)
			return s.List(ctx, prefix)
		}
		if o.Err != nil {
			return nil, s.wrap("list", prefix, o.Err)
		}
		list = append(list, bucket.Object{Key: strings.TrimPrefix(o.Key, s.prefix), Version: o.VersionID,
			Size: o.Size, Modified: o.LastModified, DeleteMarker: o.IsDeleteMarker})
	}
	if ctx.Err() != nil { // the library ends the listing early without an error
		return nil, context.Cause(ctx)
	}
	slices.Reverse(list) // the server lists the newest version first
	return list, nil
}

func (s *Store) Delete(ctx context.Context, key, version string) error {
	ctx, cancel := withTimeout(ctx, 0)
	defer cancel()
	err := s.core.RemoveObject(ctx, s.bucket, s.prefix+key, minio.RemoveObjectOptions{VersionID: version})
	// Servers differ in how they refuse, so the object's retention tells whether it is locked.
	if code(err) != "" && version != "" {
		if has, _ := s.retention(ctx, key, version); has.until.After(time.Now().Add(-clockSkewMax)) {
			return fmt.Errorf("delete %s: %w", key, bucket.ErrLocked)
		}
	}
	if err = s.wrap("delete", key, err); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// clockSkewMax is how far a client's clock may be off before S3 refuses its requests.
const clockSkewMax = 15 * time.Minute

// Lock uses compliance mode, in which no credentials can shorten a lock.
func (s *Store) Lock(ctx context.Context, key, version string, until time.Time) error {
	ctx, cancel := withTimeout(ctx, 0)
	defer cancel()
	mode, until := minio.Compliance, until.UTC()
	o := minio.PutObjectRetentionOptions{Mode: &mode, RetainUntilDate: &until, VersionID: version}
	err := s.core.PutObjectRetention(ctx, s.bucket, s.prefix+key, o)
	if code(err) != "" {
		switch has, _ := s.retention(ctx, key, version); {
		case has.protects(until):
			return nil
		case has.mode == minio.Governance && has.until.After(until):
			err = &bucket.GovernanceError{Until: has.until}
		case has.mode == minio.Governance: // some servers want this for any change of the mode
			o.GovernanceBypass = true
			if err = s.core.PutObjectRetention(ctx, s.bucket, s.prefix+key, o); err != nil {
				err = fmt.Errorf("change its lock from governance to compliance mode: %w", err)
			}
		}
	}
	if err == nil && !s.locks.Load() {
		err = s.confirmLock(ctx, key, version, until)
	}
	return s.wrap("lock", key, needsLocking(err))
}

// confirmLock makes sure that the server does not accept locks and ignore them.
func (s *Store) confirmLock(ctx context.Context, key, version string, until time.Time) error {
	switch has, err := s.retention(ctx, key, version); {
	case has.protects(until), code(err) == minio.AccessDenied: // the credentials may only set locks
		s.locks.Store(true)
		return nil
	case err != nil:
		return fmt.Errorf("read its lock back: %w", err)
	}
	return errors.New("the server has accepted the lock, but does not report it in compliance mode")
}

func needsLocking(err error) error {
	if c := code(err); c == "InvalidRequest" || c == minio.NotImplemented {
		return fmt.Errorf("%w (object lock must be enabled for the bucket)", err)
	}
	return err
}

// retention is the lock of a version. It is zero if there is none, or the server does not say.
type retention struct {
	mode  minio.RetentionMode
	until time.Time
}

// protects allows for servers that keep whole seconds.
func (r retention) protects(until time.Time) bool {
	return r.mode == minio.Compliance && !r.until.Before(until.Truncate(time.Second))
}

func (s *Store) retention(ctx context.Context, key, version string) (retention, error) {
	mode, until, err := s.core.GetObjectRetention(ctx, s.bucket, s.prefix+key, version)
	if err != nil || mode == nil || until == nil {
		return retention{}, err
	}
	return retention{*mode, *until}, nil
}

// code is the S3 error code of a response, or "" if the server did not answer with an error.
func code(err error) string {
	e, _ := errors.AsType[minio.ErrorResponse](err)
	return e.Code
}

// wrap says what failed, and adds the standard kind of the error.
func (s *Store) wrap(verb, key string, err error) error {
	if err == nil {
		return nil
	}
	switch e, _ := errors.AsType[minio.ErrorResponse](err); {
	case e.Code == minio.NoSuchBucket:
		return &kindError{fmt.Sprintf("the bucket %s does not exist at %s", s.bucket, s.core.EndpointURL()), fs.ErrNotExist}
	case e.Code == minio.NoSuchKey, e.Code == "NoSuchVersion":
		err = fs.ErrNotExist
	case e.StatusCode == http.StatusInsufficientStorage, strings.Contains(e.Code, "QuotaExceeded"):
		err = &kindError{"the bucket is full: " + e.Error(), syscall.ENOSPC}
	case e.Code != "":
		err = fmt.Errorf("%s: %w", e.Code, err)
	}
	return fmt.Errorf("%s %s/%s: %w", verb, s, key, err)
}

// kindError is an error of a standard kind with a text of its own.
type kindError struct {
	text string
	kind error
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }
