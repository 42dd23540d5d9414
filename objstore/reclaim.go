package objstore

import (
	"sync"
	"time"
)

// reclaimer returns scattered free slots to the file system (rule 3). A checkpoint punches only
// long runs, since it must not take long. When a snapshot is deleted after small overwrites, nearly
// all runs are short. The checkpoint queues such objects, and one goroutine punches them at a pace
// that leaves the drive to clients. The queue is not durable: after a restart the tidier does the
// rest (tidy.go).
type reclaimer struct {
	wake chan struct{}

	mu      sync.Mutex // guards what follows; taken after a group's
	objects []*object  // each has queued set
}

const (
	// So many runs are punched at once. Writes to the object cannot use them meanwhile.
	reclaimRuns = 64
	// The work begins this part of CheckpointInterval after the checkpoint.
	reclaimAfter = 30
)

// queueReclaim has the object's free slots punched soon. Holds the group's mutex.
func (s *Store) queueReclaim(o *object) {
	if o.queued {
		return
	}
	o.queued = true
	r := &s.reclaim
	r.mu.Lock()
	r.objects = append(r.objects, o)
	r.mu.Unlock()
	poke(r.wake)
}

// reclaimLoop is the reclaimer's goroutine.
func (s *Store) reclaimLoop() {
	defer s.wg.Done()
	for {
		select {
		case <-s.disk.ended:
			return
		case <-s.reclaim.wake:
		}
		if s.pause(s.cfg.CheckpointInterval / reclaimAfter) {
			s.reclaimQueued(s.pause)
		}
	}
}

// pause waits for some time, and returns false if the store ends first.
func (s *Store) pause(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-s.disk.ended:
		return false
	}
}

// reclaimQueued works through the queue. It calls rest after each step, and stops if that returns
// false.
func (s *Store) reclaimQueued(rest func(time.Duration) bool) {
	r := &s.reclaim
	r.mu.Lock()
	list := r.objects
	r.objects = nil
	r.mu.Unlock()
	for _, o := range list {
		o.g.mu.Lock()
		o.queued = false
		o.g.mu.Unlock()
		if !s.reclaimObject(o, rest) {
			return
		}
	}
}

// reclaimObject punches all free slots of an object, unless rest returns false.
func (s *Store) reclaimObject(o *object, rest func(time.Duration) bool) bool {
	for from, more := uint32(0), true; more; {
		began := time.Now()
		from, more = s.reclaimFrom(o, from)
		took := time.Since(began)
		if s.Busy() { // the next sync pays for the file system's metadata
			took += s.checkpoints.speed.timeFor(1)
		}
		if !rest(min(restTimes*took, restMax)) {
			return false
		}
	}
	return true
}

// reclaimFrom punches some of the object's free runs from a slot on, and says where to continue.
func (s *Store) reclaimFrom(o *object, from uint32) (next uint32, more bool) {
	loaded, unlock, err := o.g.lockFor(o.key, need{})
	if err != nil || loaded == nil {
		return 0, false
	}
	var runs []slotRun
	// The slots of a table that could not be read look free, and may hold the only copy.
	if loaded == o && o.birth != 0 && !o.damaged {
		runs = o.t.slots.freeFrom(from, reclaimRuns)
	}
	if len(runs) == 0 {
		unlock()
		return 0, false
	}
	o.t.slots.use(runs...) // until they are punched
	o.t.pins++
	unlock()
	s.punch(o, runs)
	last := runs[len(runs)-1]
	return last.slot + last.n, len(runs) == reclaimRuns
}
