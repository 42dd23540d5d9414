package vdi

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/program"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// writers have one client of a Backend at a time change a disk, so that a guest that was started
// twice does no harm. Any number may have the disk open and read it.
//
//	            nobody writes
//	reading ───────────────────▶ writing
//	   │                            ▲ ▲
//	   │ another one writes         │ │ the other one has left, and changed
//	   └──────▶ waiting ────────────┘ │ nothing since this one first wanted to
//	               │   it leaves      │
//	               └──────▶ refused ──┘
//	             writerWait
//
// All states end when the client's last connection to the disk does. A guest that migrates waits
// for a moment: its new process begins to write before the old one has ended.
//
// A guest that has booted beside another client remembers what it reads. So it is guarded: any
// change by another client refuses it permanently, even before its own first change.
//
// A connection whose program is unknown is a client of its own. If that program reconnects while
// its old connection lingers, it waits until nbd.Peer.Check has ended the old one. It also waits
// while the old one has requests under way, since the end of a connection arrives behind those.
type writers struct {
	c       *client.Client
	mu      sync.Mutex // guards what follows, and the fields of disks and users
	disks   []*openDisk
	unknown int // counts the connections of unknown programs
}

// writerWait is how long a client's first change waits for another client to leave.
const writerWait = 10 * time.Second

// checkWait is how long the writer's machine may be silent then. A dead one has left.
const checkWait = 8 * time.Second

// openDisk is a disk that clients have open.
type openDisk struct {
	ref    state.Ref        // as it was first opened
	users  map[string]*user // by name
	writer *user            // who may change it, or nil
}

// user is a client that has a disk open, on any number of connections.
type user struct {
	name    string
	unknown bool // its program is unknown, so it has one connection
	disk    *openDisk
	seats   map[*seat]bool

	// its changes begin unseen: it is the disk's writer, and nobody has asked for the disk since
	// this was set
	writes atomic.Bool

	held    []change // wait for the writer to leave
	since   time.Time
	timer   *time.Timer // to refuse them
	refused bool
	late    bool // the writer changed the disk after this one had asked for it, or was guarded
	boots   bool // Device.Boot
	guarded bool // Device.Guard
}

// overtaken says that the client may never change the disk again.
func (u *user) overtaken() bool { return u.late && (u.refused || u.guarded) }

// change is a request that waits.
type change struct {
	d *Device
	r *nbd.Request
}

// seat is a connection's place among the users of its disk.
type seat struct {
	w    *writers
	u    *user
	peer nbd.Peer
	dev  *Device // nil for a Reservation
	left bool    // guarded by writers.mu

	reporting sync.Mutex             // keeps reports in order; it comes before writers.mu
	report    func(begins bool) bool // Device.OnChange
	begun     atomic.Bool            // a change has begun on this connection
}

// takenError refuses a change. It is "no space" to NBD: QEMU pauses a guest for that, and tries
// again when it is resumed. For any other error it would fail the guest's write.
type takenError struct{ text string }

func (e *takenError) Error() string { return e.text }

func (e *takenError) Is(target error) bool { return target == syscall.ENOSPC }

// sit counts one more connection of a client to a disk. client is "" for an unknown program.
func (w *writers) sit(ref state.Ref, client string, peer nbd.Peer, dev *Device) *seat {
	w.mu.Lock()
	defer w.mu.Unlock()
	unknown := client == ""
	if unknown {
		w.unknown++
		client = fmt.Sprintf("%s (connection %d)", peer.Client(), w.unknown)
	}
	m := w.c.Map()
	i := slices.IndexFunc(w.disks, func(d *openDisk) bool { return m.Same(d.ref, ref) && m.Find(d.ref) != nil })
	if i < 0 { // one that the map cannot find may be it as well
		i = slices.IndexFunc(w.disks, func(d *openDisk) bool { return m.Same(d.ref, ref) })
	}
	if i < 0 {
		i, w.disks = len(w.disks), append(w.disks, &openDisk{ref: ref, users: make(map[string]*user)})
	}
	disk := w.disks[i]
	u := disk.users[client]
	if u == nil {
		u = &user{name: client, unknown: unknown, disk: disk, seats: make(map[*seat]bool)}
		disk.users[client] = u
	}
	s := &seat{w: w, u: u, peer: peer, dev: dev}
	u.seats[s] = true
	return s
}

// TakeIfFree makes the connection's client the disk's writer, as its first change would, unless
// another client of the Backend is.
func (d *Device) TakeIfFree() {
	if s := d.seat; s != nil {
		s.w.mu.Lock()
		defer s.w.mu.Unlock()
		if s.u.disk.writer == nil {
			s.askLocked() // a refusal is repeated for the first change
		}
	}
}

// TakeIfFreeFor is TakeIfFree for another client, as nbd.Peer.Client names it. It does nothing
// unless that one has the disk open, and was not refused.
func (d *Device) TakeIfFreeFor(client string) {
	if s := d.seat; s != nil && client != "" {
		s.w.mu.Lock()
		defer s.w.mu.Unlock()
		disk, u := s.u.disk, s.u.disk.users[client]
		mayWrite := u != nil && !u.refused && !u.overtaken()
		if mayWrite && disk.writer == nil {
			disk.writer = u
		}
	}
}

// Boot says that the connection's client is a new guest, and not the target of a migration. If
// another client has the disk open, Boot returns true, and acts as Guard for all such guests.
func (d *Device) Boot() (guarded bool) {
	s := d.seat
	if s == nil {
		return false
	}
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	s.u.boots = true
	if len(s.u.disk.users) < 2 {
		return false
	}
	for _, u := range s.u.disk.users {
		if u.boots {
			u.guardLocked()
		}
	}
	return true
}

// Guard refuses all changes of the connection's client once another client has changed the disk.
func (d *Device) Guard() {
	if s := d.seat; s != nil {
		s.w.mu.Lock()
		defer s.w.mu.Unlock()
		s.u.guardLocked()
	}
}

func (u *user) guardLocked() {
	u.guarded = true
	if w := u.disk.writer; w != nil {
		w.writes.Store(false) // its next change is noticed
	}
}

// OnChange has f called when another writer holds up a change of this connection. It is also called
// before a change begins, if that is the connection's first or another client has asked for the
// disk. If f returns false then, the connection is ended instead. Call OnChange before Submit.
func (d *Device) OnChange(f func(begins bool) bool) {
	if d.seat != nil {
		d.seat.report = f
	}
}

// begins reports a change of the writer. If it returns false, the connection has been ended.
func (s *seat) begins(r *nbd.Request) bool {
	if s.report != nil && !s.report(true) {
		r.Conn().Kill()
		return false
	}
	s.begun.Store(true)
	return true
}

// admit says whether a change may begin. If not, it is answered, or begins later.
func (s *seat) admit(d *Device, r *nbd.Request) bool {
	if s.u.writes.Load() && s.begun.Load() {
		return true
	}
	s.reporting.Lock()
	defer s.reporting.Unlock()
	s.w.mu.Lock()
	wait, err := s.askLocked()
	if wait {
		s.u.held = append(s.u.held, change{d, r})
	}
	heldUp := !s.left && (wait || err != nil)
	s.w.mu.Unlock()
	switch {
	case heldUp && s.report != nil:
		s.report(false)
	case !wait && err == nil && !s.begins(r):
		err = context.Canceled
	}
	if err != nil {
		r.Queue(err)
	}
	return !wait && err == nil
}

// askLocked decides about a change: it may begin, has to wait, or is refused.
func (s *seat) askLocked() (wait bool, err error) {
	u, disk := s.u, s.u.disk
	switch {
	case s.left:
		return false, context.Canceled
	case disk.writer == u:
	case u.overtaken():
		return false, u.taken()
	case disk.writer == nil:
		disk.writer, u.refused = u, false
	case u.refused:
		return false, u.taken()
	default:
		if u.held == nil {
			u.since = time.Now()
			u.timer = time.AfterFunc(writerWait, func() { s.w.refuse(u) })
			disk.writer.writes.Store(false) // its next change is noticed
			for o := range disk.writer.seats {
				o.peer.Check(checkWait)
			}
		}
		return true, nil
	}
	u.writeLocked()
	return false, nil
}

// writeLocked lets the writer change the disk. What others know of it is out of date then.
func (u *user) writeLocked() {
	for _, o := range u.disk.users {
		o.late = o != u && (o.late || o.refused || o.guarded || o.held != nil)
	}
	u.writes.Store(true)
}

func (u *user) taken() error {
	if u.overtaken() {
		return &takenError{"another client has changed this VDI since " + u.name + " opened it: stop that program, or restart it when the other has ended"}
	}
	advice := program.ViewerAdvice
	if u.unknown && u.disk.writer.unknown {
		advice = connectionsAdvice
	}
	return &takenError{fmt.Sprintf("%s may not change this VDI while %s does (%s)", u.name, u.disk.writer.name, advice)}
}

const connectionsAdvice = "the server cannot see their processes: if they are one program, give it one connection, " +
	"or a socket of `sheep-nbd` on its own host"

// possiblePredecessor returns the writer's device if that may be an earlier connection of u's
// program: both programs are unknown, and have the same address.
func (w *writers) possiblePredecessor(u *user) *Device {
	w.mu.Lock()
	defer w.mu.Unlock()
	if writer := u.disk.writer; u.unknown && writer != nil && writer.unknown {
		for old := range writer.seats {
			for own := range u.seats {
				if old.peer.Client() == own.peer.Client() {
					return old.dev
				}
			}
		}
	}
	return nil
}

// refuse ends a client's waiting.
func (w *writers) refuse(u *user) {
	old := w.possiblePredecessor(u)
	oldIsBusy := old != nil && len(old.Waiting()) > 0
	w.mu.Lock()
	if u.held != nil && oldIsBusy {
		u.since = time.Now()
		u.timer.Reset(writerWait)
	}
	if u.held == nil || time.Since(u.since) < writerWait { // it waits no more, or anew
		w.mu.Unlock()
		return
	}
	held, err := u.held, u.taken()
	u.held, u.refused = nil, true
	w.mu.Unlock()
	for _, c := range held {
		c.r.Done(err)
	}
}

// leave ends a connection's part. If it was the writer's last one, who has waited for longest
// writes next.
func (s *seat) leave(d *Device) {
	s.w.mu.Lock()
	if s.left {
		s.w.mu.Unlock()
		return
	}
	s.left = true
	given := s.u.dropLocked(d)
	next := s.standLocked()
	s.w.mu.Unlock()
	for _, c := range given {
		c.r.Done(context.Canceled)
	}
	if next != nil {
		go beginAll(next) // whoever ends a Reservation may hold a lock that a report needs
	}
}

// beginAll starts the changes that have waited for the last writer.
func beginAll(held []change) {
	b := wire.Batch{Patient: true}
	defer b.End()
	for _, c := range held {
		s := c.d.seat
		s.reporting.Lock()
		begins := s.begins(c.r)
		if s.reporting.Unlock(); begins {
			c.d.submit(c.r, &b)
		} else {
			c.r.Done(context.Canceled)
		}
	}
}

// dropLocked takes out what waits for a connection that has ended.
func (u *user) dropLocked(d *Device) (dropped []change) {
	var kept []change
	for _, c := range u.held {
		if c.d == d {
			dropped = append(dropped, c)
		} else {
			kept = append(kept, c)
		}
	}
	u.held = kept
	return dropped
}

// standLocked counts one connection of a client less, and returns what may begin now.
func (s *seat) standLocked() []change {
	u, disk := s.u, s.u.disk
	delete(u.seats, s)
	if len(u.seats) > 0 {
		return nil
	}
	u.writes.Store(false)
	delete(disk.users, u.name)
	if len(disk.users) == 0 {
		s.w.disks = slices.DeleteFunc(s.w.disks, func(d *openDisk) bool { return d == disk })
	}
	if disk.writer != u {
		return nil
	}
	disk.writer = nil
	var next *user
	for _, o := range disk.users {
		waits := o.held != nil && !o.overtaken()
		if waits && (next == nil || o.since.Before(next.since)) {
			next = o
		}
	}
	if next == nil {
		return nil
	}
	held := next.held
	next.held = nil
	next.timer.Stop()
	disk.writer = next
	next.writeLocked()
	return held
}
