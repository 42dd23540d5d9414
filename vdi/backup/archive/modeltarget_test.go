package archive_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket/buckettest"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

var targetKinds = []string{"directory", "bucket", "locked bucket", "cluster"}

type faultMode int

const (
	none       faultMode = iota
	refused              // one call fails without effect
	unanswered           // one call fails after it took effect
	killed               // the run ends after a call, without cleaning up
	full                 // from a call on, the target has no space
)

var errInjected = errors.New("injected failure")

// fault disturbs one run. Calls are the methods of the Target, and beneath those the requests to a
// bucket or the commands for a second cluster.
type fault struct {
	mode faultMode
	call int // counted from 1

	kill  context.CancelFunc
	mu    sync.Mutex
	calls int
	fired bool
}

func (f *fault) String() string {
	if !f.fired {
		return "no fault"
	}
	return fmt.Sprintf("%s at call %d", []string{"", "refused", "unanswered", "killed", "full"}[f.mode], f.call)
}

func (f *fault) is(mode faultMode) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.fired && f.mode == mode
}

// do makes a call, unless the fault prevents it.
func (f *fault) do(call func() error) error {
	if f.is(killed) {
		return errInjected
	}
	f.mu.Lock()
	f.calls++
	due := f.calls == f.call
	f.mu.Unlock()
	if !due {
		return call()
	}
	var err error
	if f.mode != refused {
		err = call()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fired = true; f.mode == full {
		return err
	}
	if f.mode == killed {
		f.kill()
	}
	return errInjected
}

// anyTarget is what all three kinds of target can do.
type anyTarget interface {
	archive.Target
	archive.Locator
	archive.Source
}

// modelTarget is the target of a model's runs.
type modelTarget struct {
	*model
	kind  string
	calls int // of the last undisturbed run

	store   *buckettest.Store
	options bucket.Options
	other   *site
}

func (t *modelTarget) setUp() {
	t.store = &buckettest.Store{}
	t.options.PackBytes = 256 // each record fills a pack, and a backup has checkpoints
	if t.kind == "locked bucket" {
		t.store.Versioned, t.store.Skew = true, -10*time.Minute
		t.options = bucket.Options{Lock: 20 * 24 * time.Hour, Key: testKey(t.site)}
	}
}

func testKey(s *site) crypt.Source {
	file := filepath.Join(s.dir, "key")
	if err := os.WriteFile(file, []byte(strings.Repeat("k", 32)), 0o600); err != nil {
		s.Fatal(err)
	}
	return crypt.Source{Path: file}
}

// open opens the target for a run.
func (t *modelTarget) open(ctx context.Context, f *fault) (anyTarget, func() error, error) {
	switch t.kind {
	case "directory":
		d := t.site.open()
		return d, d.Close, nil
	case "cluster":
		c := t.other.asTarget(t.site)
		c.To.Propose = func(ctx context.Context, cmd *state.Command) (r state.Result, err error) {
			err = f.do(func() (err error) { r, err = t.other.propose(ctx, cmd); return err })
			return r, err
		}
		return c, func() error { return nil }, nil
	}
	b, err := bucket.Write(ctx, buckettest.Hooked{Store: t.store, Hook: func(op, key string, call func() error) error {
		if op == "Put" && f.is(full) && !strings.HasPrefix(key, "locks/") {
			return syscall.ENOSPC
		}
		return f.do(call)
	}}, t.options)
	return archive.NewBucket(b), func() error { return b.Close(ctx) }, err
}

// run returns the backups that the target stored, and the VDIs for which the run reported success.
func (t *modelTarget) run(names []string, f *fault) (stored []datedBackup, succeeded []string, err error) {
	ctx, kill := context.WithCancel(t.w.Ctx)
	defer kill()
	f.kill = kill
	to, release, err := t.open(ctx, f)
	if err != nil {
		return nil, nil, err
	}
	faulty := &faultyTarget{anyTarget: to, model: t.model, fault: f}
	r := t.newRun(faulty)
	if c, ok := to.(archive.Choosy); ok {
		r.To = struct {
			*faultyTarget
			archive.Choosy
		}{faulty, c}
	}
	r.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) {
		if f.is(killed) {
			return state.Result{}, errInjected
		}
		return t.propose(ctx, cmd)
	}
	var failed error
	err = r.Disks(ctx, names, func(name string, save func() (*archive.Done, error)) {
		if _, err := save(); err != nil {
			failed = errors.Join(failed, err)
		} else {
			succeeded = append(succeeded, name)
		}
	})
	if err = cmp.Or(err, failed, release()); !f.fired {
		t.calls = f.calls
	}
	return faulty.stored, succeeded, err
}

// read opens the target as `sheep backup list` does. It returns nil if there is no archive yet.
func (t *modelTarget) read() (a archive.Source) {
	var err error
	switch t.kind {
	case "directory":
		a, err = archive.Read(t.dir)
	case "cluster":
		a = t.other.asTarget(t.site)
	default:
		var b *bucket.Bucket
		b, err = bucket.Read(t.w.Ctx, t.store, t.options)
		if a = archive.NewBucket(b); err == nil { // no failure may leave data that only a person frees
			err = archive.NewBucket(b).WarnOfOrphans(t.w.Ctx, func(text string) { t.Fatal(text) })
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func (t *modelTarget) list() (links []archive.Link) {
	a := t.read()
	if a == nil {
		return nil
	}
	folders, err := archive.Find(a, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range folders {
		if broken := f.Broken(); len(broken) > 0 {
			t.Fatal(broken)
		}
		for _, p := range f.Points {
			if t.snapshots[p.Head.Origin].of == nil {
				t.Fatalf("%s is listed, but was never taken", p.Head.Name())
			}
			links = append(links, archive.Link{Folder: f, Point: p})
		}
	}
	return links
}

func (t *modelTarget) restore(l archive.Link, name string) {
	h, err := archive.Restore(t.w.Ctx, t.read(), t.site.target(), l.Folder.Key+"/", l.Point.Head.Taken, name)
	if err != nil || h.Origin != l.Point.Head.Origin {
		t.Fatalf("restore %s: %+v, %v", l.Point.Head.Name(), h, err)
	}
}

// serve reads a backup as `sheep backup serve` does, if the target allows that.
func (t *modelTarget) serve(l archive.Link) ([]byte, bool) {
	a, ok := t.read().(archive.Archive)
	if !ok {
		return nil, false
	}
	image, err := archive.OpenImage(t.w.Ctx, a, l.Folder.Key+"/", l.Point.Head.Taken, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer image.Close()
	all := make([]byte, image.Head.Size)
	for index := uint32(0); int(index)*client.ObjectSize < len(all); index++ {
		holds, err := image.Holds(t.w.Ctx, index)
		var object []byte
		if holds {
			object, err = image.Object(t.w.Ctx, index)
		}
		if copy(all[int(index)*client.ObjectSize:], object); err != nil {
			t.Fatal(err)
		}
	}
	return all, true
}

// faultyTarget passes a run's calls through a fault, and dates backups by the model's clock.
type faultyTarget struct {
	anyTarget
	model  *model
	fault  *fault
	stored []datedBackup
}

func (t *faultyTarget) Put(ctx context.Context, key string, src *backup.Source, report archive.Report) (p *archive.Point, err error) {
	t.model.learn()
	parent := key == archive.ParentKey(src.Head.Origin)
	if !parent {
		src.Head.Taken = src.Head.Taken.Add(t.model.skew)
	}
	if t.fault.is(full) && !strings.HasSuffix(t.model.target.kind, "bucket") {
		return nil, syscall.ENOSPC
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	err = t.fault.do(func() (err error) {
		p, err = t.anyTarget.Put(ctx, key, src, func(what string, done, size uint64) {
			if err := t.fault.do(func() error { return nil }); err != nil { // in the middle of a backup
				cancel(err)
			}
		})
		if err == nil && !parent {
			t.stored = append(t.stored, datedBackup{src.Head.Origin, src.Head.Taken})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (t *faultyTarget) Points(ctx context.Context, key string) (list []*archive.Point, err error) {
	err = t.fault.do(func() (err error) { list, err = t.anyTarget.Points(ctx, key); return err })
	return list, err
}

func (t *faultyTarget) Bases(ctx context.Context, v *archive.Subject, report archive.Report) (list []*archive.Point, err error) {
	err = t.fault.do(func() (err error) { list, err = t.anyTarget.Bases(ctx, v, report); return err })
	return list, err
}

func (t *faultyTarget) Thin(ctx context.Context, key string, points []*archive.Point, keep []bool) (left int, err error) {
	err = t.fault.do(func() (err error) { left, err = t.anyTarget.Thin(ctx, key, points, keep); return err })
	return left, err
}

func (t *faultyTarget) Locate(ctx context.Context, vdis []*archive.Subject, warn func(string)) error {
	return t.fault.do(func() error { return t.anyTarget.Locate(ctx, vdis, warn) })
}

func (t *faultyTarget) Folders() (list []*archive.Folder, err error) {
	err = t.fault.do(func() (err error) { list, err = t.anyTarget.Folders(); return err })
	return list, err
}

func (t *faultyTarget) WriteNote(ctx context.Context, name string, body []byte) error {
	return t.fault.do(func() error { return t.anyTarget.WriteNote(ctx, name, body) })
}

func (t *faultyTarget) DeleteNote(ctx context.Context, name string) error {
	return t.fault.do(func() error { return t.anyTarget.DeleteNote(ctx, name) })
}
