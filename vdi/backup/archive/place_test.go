package archive_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
)

// place is a site with a target that each command opens for itself: a bucket if it has a store, a
// cluster if it has a far site, and otherwise its directory.
type place struct {
	*site
	store   bucket.Store
	options bucket.Options
	far     *site
	// before, if not nil, precedes each request to a bucket, and each call of another target.
	before func(op, key string)
}

// inBothLayouts runs f on two clusters that share a directory.
func inBothLayouts(t *testing.T, f func(a, b place)) {
	for _, layout := range []string{"streams", "objects"} {
		t.Run(layout, func(t *testing.T) {
			sites(t, state.NewestLevel, func(a, b *site) {
				var store bucket.Store
				if layout == "objects" {
					store = dirstore.New(a.dir)
				}
				f(place{site: a, store: store}, place{site: b, store: store})
			})
		})
	}
}

func (p place) ok(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p place) step(op, key string) {
	if p.before != nil {
		p.before(op, key)
	}
}

func (p place) openBucket(open func(context.Context, bucket.Store, bucket.Options) (*bucket.Bucket, error)) (*bucket.Bucket, error) {
	hook := func(op, key string, call func() error) error { p.step(op, key); return call() }
	return open(p.w.Ctx, buckettest.Hooked{Store: p.store, Hook: hook}, p.options)
}

func (p place) stepped(to anyTarget) anyTarget {
	if p.before == nil {
		return to
	}
	d, _ := to.(archive.Archive)
	return stepped{to, d, p.before}
}

func (p place) reader() archive.Source {
	switch {
	case p.far != nil:
		return p.stepped(p.far.asTarget(p.site))
	case p.store == nil:
		return p.stepped(p.source().(anyTarget))
	}
	b, err := p.openBucket(bucket.Read)
	p.ok(err)
	return archive.NewBucket(b)
}

func (p place) writing(f func(anyTarget)) {
	p.Helper()
	switch {
	case p.far != nil:
		f(p.stepped(p.far.asTarget(p.site)))
	case p.store == nil:
		d := p.open()
		defer d.Close()
		f(p.stepped(d))
	default:
		b, err := p.openBucket(bucket.Write)
		p.ok(err)
		defer b.Close(p.w.Ctx)
		a := archive.NewBucket(b)
		a.Path = p.dir
		f(a)
	}
}

// save writes a word to a VDI, and backs it up.
func (p place) save(name, word string) (done *archive.Done) {
	p.Helper()
	if p.m().Working(name) == nil {
		p.w.Create(name, 64<<10)
	}
	p.write(name, 0, word)
	p.writing(func(to anyTarget) { done = p.runTo(to, name) })
	return done
}

type deleter interface {
	Delete(context.Context, string, func(time.Time, bool) bool) (int, int, error)
}

func (p place) delete(key string, selected func(time.Time, bool) bool) (err error) {
	p.writing(func(to anyTarget) { _, _, err = to.(deleter).Delete(p.w.Ctx, key, selected) })
	return err
}

func onlyDamaged(_ time.Time, damaged bool) bool { return damaged }

func only(p *archive.Point) func(time.Time, bool) bool {
	return func(taken time.Time, _ bool) bool { return taken.Equal(p.Head.Taken.Truncate(time.Second)) }
}

func (p place) find(name string) []*archive.Folder {
	folders, err := archive.Find(p.reader(), name)
	p.ok(err)
	return folders
}

func (p place) points(name string) []*archive.Point { return p.find(name)[0].Points }

// check is `sheep backup check`.
func (p place) check() error {
	a := p.reader().(archive.Archive)
	folders, err := a.Folders()
	for _, f := range folders {
		broken, failed := a.Check(p.w.Ctx, f.Key, archive.Part{}, func(*archive.Point) { p.step("Check", "") })
		err = errors.Join(err, failed, errors.Join(broken...), errors.Join(f.Broken()...))
	}
	broken, failed := archive.CheckCatalogs(p.w.Ctx, a, folders)
	return errors.Join(err, failed, errors.Join(broken...))
}

// word restores a backup, and returns what it holds.
func (p place) word(name string, at time.Time) (string, error) {
	if _, err := archive.Restore(p.w.Ctx, p.reader(), p.target(), name, at, "restored"); err != nil {
		return "", err
	}
	defer p.remove("restored")
	return p.read("restored", 0), nil
}

func (p place) gives(name string, at time.Time, want string) {
	p.Helper()
	if got, err := p.word(name, at); got != want {
		p.Errorf("%s is restored as %q, not %q: %v", name, got, want, err)
	}
}

// takeAway moves a file or a folder out of the archive.
func (p place) takeAway(path string) (putBack func()) {
	p.Helper()
	aside := filepath.Join(p.TempDir(), "aside")
	p.ok(os.Rename(path, aside))
	return func() { p.ok(os.Rename(aside, path)) }
}

// stepped announces the calls of a target. files is nil for a cluster.
type stepped struct {
	anyTarget
	files  archive.Archive
	before func(op, key string)
}

func (s stepped) TryDamaged() { s.files.TryDamaged() }

func (s stepped) Folders() ([]*archive.Folder, error) {
	s.before("List", "")
	return s.anyTarget.Folders()
}

func (s stepped) NoteNames(ctx context.Context) ([]string, error) {
	s.before("List", "notes/")
	return s.anyTarget.NoteNames(ctx)
}

func (s stepped) ReadNote(ctx context.Context, name string) ([]byte, error) {
	s.before("Get", "notes/"+name)
	return s.anyTarget.ReadNote(ctx, name)
}

func (s stepped) WriteNote(ctx context.Context, name string, body []byte) error {
	s.before("Put", "notes/"+name)
	return s.anyTarget.WriteNote(ctx, name, body)
}

func (s stepped) Stream(ctx context.Context, w io.Writer, f *archive.Folder, p *archive.Point) error {
	s.before("Get", p.File)
	return s.anyTarget.Stream(ctx, w, f, p)
}

func (s stepped) Layers(ctx context.Context, f *archive.Folder, p *archive.Point) ([]backup.Layer, func(), error) {
	s.before("Get", p.File)
	return s.files.Layers(ctx, f, p)
}

func (s stepped) Check(ctx context.Context, key string, part archive.Part, each func(*archive.Point)) ([]error, error) {
	s.before("Check", key)
	return s.files.Check(ctx, key, part, each)
}

func (s stepped) Thin(ctx context.Context, key string, points []*archive.Point, keep []bool) (int, error) {
	s.before("Delete", key)
	return s.anyTarget.Thin(ctx, key, points, keep)
}

func (s stepped) Delete(ctx context.Context, key string, selected func(time.Time, bool) bool) (int, int, error) {
	return s.anyTarget.(deleter).Delete(ctx, key, func(taken time.Time, damaged bool) bool {
		s.before("Delete", key)
		return selected(taken, damaged)
	})
}
