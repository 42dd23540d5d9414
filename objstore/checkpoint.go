package objstore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A checkpoint moves the net effect of the journal's records before a cut
// into the object files (rule 6):
//
//	cut       everything staged before it, and nothing behind it, is taken
//	write     by object: journaled blocks to free slots, then tables to the
//	          places that do not count
//	sync      those files
//	commit    one synced write to the catalog: now the new tables count
//	finish    cells point to slots, superseded slots are free, segments too
//
// A crash before the commit leaves everything as the last checkpoint had it,
// and the journal from its cut on; a crash after it needs nothing of the
// journal before the cut. So the journal need not be synced first, unless blocks
// are written in place (inplace.go).

type checkpoint struct {
	s           *Store
	number      uint64
	cut         pos
	complete    bool // it writes the catalog anew
	began       time.Time
	groups      []cutGroup
	dropped     []droppedGroup // whose drop it takes
	plans       []*plan
	progress    *progress
	written     int   // how many of the plans are
	inPlace     bool  // it may write blocks to the slots that they had
	requestsMax int64 // of the present wave
	hurried     bool  // the present wave is large, and has all workers
	superseded  int64 // slots that it frees

	// Shared by the workers.
	blocksLost  atomic.Bool  // it found journaled blocks that are bad
	patchGrowth atomic.Int64 // memory that its patches add
	fetched     sync.Map     // addresses of the journal's pieces that were read back
}

// cutGroup is a group as a checkpoint takes it.
type cutGroup struct {
	g       *Group
	state   []byte
	objects []*object
}

// errBlocksLost has a checkpoint begin anew.
var errBlocksLost = errors.New("journaled blocks are bad")

// try makes a checkpoint. The caller holds running.
func (c *checkpointer) try() error {
	s := c.s
	if err := s.Err(); err != nil {
		return err
	}
	var p *checkpoint
	if err := s.withoutDeferred(func() { p = c.takeCut() }); err != nil {
		return fmt.Errorf("checkpoint %d: %w", c.next, err)
	}
	defer c.progress.Store(nil)

	if err := p.write(); err != nil {
		p.abort()
		c.cut.Store(uint64(c.doneCut))
		return fmt.Errorf("checkpoint %d: %w", p.number, err)
	}
	c.done, c.doneCut = p.number, p.cut
	p.finish()
	s.finishDropped(p.dropped)
	s.journal.settled(p.cut)
	s.journal.retire(p.cut)
	s.cacheShrink(nil)
	s.spaceChanged()
	s.space.superseded.Add(-p.superseded)
	if p.progress.limiting.Load() {
		c.wantNow()
	}
	s.counters.checkpoints.Add(1)
	s.counters.checkpointTime.Add(int64(time.Since(p.began)))
	return s.noteReach(p.number)
}

// takeCut begins a checkpoint.
func (c *checkpointer) takeCut() *checkpoint {
	s := c.s
	p := &checkpoint{s: s, number: c.next, began: time.Now(), complete: c.hintsDue() || c.catalog.isFull() || c.rotten.Swap(false)}
	c.next++
	c.complete.Store(p.complete)
	p.superseded = s.space.superseded.Load()
	room, _ := s.journal.roomLeft(s.Space())
	p.cut = s.journal.beginCut(p.number)
	p.progress = &progress{cut: p.cut, began: p.began, budget: min(room, s.cfg.JournalBytesMax/2)}
	c.large.Store(0)
	p.takeGroups()
	s.journal.endCut()
	c.cut.Store(uint64(p.cut))
	c.progress.Store(p.progress)
	return p
}

// takeGroups freezes every group that a writer has not frozen already.
func (c *checkpoint) takeGroups() {
	for _, g := range c.s.groups.withDropping() {
		g.mu.Lock()
		if g.dropped && g.droppedAt < c.cut {
			c.dropped = append(c.dropped, droppedGroup{g, g.droppedAt})
			g.mu.Unlock()
			continue
		}
		if g.cutNumber < c.number {
			g.takeCut(c.number)
		}
		if g.cutState != nil || g.cutObjects != nil {
			c.groups = append(c.groups, cutGroup{g, g.cutState, g.cutObjects})
			for _, o := range g.cutObjects {
				c.progress.total += int64(o.t.unplaced) + workTables + workFinish
				c.progress.objects++
			}
			g.cutState, g.cutObjects = nil, nil
		}
		g.mu.Unlock()
	}
	slices.SortFunc(c.groups, func(a, b cutGroup) int { return cmp.Compare(a.g.id, b.g.id) })
}

// write does all I/O up to and with the commit.
func (c *checkpoint) write() error {
	for _, g := range c.groups {
		slices.SortFunc(g.objects, func(a, b *object) int { return cmp.Compare(a.key, b.key) })
		for _, o := range g.objects {
			c.plans = append(c.plans, &plan{o: o})
		}
	}
	// Segments are given back at the end: nothing staged for them may still wait.
	if err := c.s.journal.commit(); err != nil {
		return err
	}
	if err := c.syncForInPlace(); err != nil {
		return err
	}
	for c.written < len(c.plans) && c.s.Err() == nil {
		began := time.Now()
		if err := c.writeWave(); err != nil {
			return err
		}
		if c.blocksLost.Load() {
			return errBlocksLost
		}
		if c.written < len(c.plans) {
			c.rest(time.Since(began))
		}
	}
	if err := c.s.Err(); err != nil { // of a sync beside this: what it lost is not to be committed
		return err
	}
	return c.s.withReserve(c.commit)
}

// A wave is what a checkpoint has written and not yet synced. It is bounded, in bytes and by the
// drive's speed, so that a flush beside it never waits for a flood (rules 6 and 22). It is smaller
// while the checkpoint need not hurry.
const (
	waveBytes = 16 << 20
	calmBytes = 4 << 20
	// While the store opens nobody flushes, and a node that comes back waits for
	// this. It is bounded so that a slow disk is not taken for one that hangs.
	openWaveBytes = 256 << 20
)

func (c *checkpoint) waveMax() int {
	switch {
	case c.s.disk.phase.Load() == diskSettling:
		return openWaveBytes
	case !c.hurried:
		return calmBytes
	}
	return waveBytes
}

// waveRequestsMax bounds a wave by the drive's speed.
func (c *checkpoint) waveRequestsMax() int64 {
	if c.s.disk.phase.Load() == diskSettling {
		return math.MaxInt64
	}
	return c.s.checkpoints.speed.batch.Load()
}

// syncPart syncs what a plan has written so far, if that alone is a wave.
func (c *checkpoint) syncPart(p *plan) error {
	if p.requests < c.requestsMax {
		return nil
	}
	began := time.Now()
	if err := p.file.sync(false); err != nil {
		return c.s.disk.fail("sync checkpoint", err)
	}
	c.s.checkpoints.speed.measured(p.requests, time.Since(began))
	p.requests = 0
	return nil
}

// syncPlans makes a wave durable and lets go of its files.
func (s *Store) syncPlans(wave []*plan) error {
	s.sync.mu.Lock()
	dirs := maps.Clone(s.sync.dirs)     // a flush beside this one needs them as well,
	maps.Copy(dirs, s.sync.syncingDirs) // and one under way may not have come to them yet
	s.sync.mu.Unlock()
	files := map[*objFile]struct{}{}
	for _, p := range wave {
		if p.file != nil {
			files[p.file] = struct{}{}
		}
	}
	if err := s.syncSet(nil, files, dirs); err != nil {
		return s.disk.fail("sync checkpoint", err)
	}
	for _, p := range wave {
		p.releaseFile()
	}
	return nil
}

// commit writes the catalog: from then on the new tables count.
func (c *checkpoint) commit() error {
	b := beginBatch(c.number, c.cut, c.complete)
	c.s.describeStore(b)
	for _, d := range c.dropped {
		if !c.complete {
			b = appendGone(b, catGroupGone, d.g.id, 0)
		}
	}
	for _, g := range c.groups {
		b = append(b, g.state...)
	}
	for _, p := range c.plans {
		switch {
		case !p.snap.gone:
			b = p.record(c).append(b)
		case !c.complete:
			b = appendGone(b, catObjectGone, p.o.g.id, p.o.key)
		}
	}
	var err error
	if catalog := &c.s.checkpoints.catalog; c.complete {
		err = catalog.replace(c.appendOthers(b))
	} else {
		err = catalog.append(b)
	}
	if err != nil {
		return c.s.writeError("write catalog", err)
	}
	return nil
}

// appendOthers appends the objects that this checkpoint does not write.
func (c *checkpoint) appendOthers(b []byte) []byte {
	planned := make(map[*object]bool, len(c.plans))
	for _, p := range c.plans {
		planned[p.o] = true
	}
	for _, cg := range c.groups {
		cg.g.mu.Lock()
		for _, o := range cg.g.objects {
			if planned[o] || o.checkpoint == 0 {
				continue
			}
			// The record stays as it was. A missing file may come back (rule 36), and what made a
			// damaged object whole is behind the cut, and may be lost.
			r := objectRecord{group: cg.g.id, key: o.key, version: o.version, checkpoint: o.checkpoint, birth: o.birth, sum: o.sum, damaged: o.damagedInCatalog}
			r.chores, r.annex, r.hint = o.chores, o.annex, c.storedHint(o.hint)
			if o.t != nil {
				r.version = o.t.durable
			}
			b = r.append(b)
		}
		cg.g.mu.Unlock()
	}
	return b
}

// finish makes memory follow what is durable now.
func (c *checkpoint) finish() {
	s := c.s
	spare := !s.Space().scarce()
	for _, p := range c.plans {
		punch := p.finish(c, spare)
		if p.snap.gone {
			s.removeGone(p.o)
		} else if len(punch) > 0 {
			s.punch(p.o, punch)
		}
		c.progress.done.Add(workFinish)
	}
}

// abort leaves everything to the next one.
func (c *checkpoint) abort() {
	for _, p := range c.plans {
		p.releaseFile()
		p.abort()
	}
	for _, cg := range c.groups {
		cg.g.mu.Lock()
		cg.g.changed = true
		cg.g.mu.Unlock()
	}
}
