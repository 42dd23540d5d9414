package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A drive that has failed is in quarantine (docs/design/quarantine.md). The node closes it, and
// examines it from time to time. When it passes, the node takes it back like a drive that was
// missing (takeback.go). This file notices failures, and decides when to try.

const (
	// returnPause is the time in quarantine after a first failure. It is four times as long after
	// each further one, up to the failuresMax-th.
	returnPause = 2 * time.Second
	// After failuresMax errors a drive waits for the operator. Timeouts do not count for that.
	failuresMax = 5
	// A drive that has worked for forgiveAfter begins with no failures.
	forgiveAfter = time.Hour
	// examinePauseMax is the longest time between two examinations that a drive does not pass.
	examinePauseMax = 16 * time.Second
	// examineWait is how long examinations are waited for, so that drives that return together are
	// taken back in the right order.
	examineWait = time.Second
)

// probation is what a process remembers of a drive's failures. It is watchDrives' own.
type probation struct {
	failures, errors int
	returned         time.Time     // when it was last taken back
	last             time.Time     // of its failure, or of the last examination
	pause            time.Duration // from then until the next one
	examining        chan error    // nil: no examination is under way
	forced           bool          // it was last examined because it may have an only copy
	warned           string        // the last error that was logged
}

// failed counts a failure. One that follows a return forced by an only copy is not held against the
// drive, since it had no pause in which to recover.
func (p *probation) failed(cause error) {
	if time.Since(p.returned) > forgiveAfter {
		p.failures, p.errors = 0, 0
	}
	if !p.forced || p.failures == 0 {
		p.failures++
		if !vfs.Timeout(cause) && !vfs.Shortage(cause) && !vfs.NoRoom(cause) {
			p.errors++
		}
	}
	p.last, p.pause = time.Now(), returnPause<<(2*(min(p.failures, failuresMax)-1))
}

// due reports whether it is time to examine the drive. needed says that it may have an only copy.
func (p *probation) due(needed bool) bool {
	if needed {
		return time.Since(p.last) >= min(p.pause, returnPause)
	}
	return p.errors < failuresMax && time.Since(p.last) >= p.pause
}

// watcher is the goroutine that sees drives fail and return.
type watcher struct {
	*disks
	records map[string]*probation // by UUID
	noteErr string                // the last error of recording a failure
}

func (ds *disks) watchDrives() {
	w := &watcher{disks: ds, records: map[string]*probation{}}
	for {
		select {
		case <-beat.After(movesPeriod):
		case <-ds.life.ctx.Done():
			return
		}
		if ds.Self().Node == state.NoNode || !ds.Map().Formatted() {
			continue
		}
		w.noteFailures()
		w.examineAll()
		for _, d := range ds.stores.disks() {
			if d.Lost && d.store == nil && d.Why != whyBack {
				ds.forgetLost(d)
			} else if d.State == DiskFailed {
				ds.reportFailed(d)
			}
		}
		ds.endDoubt()
		ds.leaveIfNoDisk()
		ds.resignIfNoStore()
	}
}

func (w *watcher) record(d *disk) *probation {
	if w.records[d.UUID] == nil {
		w.records[d.UUID] = &probation{}
	}
	return w.records[d.UUID]
}

// hasFailed reports whether a drive's store has ended, and the list does not say so yet.
func (d *disk) hasFailed() bool {
	return d.State != DiskFailed && d.store != nil && d.store.Err() != nil && !d.closed()
}

// noteFailures puts the drives that have failed in quarantine.
func (w *watcher) noteFailures() {
	s := w.stores
	if !slices.ContainsFunc(s.disks(), (*disk).hasFailed) {
		return
	}
	w.engine.Rouse()
	s.opMu.Lock()
	defer s.opMu.Unlock()
	failed, why := slices.DeleteFunc(slices.Clone(s.disks()), func(d *disk) bool { return !d.hasFailed() }), map[string]string{}
	if len(failed) == 0 || w.life.ctx.Err() != nil {
		return
	}
	for _, d := range failed {
		why[d.UUID] = faultOf(d.store.Err())
		go d.store.Close() // its drive may never answer
		s.release(d.Dir)
	}
	w.failedIn = w.Self().Inc
	if err := s.self.change(func(id *identity) { id.fail(why) }); err != nil {
		if err.Error() != w.noteErr {
			w.log.Error("cannot record that a drive failed", "dir", failed[0].Dir, "err", err,
				"next", "check the drive of the node's first directory")
		}
		w.noteErr = err.Error()
		// With a lease, raft's next write would end the node. Without one there may be no such
		// write, and the node would keep a file system busy that has to be mounted again.
		if vfs.DriveError(err) && !w.leased() {
			w.end(fmt.Errorf("the drive of the first directory has failed: %w", err))
		}
		return
	}
	for _, d := range failed {
		w.record(d).failed(d.store.Err())
		s.replace(d, &disk{knownDisk: s.known(d.UUID), store: d.store, device: d.device})
		w.log.Error("a drive has failed, and is in quarantine until it works again; rebuilding its data meanwhile",
			"dir", d.Dir, "disk", d.UUID, "why", why[d.UUID], "next", health.SeeStatus)
	}
}

// faultOf is why a store has ended, without saying again that its drive has failed.
func faultOf(err error) string {
	return strings.Replace(err.Error(), objstore.ErrDiskFailed.Error()+": ", "", 1)
}

// fail marks drives as failed, with the reason for each UUID.
func (id *identity) fail(why map[string]string) {
	number := 1
	for _, k := range id.Disks {
		number = max(number, k.Failure+1)
	}
	for i := range id.Disks {
		k := &id.Disks[i]
		if why[k.UUID] == "" || k.State == DiskFailed {
			continue
		}
		if k.State != DiskMissing {
			k.Was = k.State
		}
		k.State, k.Why, k.Failure = DiskFailed, why[k.UUID], number
	}
}

// examineAll examines the drives that are away, and takes back those that pass. An examination has
// a goroutine of its own, since its drive may never answer.
func (w *watcher) examineAll() {
	s := w.stores
	away := slices.DeleteFunc(slices.Clone(s.disks()), func(d *disk) bool { return !d.away() })
	slices.SortStableFunc(away, func(a, b *disk) int { // then the later one is not lost when the other returns
		if s.usedLater(a.UUID, b.UUID) {
			return -1
		}
		return 0
	})
	begun := map[*disk]bool{}
	for _, d := range away {
		p := w.record(d)
		needed := d.State == DiskFailed && w.onlyCopies(d) > 0
		if p.examining == nil && (d.State == DiskMissing || p.due(needed)) {
			p.examining, begun[d], p.forced = s.startExamination(d.UUID, d.Dir), true, needed
		} else if p.errors >= failuresMax && !needed {
			w.show(d.UUID, health.QuarantineHeld, errKeepsFailing)
		}
	}
	deadline := time.Now().Add(examineWait)
	for _, d := range away {
		p := w.record(d)
		if begun[d] {
			select {
			case err := <-p.examining:
				w.examined(d, err)
			case <-time.After(time.Until(deadline)):
			case <-w.life.ctx.Done():
				return
			}
		} else if len(p.examining) > 0 {
			w.examined(d, <-p.examining)
		}
	}
}

var (
	errKeepsFailing = errors.New("it has failed again each time that it was taken back")
	// The node would leave its sets for a new incarnation (D1), and could not catch up.
	errSlowPartner = errors.New("it works, but taking it back now would leave some groups only on a node that cannot keep up")
)

// examined takes a drive back if it has passed, and otherwise shows why not.
func (w *watcher) examined(d *disk, err error) {
	s, p := w.stores, w.record(d)
	if err == nil && d.State == DiskFailed && !p.forced && w.engine.HasOnlySlowPartner() {
		err = errSlowPartner
	}
	if p.examining = nil; err == nil {
		s.opMu.Lock()
		err = w.takeBack(w.life.ctx, d.UUID, d.Dir)
		s.opMu.Unlock()
	}
	p.last = time.Now()
	switch {
	case err == nil:
		p.returned = time.Now()
		return
	case w.life.ctx.Err() != nil:
		return
	case d.State == DiskMissing && !errors.Is(err, errNotThere) && unusable(err):
		w.failMissing(d, err)
	case d.State == DiskMissing && !errors.Is(err, errNotThere) && err.Error() != p.warned:
		p.warned = err.Error()
		w.log.Warn("cannot reopen a missing drive", "dir", d.Dir, "disk", d.UUID, "err", err,
			"next", "check this drive: `sheep node disk list`, `dmesg`")
	}
	p.pause = min(max(2*p.pause, movesPeriod), examinePauseMax)
	switch {
	case errors.Is(err, errNotThere) && !errors.As(err, new(unreadableError)):
		w.show(d.UUID, health.QuarantineUnmounted, err)
	case errors.As(err, new(staleError)), errors.Is(err, objstore.ErrCatalog), errors.Is(err, objstore.ErrChecksum), errors.Is(err, objstore.ErrFormat):
		w.show(d.UUID, health.QuarantineUnusable, err)
	default:
		w.show(d.UUID, health.QuarantineWaiting, err)
	}
}

// failMissing puts a drive in quarantine that was missing, is back, and does not work.
func (w *watcher) failMissing(d *disk, why error) {
	s := w.stores
	s.opMu.Lock()
	defer s.opMu.Unlock()
	if !slices.Contains(s.disks(), d) || s.self.change(func(id *identity) { id.fail(map[string]string{d.UUID: why.Error()}) }) != nil {
		return
	}
	s.replace(d, &disk{knownDisk: s.known(d.UUID)})
	w.log.Error("a drive that was missing is back, but cannot be used", "dir", d.Dir, "disk", d.UUID, "why", why,
		"next", "check this drive: `sheep node disk list`, `dmesg`")
}

// show notes what keeps a drive in quarantine.
func (w *watcher) show(uuid string, q health.Quarantine, obstacle error) {
	s := w.stores
	differs := func(d *disk) bool {
		return d != nil && d.State == DiskFailed && (d.quarantine != q || d.stuck != obstacle.Error())
	}
	if !differs(s.find(uuid)) {
		return
	}
	s.opMu.Lock()
	defer s.opMu.Unlock()
	if d := s.find(uuid); differs(d) {
		now := *d
		now.quarantine, now.stuck = q, obstacle.Error()
		s.replace(d, &now)
		w.log.Info("a drive stays in quarantine", "dir", d.Dir, "why", obstacle)
	}
}
