package objstore

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// Every call to the disk is watched. A call that has not come back after Config.HangTimeout is
// late. It ends the disk if Config.MayEnd allows it.
//
// The watcher counts time in ticks of its own. They stand still while this process does not run, so
// a process that was stopped, or gets no processor, does not take its disk for hung. On a disk that
// is slow because of other load, each call may take long: for that there are MayEnd and a long
// HangTimeout.
//
// A call that hangs holds its caller, unless calls are detached (Store.Detach). Then each is made
// by a goroutine of its own, and its caller goes on with an error when the disk ends. If the call
// comes back after all, it changes nothing that is served: the Store has ended, and the next one
// opens only after the call has returned (release.go). The call keeps its buffer. So a late read
// fills memory that nobody looks at, and a late write goes to a place that no entry names.
//
// The most frequent call is not detached: the journal is written in place by a goroutine that is
// replaced if the disk ends meanwhile (Store.CommitOrReplace).

const (
	watchTicks = 20 // of which HangTimeout has
	// calls that are watched at once: whoever finds none free goes unwatched, behind others that
	// are
	watchSlots = 256
)

// call is what is done to the disk.
type diskCall uint32

const (
	callOpen diskCall = iota
	callCreate
	callMkdir
	callRemove
	callRename
	callReadDir
	callSyncDir
	callSyncFS
	callStatfs
	callLock
	callRead
	callReadCached
	callWrite
	callSync
	callWriteBehind
	callWriteBack
	callWillRead
	callForget
	callPunch
	callAllocate
	callSize
	callSetXattr
	callGetXattr
	callClose
)

var callNames = [...]string{"open", "create", "make directory", "remove", "rename", "read directory", "sync directory", "sync file system", "query free space of",
	"lock", "read", "read ahead in", "write", "sync", "begin write-back of", "wait for write-back of", "begin to read", "drop from memory part of", "punch", "allocate", "query the size of", "set attribute of", "get attribute of", "close"}

type watchSlot struct {
	since atomic.Int64 // tick it began at; 0: free
	call  atomic.Uint32
	name  atomic.Pointer[string]
	busy  *watch // if this call counts in its busy
}

// watch is the watcher of one store.
type watch struct {
	d        *disk
	limit    time.Duration // Config.HangTimeout
	mayEnd   func() bool
	store    *Store // nil: it is only inspected or created, and errors are not judged
	detached atomic.Bool
	failed   atomic.Bool // the disk has: no call is made any more
	tick     atomic.Int64
	next     atomic.Uint32
	late     atomic.Int64 // ticks that the oldest late call is there; 0: none is late
	busy     atomic.Int32 // calls in progress, except for reads from the page cache
	hits     atomic.Int32 // reads from the page cache since the last miss, up to hitsTrusted
	slots    [watchSlots]watchSlot
	overflow watchSlot     // of the calls that find no slot
	idle     chan struct{} // signalled when the last call to a failed disk returns
	open     openFiles
	stop     chan struct{}
	stopped  sync.Once
	timers   driveTimers
}

func newWatch(d *disk, cfg *Config) *watch {
	w := &watch{d: d, limit: cfg.HangTimeout, mayEnd: cfg.MayEnd, stop: make(chan struct{}), idle: make(chan struct{}, 1)}
	w.overflow.busy = w
	w.detached.Store(cfg.Detached)
	w.tick.Store(1)
	return w
}

// start begins to watch.
func (w *watch) start() {
	if w.limit > 0 {
		go w.run()
	}
}

func (w *watch) close() { w.stopped.Do(func() { close(w.stop) }) }

func (w *watch) run() {
	t := time.NewTicker(w.limit / watchTicks)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			w.check(w.tick.Add(1))
		case <-w.d.ended:
			return
		case <-w.stop:
			return
		}
	}
}

// check finds the oldest call, and ends the disk if it is late.
func (w *watch) check(now int64) {
	var oldest *watchSlot
	age := int64(0)
	for i := range w.slots {
		if since := w.slots[i].since.Load(); since != 0 && now-since > age {
			oldest, age = &w.slots[i], now-since
		}
	}
	if age <= watchTicks {
		if w.late.Swap(0) != 0 {
			w.d.log.Info("the drive responds again", "dir", w.d.dir)
		}
		return
	}
	name := ""
	if p := oldest.name.Load(); p != nil {
		name = *p
	}
	doing := callNames[oldest.call.Load()] + " " + name
	if w.mayEnd == nil || w.mayEnd() {
		w.d.fail(doing, errHang)
		return
	}
	if w.late.Swap(age) == 0 {
		w.d.log.Error("a drive does not answer", "dir", w.d.dir, "doing", doing, "for", w.limit,
			"next", "check this drive: `sheep node disk list`, `dmesg`")
	}
}

// lateFor says how old the oldest late call is; 0: none is late.
func (w *watch) lateFor() time.Duration { return time.Duration(w.late.Load()) * w.limit / watchTicks }

// Detach says whether every call to the disk is made by a goroutine of its own. Then a disk that
// hangs holds its callers only until it is ended. That costs some microseconds for each call, and a
// copy of what is read from the disk. It is worth it for a node with other disks.
func (s *Store) Detach(on bool) { s.disk.watch.detached.Store(on) }

// enter notes that a call begins.
func (w *watch) enter(c diskCall, name *string) *watchSlot {
	at, now := w.next.Add(1), w.tick.Load()
	for i := range uint32(8) {
		s := &w.slots[(at+i)%watchSlots]
		if s.since.Load() == 0 && s.since.CompareAndSwap(0, now) {
			s.call.Store(uint32(c))
			s.name.Store(name)
			if s.busy = nil; c != callReadCached {
				s.busy = w
				w.busy.Add(1)
			}
			return s
		}
	}
	w.busy.Add(1)
	return &w.overflow
}

// inPlace is enter for a call that its caller makes itself. It returns nil if the call has to go
// through doOnce. The call is counted first, so awaitCalls cannot miss it.
func (w *watch) inPlace(c diskCall, name *string) *watchSlot {
	if w.detached.Load() {
		return nil
	}
	return w.attached(c, name)
}

// attached is inPlace for a caller that a hung call may keep.
func (w *watch) attached(c diskCall, name *string) *watchSlot {
	s := w.enter(c, name)
	if w.failed.Load() {
		s.leave()
		return nil
	}
	return s
}

func (s *watchSlot) leave() {
	if s == nil {
		return
	}
	if w := s.busy; w != nil && w.busy.Add(-1) == 0 && w.failed.Load() {
		poke(w.idle)
	}
	s.since.Store(0)
}

// do makes a call, in place or detached.
func (w *watch) do(c diskCall, name string, f func() error) error {
	_, err := doFor(w, c, &name, func() (struct{}, error) { return struct{}{}, f() }, nil)
	return err
}

// doFor makes a call that returns something; undo takes back what comes when nobody waits for it
// any more.
func doFor[T any](w *watch, c diskCall, name *string, f func() (T, error), undo func(T)) (T, error) {
	for try := 0; ; try++ {
		v, err := doOnce(w, c, name, f, undo)
		again := false
		if err != nil {
			again, err = w.judge(c, *name, err, try)
		}
		if !again {
			return v, err
		}
	}
}

// doOnce is one attempt of doFor.
func doOnce[T any](w *watch, c diskCall, name *string, f func() (T, error), undo func(T)) (T, error) {
	if s := w.inPlace(c, name); s != nil {
		defer s.leave()
		return f()
	}
	type answer struct {
		v   T
		err error
	}
	slot := w.enter(c, name)
	if w.failed.Load() {
		slot.leave()
		var none T
		return none, w.d.err()
	}
	done := make(chan answer, 1)
	var gone atomic.Bool
	go func() {
		v, err := f()
		slot.leave()
		done <- answer{v, err}
		if gone.Load() && err == nil && undo != nil {
			select {
			case a := <-done:
				undo(a.v)
			default:
			}
		}
	}()
	select {
	case a := <-done:
		return a.v, a.err
	case <-w.d.ended:
	}
	if errors.Is(w.d.err(), ErrClosed) { // it closes in good order: nothing hangs
		a := <-done
		return a.v, a.err
	}
	gone.Store(true)
	select {
	case a := <-done: // it came all the same
		return a.v, a.err
	default:
	}
	var none T
	return none, fmt.Errorf("%s %s: %w", callNames[c], *name, w.d.err())
}
