package fill

import (
	"context"
	"errors"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// workers is how many objects of one fill the background has under way.
	workers = 6
	// tasksMax bounds the wanted objects of one fill that wait for a slot. Nodes repeat the others.
	tasksMax = 4096
	// echoWait is how long a notice may still arrive for an object that was just stored.
	echoWait = 500 * time.Millisecond
	// restPause follows a write that found no room.
	restPause = 5 * time.Second
	// strikesMax is how often an object is found damaged before it is lost. Each try adds the
	// blocks that it can read.
	strikesMax = 3
)

// task is the work on one object.
type task struct {
	object uint32
	wanted bool
	// reading ends the read of a background task, if it has not ended; Filler.mu guards it.
	reading context.CancelFunc
}

// proceed fills the objects in order. It passes over those that fail, and returns to them later.
func (j *job) proceed(r *round) {
	j.f.mu.Lock()
	for _, hole := range j.pending.Without(j.src.Data) {
		j.done.Add(hole[0], hole[1])
	}
	j.f.mu.Unlock()
	select {
	case <-j.f.started:
	case <-r.ctx.Done():
		return
	}
	for r.ctx.Err() == nil && j.f.turns.Acquire(r.ctx, 1) == nil {
		complete := j.pass(r)
		if j.f.turns.Release(1); complete {
			r.reportSoon()
			return
		}
		wait.Sleep(r.ctx, yieldLinger)
	}
}

// pass tries each object that is left once, and reports whether none is left afterwards.
func (j *job) pass(r *round) (complete bool) {
	j.f.mu.Lock()
	todo := j.pending.Without(j.done).Without(j.lost)
	j.f.mu.Unlock()
	var running errgroup.Group
	running.SetLimit(workers)
	for _, x := range todo {
		for object := x[0]; object < x[1] && r.ctx.Err() == nil; object++ {
			running.Go(func() error {
				j.fillInTurn(r, uint32(object))
				return nil
			})
		}
	}
	running.Wait()
	j.f.mu.Lock()
	defer j.f.mu.Unlock()
	return len(j.pending.Without(j.done).Without(j.lost)) == 0
}

// fillInTurn is the background's work on an object.
func (j *job) fillInTurn(r *round, object uint32) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	if j.f.yield(ctx) != nil {
		return
	}
	t := &task{object: object, reading: cancel}
	j.f.mu.Lock()
	free := !j.done.Has(object) && j.begin(t)
	j.f.mu.Unlock()
	if !free {
		return
	}
	ctx = flow.Gate(ctx, func(ctx context.Context) error {
		j.noteTraffic()
		return j.f.yield(ctx)
	})
	var data []byte
	var inherited []bool
	var err error
	if j.src.Changes != nil {
		data, inherited, err = j.src.Changes(ctx, object)
	} else {
		data, err = j.src.Read(ctx, object)
	}
	j.f.mu.Lock()
	t.reading = nil
	replaced := j.busy[object] != t
	j.f.mu.Unlock()
	if replaced {
		return
	}
	if err == nil && (j.layer.Parent != 0 || !allZeros(data)) { // otherwise it reads so once it is reported
		err = store(r.ctx, r.disk, object, data, inherited)
	} else if partly, ok := errors.AsType[*unreadable](err); ok {
		err = storeReadable(r.ctx, r.disk, object, data, partly.Blocks, err)
	}
	switch j.finish(r, t, err); {
	case errors.Is(err, syscall.ENOSPC):
		wait.Sleep(r.ctx, restPause)
	case err != nil && !errors.Is(err, ErrDamaged):
		wait.Sleep(r.ctx, retryPause)
	}
}

func (j *job) noteTraffic() {
	j.f.mu.Lock()
	defer j.f.mu.Unlock()
	j.moved = time.Now()
}

// begin registers a task, unless its object has one. Filler.mu is held.
func (j *job) begin(t *task) bool {
	if j.busy[t.object] != nil {
		return false
	}
	if len(j.busy) == 0 && j.failure == nil {
		j.finished = time.Now()
	}
	j.busy[t.object] = t
	return true
}

// want fetches an object that a request waits for. It takes the place of a background task that is
// still reading, since that one pauses and is limited. Filler.mu is held.
func (j *job) want(object uint32) {
	r, t := j.round, &task{object: object, wanted: true}
	if r == nil || len(j.busy) >= tasksMax {
		return
	}
	if j.lost.Has(object) {
		r.reportSoon()
		return
	}
	if other := j.busy[object]; other != nil && other.reading != nil {
		other.reading()
		delete(j.busy, object)
	}
	if !j.begin(t) {
		return
	}
	began := time.Now()
	r.tasks.Go(func() {
		err := j.fillWanted(r, object)
		if err == nil {
			j.f.mu.Lock()
			j.done.Add(uint64(object), uint64(object)+1)
			j.f.waits.Wanted, j.f.waits.LongestWait = j.f.waits.Wanted+1, max(j.f.waits.LongestWait, time.Since(began))
			j.f.mu.Unlock()
			wait.Sleep(r.ctx, echoWait)
		}
		j.finish(r, t, err)
	})
}

// fillWanted stores all blocks of an object, also those that a clone inherits: only the next report
// could show that these are complete.
func (j *job) fillWanted(r *round, object uint32) error {
	if err := j.f.slots.Acquire(r.ctx, 1); err != nil {
		return err
	}
	defer j.f.slots.Release(1)
	if j.src.Changes == nil && !j.src.Data.Has(object) {
		return store(r.ctx, r.disk, object, make([]byte, client.ObjectSize), nil)
	}
	ctx, cancel := context.WithCancel(j.f.ctx) // without the background's limit
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	var data []byte
	var err error
	j.f.readUrgently(func() {
		data, err = j.src.Read(flow.Gate(ctx, func(context.Context) error { j.noteTraffic(); return nil }), object)
	})
	if partly, ok := errors.AsType[*unreadable](err); ok {
		return storeReadable(r.ctx, r.disk, object, data, partly.Blocks, err)
	} else if err != nil {
		return err
	}
	if err = store(r.ctx, r.disk, object, data, nil); err != nil && j.src.Changes != nil && r.ctx.Err() == nil {
		// If a report came in between, the writes changed nothing, and the parent was read back.
		if v := j.current(staging.Newest(r.ctx, j.f.cluster.Client)); v == nil || !v.Fill.Pending.Has(object) {
			return nil
		}
	}
	return err
}

// finish records the outcome of a task.
func (j *job) finish(r *round, t *task, err error) {
	j.f.mu.Lock()
	defer j.f.mu.Unlock()
	delete(j.busy, t.object)
	first := uint64(t.object)
	switch {
	case err == nil:
		j.done.Add(first, first+1)
		j.finished, j.failure = time.Now(), nil
		j.f.fetched++
	case r.ctx.Err() != nil:
	case r.disk.Err() != nil:
		r.end(errReopen)
	case errors.Is(err, ErrChanged):
		r.end(err)
	case errors.Is(err, ErrDamaged):
		if j.strikes[t.object]++; j.strikes[t.object] < strikesMax {
			break
		}
		delete(j.strikes, t.object)
		if j.lost.Add(first, first+1); j.damage == nil {
			j.damage = err
		}
		if t.wanted {
			r.reportSoon()
		}
	case errors.Is(err, syscall.ENOSPC):
		j.failure = errors.New("drives have reached their fill limit: add some, or free space")
	default:
		j.failure = err
	}
}
