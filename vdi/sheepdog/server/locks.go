package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/program"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

const (
	// takeWait is how long a client waits for a disk. The lock of a client that has just died falls
	// asleep within that time.
	takeWait = 3 * time.Second
	// locksMax is from how many locks on each new one ends the oldest sleeping one.
	locksMax = 1024
)

// locks are the locks of this node's clients.
type locks struct {
	s       *Server
	backend *vdi.Backend
	made    atomic.Uint64
	saving  chan struct{} // holds a value while the file is written
	saved   []byte        // its contents; guarded by saving

	mu   sync.Mutex
	list []*lock // oldest first
}

func (ls *locks) newLock(r record) *lock {
	l := &lock{record: r, all: ls, gate: semaphore.NewWeighted(wholeGate)}
	if !r.Shared {
		l.seat = ls.backend.ReserveRef(r.ref(), fmt.Sprintf("%s (Sheepdog protocol, lock %d)", r.Owner, ls.made.Add(1)))
	}
	return l
}

// find is the newest lock that match accepts, or nil. match runs under mu.
func (ls *locks) find(match func(*lock) bool) *lock {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range slices.Backward(ls.list) {
		if match(l) {
			return l
		}
	}
	return nil
}

// of is find among the locks of one client.
func (ls *locks) of(c *conn, match func(*lock) bool) *lock {
	who := c.who()
	return ls.find(func(l *lock) bool { return l.Owner.is(who) && match(l) })
}

// byVid is the lock under which the client was told a vid. A connection that has used a lock stays
// with it when it has ended: the next one is of another program, though at the same address.
func (ls *locks) byVid(c *conn, vid uint32) *lock {
	ls.mu.Lock()
	for l := range c.uses {
		if slices.Contains(l.Vids, vid) && !l.released {
			ls.mu.Unlock()
			return l
		}
	}
	ls.mu.Unlock()
	return ls.of(c, func(l *lock) bool { return slices.Contains(l.Vids, vid) })
}

func (ls *locks) byDisk(c *conn, v *state.VDI) *lock {
	return ls.of(c, func(l *lock) bool { return l.isOn(v.Ref()) })
}

func (ls *locks) byName(c *conn, name string) *lock {
	return ls.of(c, func(l *lock) bool { return l.Name == name && l.disk != nil })
}

// attach keeps a lock awake while the connection lasts.
func (ls *locks) attach(c *conn, l *lock, data bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if !c.uses[l] {
		for old := range c.uses {
			if old.released || old.ended && old.Disk == l.Disk {
				delete(c.uses, old)
			}
		}
		c.uses[l] = true
		l.conns++
	}
	if data {
		l.worked = true
		c.carriesData.Store(true)
	}
}

// leave is told that a connection has ended.
func (ls *locks) leave(c *conn) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for l := range c.uses {
		l.conns, l.alone = l.conns-1, time.Now()
	}
}

// take locks a working VDI for a client, which knows it by this name.
func (ls *locks) take(c *conn, v *state.VDI, name string, shared bool) error {
	if err := ls.freeVid(c, v); err != nil {
		return err
	}
	r := record{Owner: c.who(), Name: name, Disk: v.Disk, Trace: v.Trace(), Vids: []uint32{v.Vid}, Shared: v.Shared, Follows: shared || v.Shared, Count: 1}
	if l := ls.of(c, func(l *lock) bool { return l.isOn(v.Ref()) && l.Follows && r.Follows && l.holds() }); l != nil {
		ls.change(func() { l.Count++ })
		ls.attach(c, l, false)
		return ls.catchUp(c, v)
	}
	for end := time.Now().Add(takeWait); ; {
		err := ls.add(c, r)
		if !errors.Is(err, syscall.EBUSY) && !errors.Is(err, errFenced) {
			return err
		}
		if time.Now().After(end) || wait.Sleep(c.ctx, tendInterval) != nil {
			return fmt.Errorf("%w: only a VDI created with --shared takes several writers: %v", sheepdog.Locked, err)
		}
	}
}

// add tries once to make a lock. It ends the oldest sleeping ones if there are too many.
func (ls *locks) add(c *conn, r record) error {
	v := ls.s.c.Map().Find(r.ref())
	if v == nil {
		return errDeleted
	}
	l := ls.newLock(r)
	l.tool = isTool(r.Owner)
	if err := l.open(c.ctx, v); err != nil {
		if l.seat != nil {
			l.seat.End()
		}
		return err
	}
	ls.attach(c, l, false)
	var overtaken []*lock
	ls.change(func() {
		for _, old := range ls.list {
			if old.disk == nil && len(ls.list)-len(overtaken) >= locksMax {
				overtaken = append(overtaken, old)
			}
		}
		ls.list = append(ls.list, l)
	})
	for _, old := range overtaken {
		old.exclusively(c.ctx, old.end) // if this fails, the lock ends when it wakes
	}
	if l.tool {
		return nil
	}
	return ls.overtake(l)
}

// isTool is a variable for tests, whose clients have no processes.
var isTool = func(o owner) bool { return program.Of(o.Process).IsTool() }

// overtake ends the other locks of a disk that a guest has opened, or a tool changes (G9). They are
// asleep, and might take this lock's generation for their own.
func (ls *locks) overtake(l *lock) error {
	if l.seat == nil {
		return nil
	}
	err := l.seat.Take()
	for err == nil {
		old := ls.find(func(o *lock) bool { return o != l && o.isOn(l.ref()) && o.disk == nil })
		if old == nil {
			break
		}
		err = old.exclusively(ls.s.ctx, old.end)
	}
	return err
}

func (ls *locks) remove(l *lock) {
	ls.change(func() {
		l.ended = true
		ls.list = slices.DeleteFunc(ls.list, func(o *lock) bool { return o == l })
	})
}

// renew says whether a sleeping lock may open its disk. If so, it notes which process is about to.
func (ls *locks) renew(l *lock, v *state.VDI) (ok bool) {
	ls.change(func() {
		if ok = v.MayReturn(l.Gen); ok {
			l.Gateway = ls.s.c.ID()
		} else if ok = l.unbroken(v); ok {
			l.Gen, l.Gateway = v.SessGen, ls.s.c.ID()
		}
	})
	return ok
}

// freeVid makes sure that a VDI's vid means nothing else to the client. The cluster uses the vids
// of deleted snapshots again, while a client's index may still have them.
func (ls *locks) freeVid(c *conn, v *state.VDI) error {
	for {
		var held bool
		l := ls.of(c, func(l *lock) bool {
			held = l.holds()
			return slices.Contains(l.Vids, v.Vid) && (l.Disk != v.Disk || l.Follows && v.State == state.Frozen)
		})
		switch {
		case l == nil:
			return nil
		case held:
			return fmt.Errorf("%w: %s uses vid %06x for the VDI %s: reopen that one first", sheepdog.Locked, l.Owner, v.Vid, l.Name)
		}
		if err := l.exclusively(c.ctx, l.end); err != nil {
			return err
		}
	}
}

// catchUp comes before a client is told of a working VDI. If the client has locked the disk, the
// lock learns the vid. Then it waits for the opened disk, which follows the map a moment later.
func (ls *locks) catchUp(c *conn, v *state.VDI) error {
	l := ls.byDisk(c, v)
	if l == nil {
		return nil
	}
	if err := ls.freeVid(c, v); err != nil {
		return err
	}
	var d *client.Disk
	ls.change(func() {
		if d = l.disk; !slices.Contains(l.Vids, v.Vid) {
			l.Vids = append(l.Vids, v.Vid)
		}
	})
	for d != nil {
		m := ls.s.c.Map()
		if now := l.working(m); now == nil || m.Session(d.Session()) == nil || d.Vid() == now.Vid && d.Size() == now.Size {
			break
		}
		if wait.Sleep(c.ctx, time.Millisecond) != nil {
			return c.ctx.Err()
		}
	}
	return nil
}

// release serves OpRelease.
func (ls *locks) release(c *conn, vid uint32, shared bool) error {
	l := ls.byVid(c, vid)
	if l == nil {
		return nil
	}
	// An old vid may come from a snapshot's reader on the writer's host. If it comes from the
	// writer, the lock falls asleep when the connections end.
	if v := l.working(ls.s.c.Map()); v != nil && v.Vid != vid && !shared {
		return nil
	}
	var last bool
	ls.change(func() {
		l.Count--
		last = l.Count <= 0
		l.released = last
	})
	if !last {
		return nil
	}
	return l.exclusively(ls.s.ctx, l.end)
}

// namesSnapshot notes how a client has asked for a snapshot.
func (ls *locks) namesSnapshot(c *conn, v *state.VDI, goingBack bool) {
	work := ls.s.c.Map().Working(v.Name)
	if work == nil {
		return
	}
	if l := ls.byDisk(c, work); l != nil {
		l.goingBack.Store(goingBack)
	}
}

// replace has f delete a disk or roll it back, unless another client has it open. The client's own
// lock sleeps meanwhile, and ends if f succeeds.
func (ls *locks) replace(c *conn, v *state.VDI, f func() error) error {
	unused := func() error {
		for end := time.Now().Add(takeWait); ; {
			users := ls.s.c.Map().UsersOf(v.Vid)
			if len(users) == 0 {
				return f()
			}
			if time.Now().After(end) || wait.Sleep(c.ctx, retryPause) != nil {
				return fmt.Errorf("%w: it is in use by %s", sheepdog.Locked, users[0].Owner)
			}
		}
	}
	l := ls.of(c, func(l *lock) bool {
		surely := l.Owner.Process != 0 && l.Owner == c.who()
		return l.isOn(v.Ref()) && (surely || l.goingBack.Load())
	})
	if l == nil {
		return unused()
	}
	return l.exclusively(c.ctx, func(ctx context.Context) error {
		if err := l.sleep(ctx); err != nil {
			return err
		}
		if err := unused(); err != nil {
			return err
		}
		ls.change(func() { l.released = true })
		return l.end(ctx)
	})
}

// tend starts the steps that are due, and notes the generations of sessions that were renewed.
func (ls *locks) tend() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	m := ls.s.c.Map()
	for _, l := range ls.list {
		if l.disk == nil || l.tending {
			continue
		}
		if session := m.Session(l.disk.Session()); session != nil && session.Gen != l.Gen {
			l.Gen = session.Gen
			ls.s.running.Go(ls.save)
		}
		if step := l.due(); step != nil {
			l.tending = true
			ls.s.running.Go(func() {
				l.exclusively(ls.s.ctx, step) // the cluster client logs failures
				ls.change(func() { l.tending = false })
			})
		}
	}
}

// suspend puts all locks to sleep.
func (ls *locks) suspend(ctx context.Context) {
	var all sync.WaitGroup
	ls.mu.Lock()
	for _, l := range ls.list {
		all.Go(func() { l.exclusively(ctx, l.sleep) })
	}
	ls.mu.Unlock()
	all.Wait()
}
