package client

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// session is this client's right to write one VDI (R14), or a reader's view of one, and all that
// has to be remembered between its requests. All Disks of one working VDI in a process share one:
// so they are coherent, and a flush on any covers all.
//
//	open ──▶ live ──(last Disk closed, all flushed)──▶ dead    (the cluster ends it: close.go)
//	         │ ▲
//	         ▼ │ granted again, and nobody else wrote in between
//	        lapsed ──▶ dead    (somebody took the VDI over, or it was deleted: every request fails)
type session struct {
	c *Client
	target
	writer bool  // may write; otherwise only reads
	shared bool  // other clients may write the VDI too
	fills  bool  // no writer, but it writes the blocks that a fill lacks (fill.go)
	heir   *heir // of a reader that may take the VDI over, else nil

	ident   atomic.Pointer[ident]
	barrier atomic.Uint64 // a map index that primaries must have applied too (barrier.go)
	dead    atomic.Pointer[error]
	ctx     context.Context // ends when the session is dead
	end     context.CancelCauseFunc

	// The client's books.mu guards these two.
	users      int  // Disks
	unattended bool // nobody uses it, and not all is flushed yet

	away atomic.Bool // its last user will continue through another client (Disk.Leave)

	pins atomic.Bool // OpenOptions.Pins

	windowed int64 // calls in all of its windows; the client's windows.mu guards it

	limits limiter
	claims claims

	confirmation confirmation

	mu          sync.Mutex // guards what follows
	onReconnect map[*Disk]reconnectHook
	lapsed      lapse
	changes     changes
	groups      groups
	flushes     flushes
	losses      losses
}

// disk is the working VDI of the disk that the session was opened for, whatever its name is by now;
// nil if it is gone.
func (s *session) disk(m *state.Map) *state.VDI {
	id := s.ident.Load()
	return m.Find(state.Ref{Name: id.name, Identity: s.identity, Trace: id.trace})
}

// target is what a session was opened for.
type target struct {
	name     string // as it was opened, for messages
	guest    string // OpenOptions.Guest
	snap     bool   // a snapshot: never follows its name
	root     uint32
	pool     *state.Pool // at that time: it gives the index of an object's group (transfer.go)
	identity uint64      // of the disk, or of the snapshot (state.VDI)

	encryption *state.Encryption // at that time; nil: none
}

// changes are the writes, zeros and trims of a session.
type changes struct {
	under     overlap  // without an answer, by block (R15)
	throttled callList // they wait until less is retained
	acks      uint64   // acknowledged ones, counted
	retained  int64    // bytes
}

// ident is what requests say of the VDI. It changes when a snapshot gives the name a new vid, when
// the VDI is resized or renamed, and when a lapsed session is opened again.
type ident struct {
	vid     uint32
	gen     uint64 // of the vid
	sess    uint64 // session number; 0: a reader
	sessGen uint64
	size    uint64
	working bool   // the vid is not a snapshot's
	name    string // of the VDI, without a snapshot's tag
	index   uint64 // of the map that says so: a primary must have applied it

	trace state.Trace
}

// localEpoch is the epoch of requests that don't travel through a connection.
const localEpoch = 1

// deadErr is why requests can only fail, nil while they may succeed.
func (s *session) deadErr() error {
	if e := s.dead.Load(); e != nil {
		return *e
	}
	return nil
}

// submit lets a new piece go as far as it can.
func (s *session) submit(p *piece, b *wire.Batch) {
	if !p.changes() {
		s.c.dispatch(&p.call, b)
		return
	}
	s.mu.Lock()
	if s.mustWait() && p.req.Flags&wire.FlagFUA == 0 && s.deadErr() == nil {
		s.changes.throttled.push(&p.call)
		s.c.Stats.Throttled.Add(1)
		s.mu.Unlock()
		s.c.wakeTender()
		return
	}
	s.foresee(p)
	if s.changes.retained >= bulkRetained {
		p.req.Flags |= wire.FlagBulk
	} else if p.req.Kind == wire.KindWrite && s.changes.under.n < lightChanges && !s.fills {
		p.req.Flags |= wire.FlagLight
	}
	free := s.changes.under.add(p)
	s.mu.Unlock()
	if free {
		s.c.dispatch(&p.call, b)
	} else {
		s.c.Stats.Waits.Add(1)
	}
}

// unthrottle lets writes go on that waited for memory.
func (s *session) unthrottle(b *wire.Batch) {
	s.mu.Lock()
	list := s.changes.throttled.drain()
	s.mu.Unlock()
	s.c.Stats.Throttled.Add(-int64(list.n))
	for p := list.pop(); p != nil; p = list.pop() {
		s.submit(p.job.(*piece), b)
	}
}

// kill makes every request from now on fail with err, and those that wait.
func (s *session) kill(err error, b *wire.Batch) {
	if !s.dead.CompareAndSwap(nil, &err) {
		return
	}
	s.c.books.mu.Lock()
	delete(s.c.books.held, s)
	s.c.books.mu.Unlock()
	s.c.Stats.Sessions.Add(-1)
	s.mu.Lock()
	lists := []callList{s.lapsed.waiting.drain(), s.changes.throttled.drain()}
	s.c.Stats.Throttled.Add(-int64(lists[1].n))
	for _, sg := range s.groups.all {
		lists = append(lists, s.unhold(sg))
		sg.resending = nil
		s.account(-sg.keep.drop())
		sg.inherit = false
	}
	s.mu.Unlock()
	s.end(err)
	if s.heir != nil {
		failAll(s.heir.release(), err)
	}
	for i := range lists {
		for p := lists[i].pop(); p != nil; p = lists[i].pop() {
			p.job.settled(err, b)
		}
	}
	s.limits.set(state.DiskLimits{}, nil)
	s.c.refollow() // a snapshot may wait for its word
}

// follow takes from a newer map what concerns the session. It runs in the tender only.
func (s *session) follow(m *state.Map, b *wire.Batch) {
	if s.deadErr() != nil {
		return
	}
	old := s.ident.Load()
	s.followGroups(m, b)
	if m.Index < old.index {
		return // of before the session was granted: the tender looked just before
	}
	ses := m.Session(old.sess)
	var v *state.VDI
	switch {
	case s.fills && ses == nil:
		s.endFilling(b)
		return
	case !s.writer:
		v = s.readable(m, ses)
	case ses == nil || ses.Gen != old.sessGen:
		s.lapse(old)
		return
	default:
		v = m.VDI(ses.Vid)
	}
	if v == nil || v.Dead() || v.Identity() != s.identity {
		s.kill(fmt.Errorf("%s was deleted or rolled back: %w", s.name, syscall.EIO), b)
		return
	}
	now := *old
	now.vid, now.gen, now.size, now.name, now.working = v.Vid, v.Gen, v.Size, v.Name, v.SnapID == 0
	now.trace = v.Trace()
	if now != *old || v.Reconnect > old.index {
		now.index = m.Index
		// Or it was granted another session just now, and the map is followed once more.
		s.ident.CompareAndSwap(old, &now)
	}
	if s.coversOthers() {
		s.mu.Lock()
		s.cover()
		s.groups.coveredAt = m.Index
		s.mu.Unlock()
	}
	s.limit(m, v)
	s.tellReconnect(v.Reconnect)
}

// followGroups looks which groups resumed, and which are not the home any more.
func (s *session) followGroups(m *state.Map, b *wire.Batch) {
	s.mu.Lock()
	groups := s.groups.all
	s.mu.Unlock()
	all := true
	for _, sg := range groups {
		if m.ResumesOf(sg.id) != sg.resumes.Load() {
			s.resume(sg, b)
		}
		all = s.followSwitch(sg, m) && all
	}
	if all {
		s.mu.Lock()
		s.groups.followed = max(s.groups.followed, m.Index)
		s.mu.Unlock()
	}
}
