package archive_test

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing/iotest"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
	"github.com/sheepdog-go/sheepdog/vdi/backup/s3/s3test"
)

// tableTarget is a target whose files a test can damage.
type tableTarget struct {
	*bucketSite
	path       string // "": it is a bucket
	unreadable bucket.Object
}

// tablePrefix is the path of s3Via.
const tablePrefix = "sheep/"

func newTableTarget(s *bucketSite, kind string) *tableTarget {
	t := &tableTarget{bucketSite: s}
	s.store.Versioned = kind == "versioned bucket"
	if strings.HasSuffix(kind, "directory") {
		t.path = s.TempDir()
	}
	if kind == "encrypted directory" || kind == "versioned bucket" {
		s.options.Key = testKey(s.site)
	}
	return t
}

func (t *tableTarget) plain() bool { return t.path != "" && t.options.Key.Path == "" }

// RoundTrip closes the connection after the headers of the unreadable object, as SeaweedFS does.
func (t *tableTarget) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := (&s3test.Server{Store: t.store}).RoundTrip(r)
	if o := t.unreadable; err == nil && r.Method == http.MethodGet && o.Key != "" && strings.HasSuffix(r.URL.Path, o.Key) && r.URL.Query().Get("versionId") == o.Version {
		answer.Body = io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))
	}
	return answer, err
}

func (t *tableTarget) newStore() bucket.Store {
	if t.path == "" {
		return t.s3Via(t)
	}
	return buckettest.Hooked{Store: dirstore.New(t.path), Hook: func(op, key string, call func() error) error {
		if op == "Get" && key == t.unreadable.Key {
			return dirstore.AsDamage(syscall.EIO)
		}
		return call()
	}}
}

func (t *tableTarget) reading() (archive.Archive, error) {
	if t.path != "" && archive.LayoutOf(t.path) != archive.BucketLayout {
		return archive.Read(t.path)
	}
	b, err := bucket.Read(t.w.Ctx, t.newStore(), t.options)
	return t.inBucket(b), err
}

func (t *tableTarget) inBucket(b *bucket.Bucket) *archive.Bucket {
	a := archive.NewBucket(b)
	a.Path = t.path
	return a
}

func (t *tableTarget) writing(f func(archive.Target) error) error {
	if t.plain() {
		d, err := archive.Write(context.Background(), t.path, func(string) {})
		if err != nil {
			return err
		}
		return errors.Join(f(d), d.Close())
	}
	b, err := bucket.Write(t.w.Ctx, t.newStore(), t.options)
	if err != nil {
		return err
	}
	return errors.Join(f(t.inBucket(b)), b.Close(t.w.Ctx))
}

func (t *tableTarget) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// contents returns all files.
func (t *tableTarget) contents() map[string][]byte {
	files := map[string][]byte{}
	for _, o := range t.objects("") {
		files[strings.TrimPrefix(o.Key, tablePrefix)], _ = t.store.Get(t.w.Ctx, o.Key, "", 0, 0)
	}
	if t.path != "" {
		t.must(fs.WalkDir(os.DirFS(t.path), ".", func(key string, e fs.DirEntry, err error) error {
			if err == nil && !e.IsDir() && key != ".reserve" { // which exists only on a full drive
				files[key], err = os.ReadFile(filepath.Join(t.path, key))
			}
			return err
		}))
	}
	return files
}

func (t *tableTarget) has(key string) bool {
	_, err := os.Lstat(filepath.Join(t.path, key))
	return t.path != "" && err == nil || len(t.objects(tablePrefix+key)) > 0
}

// erase leaves no version of a file.
func (t *tableTarget) erase(key string) {
	if t.path != "" {
		t.must(os.RemoveAll(filepath.Join(t.path, key)))
	}
	for _, o := range t.objects(tablePrefix + key) {
		t.must(t.store.Delete(t.w.Ctx, o.Key, o.Version))
	}
}

// put stores a file as an operator would. In a bucket with versions, the damaged one stays.
func (t *tableTarget) put(key string, content []byte) {
	if !t.store.Versioned {
		t.unreadable = bucket.Object{}
		t.erase(key)
	}
	if file := filepath.Join(t.path, key); t.path != "" {
		t.must(errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, content, 0o600)))
		return
	}
	_, err := t.store.Put(t.w.Ctx, tablePrefix+key, content, time.Time{})
	t.must(err)
}

// corrupt changes a file as a failing drive would, which leaves its time alone.
func (t *tableTarget) corrupt(key string, content []byte) {
	info, _ := os.Stat(filepath.Join(t.path, key))
	t.erase(key)
	if t.put(key, content); t.path != "" {
		t.must(os.Chtimes(filepath.Join(t.path, key), time.Time{}, info.ModTime()))
	}
}

func (t *tableTarget) makeUnreadable(key string) {
	switch {
	case t.plain(): // a process has nothing at address 0, so reading this file gives EIO
		t.erase(key)
		t.must(os.Symlink("/proc/self/mem", filepath.Join(t.path, key)))
	case t.path != "":
		t.unreadable.Key = key
	default:
		t.unreadable = t.objects(tablePrefix + key)[0]
	}
}
