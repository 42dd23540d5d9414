package objstore

import (
	"errors"
	"sync/atomic"
	"time"
)

// checkpointer makes checkpoints (checkpoint.go), one at a time, and knows when one is due: after
// CheckpointInterval, before the journal, large writes or changed objects get too many, when space
// is scarce, and when somebody waits for it.
type checkpointer struct {
	s *Store

	running ioMutex     // held by the checkpoint that is under way; guards what follows
	next    uint64      // its number, or the next one's
	done    uint64      // the last one that is durable
	doneCut pos         // and its cut
	catalog catalog     // what they commit
	buffers planBuffers // for what they write
	speed   *speed      // of their waves

	progress atomic.Pointer[progress] // of the one under way; nil: there is none

	cut      atomic.Uint64 // pos of the last cut, also of one that is not durable yet
	complete atomic.Bool   // the one under way writes the catalog anew
	rotten   atomic.Bool   // the catalog is: the next one writes it anew
	large    atomic.Int64  // bytes of large writes since the last cut
	objects  atomic.Int64  // that have changed, and no durable checkpoint has them

	wake    chan struct{} // wakes the loop
	atOnce  atomic.Bool   // it is to make one then, due or not
	waiting atomic.Int32  // callers who wait for one
	hurry   chan struct{} // ends a rest
}

func newCheckpointer(s *Store) *checkpointer {
	return &checkpointer{
		s: s, running: newIOMutex(), catalog: catalog{fs: s.fs, dir: s.cfg.Dir, disk: s.disk},
		wake: make(chan struct{}, 1), hurry: make(chan struct{}, 1), speed: newSpeed(),
	}
}

// want has a checkpoint made if one is due.
func (c *checkpointer) want() { poke(c.wake) }

// wantNow has a checkpoint made at once.
func (c *checkpointer) wantNow() {
	c.atOnce.Store(true)
	poke(c.hurry)
	poke(c.wake)
}

// hasten has the running checkpoint finish without rests, or one made at once if none is running.
func (c *checkpointer) hasten() {
	if run := c.progress.Load(); run != nil {
		run.awaited.Store(true)
		poke(c.hurry)
		return
	}
	c.wantNow()
}

// objectChanged counts an object that the next checkpoint takes.
func (c *checkpointer) objectChanged() {
	if c.objects.Add(1) == c.s.changedObjectsMax()+1 {
		c.want()
	}
}

// wroteLarge counts what large writes have put into files.
func (c *checkpointer) wroteLarge(n int64) {
	if v, most := c.large.Add(n), c.s.cfg.CheckpointBytes; v > most && v-n <= most {
		c.want()
	}
}

// isDue says that a checkpoint is due before its time.
func (c *checkpointer) isDue() bool {
	cfg := &c.s.cfg
	return c.s.journal.sinceCut(pos(c.cut.Load())) > cfg.CheckpointBytes ||
		c.large.Load() > cfg.CheckpointBytes ||
		c.objects.Load() > c.s.changedObjectsMax()
}

// Checkpoint empties the journal as of now.
func (s *Store) Checkpoint() error { return s.checkpoints.makeSoon() }

// makeSoon is for whoever waits: neither this checkpoint nor one that is
// under way rests.
func (c *checkpointer) makeSoon() error {
	c.waiting.Add(1)
	defer c.waiting.Add(-1)
	poke(c.hurry)
	return c.make()
}

// make makes a checkpoint of everything before the call.
func (c *checkpointer) make() error {
	c.running.Lock()
	defer c.running.Unlock()
	for {
		err := c.try()
		if !errors.Is(err, errBlocksLost) {
			c.s.journal.checkpointed(err)
			if err != nil {
				c.s.groups.wake()
			}
			return err
		}
	}
}

// loop is the checkpointer's goroutine.
func (c *checkpointer) loop() {
	s := c.s
	defer s.wg.Done()
	timer := time.NewTicker(s.cfg.CheckpointInterval)
	defer timer.Stop()
	var pause time.Duration // after the last one; 0: it did not fail
	for {
		due, run := false, c.make
		select {
		case <-s.disk.ended:
			return
		case <-timer.C:
			// else nothing has happened since the last one
			due = s.journal.endNow() != pos(c.cut.Load())
		case <-c.wake:
			if due = c.atOnce.Swap(false); due {
				run = c.makeSoon
			} else {
				due = c.isDue()
			}
		}
		s.giveBackSpares()
		s.cacheSweep()
		s.trimFiles(nil)
		if !due || s.Err() != nil {
			continue
		}
		err := run()
		if err != nil && s.Err() == nil {
			if pause == 0 { // it says so once
				s.log.Warn("a checkpoint did not finish", "dir", s.cfg.Dir, "error", err,
					"next", "check this drive: `sheep node disk list`, `dmesg`")
			}
			pause = min(max(2*pause, checkpointRetry), checkpointRetryMax)
			c.waitAfterFailure(pause)
			c.wantNow()
		} else if pause > 0 {
			pause = 0
			s.log.Info("checkpoints resumed", "dir", s.cfg.Dir)
		}
		timer.Reset(s.cfg.CheckpointInterval)
		c.want() // more than starts a checkpoint may have changed beside this one
		s.makeReserve()
	}
}

// How long a checkpoint that found no space rests: longer each time.
const (
	checkpointRetry    = 200 * time.Millisecond
	checkpointRetryMax = 2 * time.Second
)

func (c *checkpointer) waitAfterFailure(pause time.Duration) {
	t := time.NewTimer(pause)
	defer t.Stop()
	select {
	case <-t.C:
	case <-c.s.disk.ended:
	}
}
