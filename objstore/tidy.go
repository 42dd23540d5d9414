package objstore

import (
	"sync/atomic"
	"time"
)

// chores are the kinds of background work that an object needs (rule 27). Checkpoints notice them
// and record them in the catalog, so they survive a restart.
type chores uint8

const (
	choreSpace chores = 1 << iota // free slots or dead tables may still take space
	choreOrder                    // the blocks of a layer are scattered (reorder.go)
	choreIndex                    // it has many layers and no index

	choresAll = choreSpace | choreOrder | choreIndex
)

// tidier does the chores of idle objects, one object at a time.
type tidier struct {
	pending atomic.Bool  // some object may have chores
	waiting atomic.Int64 // objects that had chores at the last pass, and still have

	reordered map[*object]time.Time // within reorderPause; only the tidier's goroutine uses it
}

// pacer is called after each step of background work, with the bytes that it read or wrote. It
// returns false if the work is to stop.
type pacer func(bytes int64) bool

// addChores holds the group's mutex.
func (o *object) addChores(c chores) {
	if o.chores |= c; o.chores != 0 {
		o.g.s.tidy.pending.Store(true)
	}
}

// noteChores finds the chores that the checkpoint leaves. Holds the group's mutex.
func (p *plan) noteChores(cut pos) {
	p.oldChores = p.o.chores &^ choreIndex
	if len(p.snap.marks) > 0 || p.o.t.slots.frees(cut) {
		p.chores |= choreSpace
	}
	for _, t := range p.snap.tables {
		if !t.keepsSlots() && scattered(t.cells) {
			p.chores |= choreOrder
		}
	}
	if p.o.wantsIndex() {
		p.chores |= choreIndex // until it is written
	}
}

// tidyLoop is the tidier's goroutine.
func (s *Store) tidyLoop() {
	for s.pause(s.cfg.CheckpointInterval) {
		s.tidyPass(s.tidyPacer())
	}
}

// tidyPacer keeps the work to the scrub's speed, and to a fifth of the time.
func (s *Store) tidyPacer() pacer {
	began := time.Now()
	return func(bytes int64) bool {
		took := time.Since(began)
		if s.Busy() { // the next sync pays for what was only handed to the kernel
			took += s.checkpoints.speed.timeFor(1)
		}
		rest := restTimes * took
		if rate := s.scrub.rate.Load(); rate > 0 {
			rest = max(rest, time.Duration(bytes)*time.Second/time.Duration(rate)-took)
		}
		ok := s.pause(min(rest, s.cfg.CheckpointInterval))
		began = time.Now()
		return ok
	}
}

// tidyPass does the chores of all objects that no checkpoint has taken since the last pass.
func (s *Store) tidyPass(pace pacer) {
	y := &s.tidy
	for o, at := range y.reordered {
		if time.Since(at) >= reorderPause {
			delete(y.reordered, o)
		}
	}
	if !y.pending.Swap(false) {
		return
	}
	var idle []*object
	waiting, possible := int64(0), s.possibleChores()
	for _, g := range s.groups.withDropping() {
		g.mu.Lock()
		for _, o := range g.objects {
			if o.chores&possible == 0 {
				continue
			}
			waiting++
			if !o.active {
				idle = append(idle, o)
			}
			o.active = false
		}
		g.mu.Unlock()
	}
	y.waiting.Store(waiting)
	for _, o := range idle {
		if s.Err() != nil || s.disk.closing() {
			return
		}
		if s.tidyObject(o, pace) {
			y.waiting.Add(-1)
		}
	}
	if y.waiting.Load() > 0 {
		y.pending.Store(true)
	}
}

func (s *Store) possibleChores() chores {
	if s.annexes.Load() {
		return choresAll
	}
	return choresAll &^ choreIndex
}

// dueChores are those of the object's chores that can be done now.
func (s *Store) dueChores(o *object) chores {
	due := s.possibleChores()
	if _, lately := s.tidy.reordered[o]; lately || s.scrub.rate.Load() <= 0 {
		due &^= choreOrder
	}
	if s.Space().NearFull {
		due &= choreSpace
	}
	o.g.mu.Lock()
	defer o.g.mu.Unlock()
	if !o.idle() {
		return 0
	}
	return o.chores & due
}

// idle says that the object is healthy, and that its file has all its changes. Holds the group's
// mutex.
func (o *object) idle() bool {
	if o.g.dropped || o.g.objects[o.key] != o || o.damaged || o.active || o.checkpoint == 0 {
		return false
	}
	t := o.t
	return t == nil || !t.dirty && !t.cut && !t.plan && t.snap == nil
}

// tidyObject does what is due, and says whether the object has no chores left.
func (s *Store) tidyObject(o *object, pace pacer) bool {
	done := s.dueChores(o)
	if done == 0 {
		return false
	}
	// Before blocks are reordered too: the file system is to allocate their new slots in one piece.
	if done&(choreSpace|choreOrder) != 0 {
		if !s.punchDeadTables(o) || !s.reclaimObject(o, func(time.Duration) bool { return pace(0) }) {
			return false
		}
	}
	if done&choreOrder != 0 && !s.reorderObject(o, pace) {
		done &^= choreOrder
	}
	defer pace(2 * tableBytes)
	loaded, unlock, err := o.g.lockFor(o.key, need{})
	if err != nil || loaded == nil {
		return false
	}
	defer unlock()
	if loaded != o || o.damaged {
		return false
	}
	if o.active { // a checkpoint may have freed slots meanwhile
		done &= choreOrder
	}
	if s.disk.stuck.Load() { // no checkpoint could record it
		return false
	}
	if _, err := o.touch(); err != nil {
		return false
	}
	o.chores &^= done
	return o.chores&s.possibleChores() == 0
}

// touch prepares a change of the object that no entry describes, and has the next checkpoint take
// it. The change needs a position in the journal, which puts it before or after a cut. It gets that
// from a record that changes nothing in any release's replay. Holds the group's mutex.
func (o *object) touch() (pos, error) {
	g := o.g
	var terms []byte
	for _, t := range g.terms {
		terms = appendNumber(terms, t)
	}
	pl, err := g.s.journal.appendBody(recTerms, g.id, terms)
	if err != nil {
		return 0, err
	}
	g.willChange(pl)
	o.willChange()
	return pl.pos, nil
}

// punchDeadTables gives back the table places of chunks in which a free mark counts. It returns
// false if that has to be tried again.
func (s *Store) punchDeadTables(o *object) bool {
	loaded, unlock, err := o.g.lockFor(o.key, need{})
	if err != nil || loaded == nil {
		return false
	}
	if loaded != o || !o.idle() {
		unlock()
		return false
	}
	t := o.t
	var marks []tablePlace
	for k := range t.chunks {
		if c := &t.chunks[k]; c.owner == nil && c.held && !c.needsMark() {
			c.clearing = true
			marks = append(marks, tablePlace{k, c.side})
		}
	}
	t.pins++
	unlock()

	punched := len(marks) > 0 && s.punchPlaces(o, marks) == nil

	o.g.mu.Lock()
	defer o.g.mu.Unlock()
	t.pins--
	for _, at := range marks {
		c := &t.chunks[at.chunk]
		if c.clearing = false; punched && !c.stale {
			*c = chunkState{}
			s.counters.tablesPunched.Add(1)
		}
	}
	return s.Err() == nil
}

// punchPlaces punches both places of chunks. The dead table goes first, and durably: without its
// free mark it would count again.
func (s *Store) punchPlaces(o *object, marks []tablePlace) error {
	f, err := s.acquire(o, false)
	if err != nil {
		return err
	}
	defer f.release()
	punch := func(flip uint8) error {
		for _, at := range marks {
			if err := f.f.Punch(int64(tableSlot(at.chunk, at.side^flip))*BlockSize, tableBytes); err != nil {
				return err
			}
		}
		return nil
	}
	if err := punch(1); err != nil {
		return err
	}
	if err := f.sync(false); err != nil {
		return s.disk.fail("sync object "+o.key.String(), err)
	}
	defer s.spaceChanged()
	return punch(0)
}
