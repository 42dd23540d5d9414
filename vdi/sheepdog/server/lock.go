package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// lock is a client's right to write a disk. A client locks once, and never again after its
// connections broke or the node restarted. A client that dies releases nothing. So a lock holds a
// session only while it is awake:
//
//	                   no connection uses it, or the node stops
//	OpLock ─▶ awake ────────────────────────────────────────────▶ asleep
//	            │   ◀────────────────────────────────────────────   │
//	            │   a request comes, and nobody changed the disk    │
//	            ▼                                                   │
//	          ended ◀── OpRelease; the disk is unlocked or deleted; ┘
//	                    another client has changed it (G9)
type lock struct {
	record
	all     *locks
	tool    bool        // a new lock counts only from its first change (G9)
	flushes atomic.Bool // the client has sent a flush
	// goingBack says that the client has looked up a snapshot of its disk, as QEMU does before it
	// rolls back. A second QEMU at the same address that boots from a snapshot locks it instead.
	goingBack atomic.Bool

	// Each request holds one unit of gate. Waking, sleeping and ending take all units.
	gate *semaphore.Weighted
	seat *vdi.Reservation // nil for a shared disk
	// overtake precedes each change, and acts once for each time that the lock is awake.
	overtake func() error

	// These are guarded by locks.mu. disk and ended change only while all of gate is held, too.
	disk     *client.Disk // nil: asleep or ended
	ended    bool
	released bool      // by its client
	conns    int       // that use it
	alone    time.Time // when the last of them ended
	worked   bool      // it has served data
	tending  bool      // it is being put to sleep, or ended
}

const (
	wholeGate = 1 << 30

	// A lock without connections falls asleep after linger. Before its first data it has
	// firstLinger: QEMU locks by a connection that it closes at once.
	linger      = time.Second
	firstLinger = 30 * time.Second
)

var errFenced = fmt.Errorf("%w: the VDI was unlocked, or another client has opened it", sheepdog.NotLocked)

// working is the lock's disk in a map, or nil.
func (l *lock) working(m *state.Map) *state.VDI { return m.Find(l.ref()) }

func (r *record) ref() state.Ref { return state.Ref{Name: r.Name, Identity: r.Disk, Trace: r.Trace} }

// isOn says whether the lock is on a disk.
func (l *lock) isOn(ref state.Ref) bool { return l.all.s.c.Map().Same(l.ref(), ref) }

// holds says whether the lock is awake and was not fenced. A session that has only lapsed is opened
// again by the cluster client. locks.mu is held.
func (l *lock) holds() bool {
	if l.disk == nil || l.disk.Err() != nil {
		return false
	}
	m := l.all.s.c.Map()
	if m.Session(l.disk.Session()) != nil {
		return true
	}
	v := l.working(m)
	return v != nil && (v.SessGen == l.Gen || v.SessFor == l.Gateway || v.MayReturn(l.Gen))
}

// with calls f with the disk, and wakes the lock for that. data says that the request is for the
// disk's bytes.
func (l *lock) with(c *conn, data bool, f func(*client.Disk) error) error {
	l.all.attach(c, l, data)
	for {
		if err := l.gate.Acquire(c.ctx, 1); err != nil {
			return err
		}
		if l.disk != nil {
			defer l.gate.Release(1)
			return f(l.disk)
		}
		l.gate.Release(1)
		if err := l.exclusively(c.ctx, l.wake); err != nil {
			return fmt.Errorf("VDI %s: %w", l.Name, err)
		}
	}
}

// changing is with for a request that changes the disk's bytes.
func (l *lock) changing(c *conn, f func(*client.Disk) error) error {
	return l.with(c, true, func(d *client.Disk) error {
		if err := l.overtake(); err != nil {
			return err
		}
		return f(d)
	})
}

// exclusively calls f while no request uses the disk. It is the way to wake, sleep and end.
func (l *lock) exclusively(ctx context.Context, f func(context.Context) error) error {
	if err := l.gate.Acquire(ctx, wholeGate); err != nil {
		return err
	}
	defer l.gate.Release(wholeGate)
	return f(ctx)
}

// unbroken says whether no other process can have written the disk since the lock last had it.
// locks.mu is held.
func (l *lock) unbroken(v *state.VDI) bool {
	ours := v.SessFor == l.Gateway || v.SessFor == l.all.s.c.ID()
	next := v.SessGen == l.Gen+1 || l.Gen != 0 && v.Tenure.Returned == l.Gen
	return v.SessGen == l.Gen || next && ours && v.Tenure.Guest == "" // or a guest has it by NBD
}

// wake opens the disk again. It waits for the cluster, and for the end of the session that this
// node had before a restart.
func (l *lock) wake(ctx context.Context) error {
	for l.disk == nil {
		if l.ended {
			return errFenced
		}
		m, err := l.all.s.latest(ctx)
		if err != nil {
			return err
		}
		v := l.working(m)
		if v == nil || !l.all.renew(l, v) {
			l.end(ctx)
			return errFenced
		}
		switch err := l.open(ctx, v); {
		case errors.Is(err, errFenced):
			l.end(ctx)
			return err
		case errors.Is(err, client.ErrClosed), err != nil && wait.Sleep(ctx, retryPause) != nil:
			return err
		}
	}
	return nil
}

// open gets a session of the disk. It fails with errFenced if another client has had the disk since
// it was as v says.
func (l *lock) open(ctx context.Context, v *state.VDI) error {
	c := l.all.s.c
	// A tool locks even if it only reads. A lock that has written stays the writer when it wakes.
	l.all.mu.Lock()
	o := client.OpenOptions{Identity: l.Disk, Tentative: l.tool && l.Gen == 0 || l.Gen != 0 && v.Tentative()}
	if v.MayReturn(l.Gen) {
		o.Resume = l.Gen
	}
	l.all.mu.Unlock()
	d, err := c.Open(ctx, v.Name, "", o)
	if err != nil {
		return err
	}
	m := c.Map()
	session := m.Session(d.Session())
	switch {
	case session == nil:
		err = fmt.Errorf("its session has expired: %w", syscall.EBUSY)
	case session.Read: // an heir's index would be stale when it takes the disk
		err = fmt.Errorf("it is being handed over: %w", syscall.EBUSY)
	case o.Resume == 0 && session.Gen > v.SessGen+1:
		err = errFenced
	case o.Resume != 0 && !m.VDI(session.Vid).Continues(o.Resume) && !m.VDI(session.Vid).MayReturn(o.Resume):
		// The cluster checks nothing if the lock joins a session that this node already has.
		err = errFenced
	case l.seat != nil:
		if err = l.seat.Hold(); err != nil && l.seat.Overtaken() { // or it waits for a reader
			err = fmt.Errorf("%w: %v", errFenced, err)
		}
	}
	if err != nil {
		d.Close(ctx)
		return err
	}
	l.overtake = sync.OnceValue(func() error { return l.all.overtake(l) })
	l.all.change(func() { l.disk, l.Gen, l.Gateway, l.alone = d, session.Gen, c.ID(), time.Now() })
	return nil
}

// sleep flushes and closes the disk.
func (l *lock) sleep(ctx context.Context) error {
	d := l.disk
	if d == nil {
		return nil
	}
	l.all.mu.Lock()
	l.disk = nil
	l.all.mu.Unlock()
	err := d.Close(ctx)
	if l.seat != nil {
		l.seat.Yield()
	}
	return err
}

// end closes the disk and forgets the lock.
func (l *lock) end(ctx context.Context) error {
	if l.ended {
		return nil
	}
	err := l.sleep(ctx)
	if l.seat != nil {
		l.seat.End()
	}
	l.all.remove(l)
	return err
}

// due is the step that an awake lock has to take by itself, or nil. locks.mu is held.
func (l *lock) due() func(context.Context) error {
	if !l.holds() {
		return l.end
	}
	if idle := time.Since(l.alone); l.conns == 0 && (l.worked && idle > linger || idle > firstLinger) {
		return l.sleep
	}
	return nil
}
