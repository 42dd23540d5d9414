package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// One run at a time writes to a bucket (B3). It creates an object in locks/, and holds the lock if
// it then lists no other. A later run takes over from a dead one by deleting that object.
//
// Time only decides when a takeover is polite. Safety rests on runLock.check: a run that was taken
// for dead finds its object gone, and neither deletes a pack nor reports a backup.

const (
	locksPrefix = "locks/"

	heartbeatInterval = 10 * time.Second
	// staleAfter is how long a lock may go without a heartbeat.
	staleAfter = 45 * time.Second
	// releaseTimeout bounds the cleanup after a run was interrupted.
	releaseTimeout = 15 * time.Second
)

var (
	// ErrBusy means that another run is writing to the archive.
	ErrBusy = errors.New("another run is writing to it")
	// ErrLockLost means that another run took this one for dead.
	ErrLockLost = errors.New("another run has taken over the archive")
)

type runLock struct {
	store Store
	key   string

	created time.Time // by the store's clock
	since   time.Time // the same moment by the local clock

	lost    atomic.Bool // check has found that out
	stop    context.CancelFunc
	stopped chan struct{}
}

// acquire takes the lock. It warns before it waits for a run that may be dead.
func acquire(ctx context.Context, store Store, warn func(string)) (*runLock, error) {
	for {
		l := &runLock{store: store, key: locksPrefix + randomHex(8)}
		others, err := l.announce(ctx)
		if err == nil && len(others) == 0 {
			var beating context.Context
			beating, l.stop = context.WithCancel(flow.Unwatched(context.WithoutCancel(ctx)))
			l.stopped = make(chan struct{})
			go l.heartbeat(beating, ctx)
			return l, nil
		}
		if withdrawn := l.withdraw(ctx); err == nil {
			err = withdrawn
		}
		if err == nil {
			err = l.outwait(ctx, others, warn)
		}
		if err != nil {
			return nil, err
		}
	}
}

// announce creates the lock's object, and returns those of other runs.
func (l *runLock) announce(ctx context.Context) (others map[string]*file, err error) {
	if _, err := l.store.Put(ctx, l.key, nil, time.Time{}); err != nil {
		return nil, err
	}
	l.since = time.Now()
	files, err := listFiles(ctx, l.store, locksPrefix)
	if err != nil {
		return nil, err
	}
	own := files[l.key]
	if own == nil {
		return nil, errors.New("the server does not list an object that it has just stored")
	}
	l.created = own.Modified
	delete(files, l.key)
	l.purgeHidden(ctx, files)
	return visible(files), nil
}

// purgeHidden deletes what earlier runs could only hide, as far as its retention has ended.
func (l *runLock) purgeHidden(ctx context.Context, files map[string]*file) {
	for _, f := range slices.SortedFunc(maps.Values(files), func(a, b *file) int { return a.Modified.Compare(b.Modified) }) {
		if f.hidden() && (l.store.Delete(ctx, f.Key, f.Version) != nil || f.remove(ctx, l.store) != nil) {
			return
		}
	}
}

func visible(files map[string]*file) map[string]*file {
	maps.DeleteFunc(files, func(_ string, f *file) bool { return f.hidden() })
	return files
}

// outwait returns nil once other runs' objects are gone or deleted as stale, and ErrBusy as soon as
// a new one appears.
func (l *runLock) outwait(ctx context.Context, others map[string]*file, warn func(string)) error {
	stale := true
	for _, f := range others {
		stale = stale && l.created.Sub(f.Modified) > staleAfter
	}
	if !stale {
		warn(fmt.Sprintf("%s is in use by another run; waiting up to %s to see whether that run is still alive", l.store, staleAfter))
	}
	for begin := time.Now(); !stale; stale = time.Since(begin) > staleAfter {
		select {
		case <-time.After(time.Second + rand.N(time.Second)): // at random, to part runs that began together
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		files, err := listFiles(ctx, l.store, locksPrefix)
		if err != nil || len(visible(files)) == 0 {
			return err
		}
		for key := range files {
			if others[key] == nil {
				return ErrBusy
			}
		}
	}
	return forEach(ctx, slices.Collect(maps.Values(others)), func(ctx context.Context, f *file) error { return f.hide(ctx, l.store) })
}

// heartbeat shows other runs that this one is alive. A failed beat risks only a takeover. A
// run that is stuck stops beating, even if it never gets as far as releasing the lock. So does one
// that has lost it.
func (l *runLock) heartbeat(ctx, run context.Context) {
	defer close(l.stopped)
	var last *file
	for n := 1; ; n++ {
		select {
		case <-time.After(heartbeatInterval):
		case <-ctx.Done():
			return
		}
		if context.Cause(run) == flow.ErrStuck || l.lost.Load() {
			return
		}
		if f, err := putFile(ctx, l.store, fmt.Sprintf("%s.%d", l.key, n), nil, time.Time{}); err == nil {
			if last != nil {
				last.hide(ctx, l.store)
			}
			last = f
		}
	}
}

// check returns nil if no other run has held the lock since this one took it.
func (l *runLock) check(ctx context.Context) error {
	files, err := listFiles(ctx, l.store, l.key)
	if err == nil && visible(files)[l.key] == nil {
		l.lost.Store(true)
		return ErrLockLost
	}
	return err
}

// now is the time by the store's clock, which decides when object locks end.
func (l *runLock) now() time.Time { return l.created.Add(time.Since(l.since)) }

func (l *runLock) release(ctx context.Context) error {
	l.stop()
	<-l.stopped
	return l.withdraw(ctx)
}

// withdraw deletes the run's objects, also if ctx has ended.
func (l *runLock) withdraw(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	files, err := listFiles(ctx, l.store, l.key)
	for _, f := range visible(files) {
		err = errors.Join(err, f.hide(ctx, l.store))
	}
	return err
}

// Lease is the lock of a Bucket, for a writer that keeps its data elsewhere.
type Lease struct{ lock *runLock }

// TakeLease fails with ErrBusy while another holder is alive. It warns before it waits.
func TakeLease(ctx context.Context, store Store, warn func(string)) (*Lease, error) {
	l, err := acquire(ctx, store, warn)
	if err != nil {
		return nil, err
	}
	return &Lease{l}, nil
}

// Check returns nil if there has been no other holder since the lease was taken.
func (l *Lease) Check(ctx context.Context) error { return l.lock.check(ctx) }

// Release ends the lease and its heartbeat.
func (l *Lease) Release(ctx context.Context) error { return l.lock.release(ctx) }
