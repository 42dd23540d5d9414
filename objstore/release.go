package objstore

import (
	"errors"
	"io"
	"sync"
	"time"
)

// A store whose drive has failed may be opened again, in this process or another (rule 33). Closing
// it prepares for that:
//
//  1. It waits until every call to the drive has returned, also those that were given up.
//  2. It drops its files from the page cache, which may show what the drive never got.
//  3. It closes them, whoever still holds them, so that the file system can be unmounted.
//  4. It unlocks the directory.

// openFiles are all descriptors of a store.
type openFiles struct {
	mu     sync.Mutex // guards what follows
	all    map[io.Closer]struct{}
	closed bool
}

// add registers a descriptor.
func (o *openFiles) add(f io.Closer) {
	o.mu.Lock()
	closed := o.closed
	if !closed {
		if o.all == nil {
			o.all = map[io.Closer]struct{}{}
		}
		o.all[f] = struct{}{}
	}
	o.mu.Unlock()
	if closed {
		f.Close()
	}
}

// close closes a descriptor, unless that has been done.
func (o *openFiles) close(f io.Closer) error {
	o.mu.Lock()
	_, open := o.all[f]
	delete(o.all, f)
	o.mu.Unlock()
	if !open {
		return nil
	}
	return f.Close()
}

// closeAll closes all descriptors, and if final is set also those of calls that are just returning.
func (o *openFiles) closeAll(final bool) {
	o.mu.Lock()
	all := o.all
	o.all, o.closed = nil, final
	o.mu.Unlock()
	for f := range all {
		f.Close()
	}
}

// closeFiles closes all files, and then unlocks the directory. It stays locked while a call is in
// flight: a store that opened it would take a late write for durable, or be overwritten by it. If
// that takes longer than drainMax, closeFiles returns first.
func (s *Store) closeFiles() {
	s.shards.Close()
	s.files.mu.Lock() // somebody may ask for metrics
	s.files.clock = nil
	s.files.mu.Unlock()
	w, done := s.disk.watch, make(chan struct{})
	go func() {
		defer close(done)
		if w.failed.Load() {
			w.awaitCalls()
		}
		s.writes.close()
		w.open.closeAll(w.failed.Load())
		if s.lock != nil {
			s.lock.Close()
		}
	}()
	switch {
	case !w.failed.Load() && !s.writes.inFlight():
		<-done
	case errors.Is(s.Err(), errHang) && w.busy.Load() > 0: // that call has had its time
	default:
		select {
		case <-done:
		case <-time.After(drainMax):
		}
	}
}

// drainMax is how long Close waits for the calls in flight of a drive that may hang.
const drainMax = time.Second

// awaitCalls returns when no call is in progress. The drive has failed, so none begins.
func (w *watch) awaitCalls() {
	for w.busy.Load() > 0 {
		<-w.idle
	}
}
