package objstore

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// Stage takes the next entry of the group: it joins the journal's pending
// batch, and reads see it at once. A large write's data go to the object's
// file first. Neither e nor what it points to is kept. At a bound (journal,
// unsynced bytes, space that a checkpoint will return) Stage waits; see Pressure for how to avoid
// that. On an error nothing was staged.
func (g *Group) Stage(e *Entry) error { return g.stage(e, (*Store).Space, g.s.journal.waitRoom) }

// StagePromised is Stage for an entry that another node has numbered, relying on an earlier value
// of Space. It may use the margin of inodes. Pressure comes too late for such an entry, so it gets
// ErrWouldBlock if the journal is full. The caller then releases its locks, and calls AwaitJournal.
func (g *Group) StagePromised(e *Entry) error {
	return g.stage(e, func(s *Store) Space { return s.Space().withMargin() }, func() error {
		if g.s.disk.stuck.Load() { // no checkpoint can make room, so waitRoom soon reports that
			return g.s.journal.waitRoom()
		}
		return ErrWouldBlock
	})
}

// AwaitJournal returns when the journal has room, or the next entry will get an error.
func (s *Store) AwaitJournal() { _ = s.journal.waitRoom() }

func (g *Group) stage(e *Entry, space func(*Store) Space, waitRoom func() error) error {
	if err := e.Validate(); err != nil {
		return err
	}
	if len(e.Data) != e.DataLen() {
		return fmt.Errorf("entry %v: %d bytes of data, want %d: %w", e.Number, len(e.Data), e.DataLen(), ErrFormat)
	}
	large := g.s.bypassesJournal(e)
	if err := g.admit(e, large, space); err != nil {
		return err
	}
	for {
		var err error
		if large {
			err = g.stageLarge(e)
		} else {
			err = g.stageSmall(e)
		}
		if !errors.Is(err, errNoRoom) {
			return err
		}
		if err := waitRoom(); err != nil {
			return err
		}
	}
}

// admit waits at the bounds that are the store's and refuses what there is
// no space for: writes, and zeros that need a table. Everything else goes on
// when the disk is full, and so does a stripe's record, which frees more than it takes.
func (g *Group) admit(e *Entry, large bool, space func(*Store) Space) error {
	s := g.s
	if err := s.Err(); err != nil {
		return err
	}
	if e.concernsStripes() {
		if err := s.admitStripes(e); err != nil {
			return err
		}
	} else if e.Kind.creates() && space(s).short() && !(e.Kind == KindZero && g.hasVersion(e.Key, e.Vid)) {
		if err := s.waitSpace(space); err != nil {
			return fmt.Errorf("entry %v: %v to object %v: %w", e.Number, e.Kind, e.Key, err)
		}
	}
	if s.journal.pendingBytes() > s.pendingMax() {
		if err := s.journal.commit(); err != nil {
			return err
		}
	}
	return s.waitDirty(large)
}

func (g *Group) hasVersion(key Key, vid Vid) bool {
	o, unlock, err := g.lockFor(key, need{})
	if err != nil || o == nil {
		return false
	}
	defer unlock()
	return o.t.find(vid) != nil
}

func (g *Group) stageSmall(e *Entry) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	o, err := g.prepare(e)
	if err != nil {
		return err
	}
	pl, err := g.s.journal.appendEntry(g.id, e)
	if err != nil {
		g.abandon(o)
		return err
	}
	g.willChange(pl)
	g.advance(e)
	if o == nil {
		return nil
	}
	o.willChange()
	o.apply(e, pl.pos, pl.cell)
	if invariant.On {
		o.checkStaged(e)
	}
	g.s.counters.staged.Add(1)
	if e.Kind == KindWrite {
		g.s.sync.turns.small.Store(true)
		g.s.sync.journalTurns.staged(e)
	}
	return nil
}

// prepare checks that the entry is next and brings its object into memory;
// nil where the entry changes nothing. Holds mu, but lets go of it to load.
func (g *Group) prepare(e *Entry) (*object, error) {
	invariant.Held(&g.mu)
	n := e.need()
	for {
		if err := g.next(e.Number); err != nil {
			return nil, err
		}
		if e.Kind == KindNoop {
			return nil, nil
		}
		o := g.objects[e.Key]
		switch {
		case o == nil && !e.Kind.creates():
			return nil, nil
		case o == nil:
			o = g.newObject(e.Key)
		case !o.has(n):
			if err := g.s.load(o, n); err != nil {
				return nil, err
			}
			continue
		}
		o.t.recent = true
		err := o.check(e)
		if err == nil && e.concernsStripes() {
			err = o.checkStripes(e)
		}
		if err != nil {
			g.abandon(o)
			return nil, err
		}
		return o, nil
	}
}

// newObject makes an object without versions. Holds mu.
func (g *Group) newObject(key Key) *object {
	o := &object{g: g, key: key, t: &tables{}}
	g.objects[key] = o
	g.s.cacheAdd(o)
	return o
}

// abandon forgets an object that was made for something that failed, unless
// the group was dropped meanwhile and with it the object. Holds mu.
func (g *Group) abandon(o *object) {
	invariant.Held(&g.mu)
	if o == nil || g.objects[o.key] != o || o.t == nil || o.exists() || o.t.busy() {
		return
	}
	if o.birth != 0 { // a file for nothing: the next checkpoint removes it
		o.willChange()
		g.changed = true
		return
	}
	delete(g.objects, o.key)
	g.s.cacheRemove(o)
}

// busy says that the tables may not leave memory.
func (t *tables) busy() bool {
	return t.dirty || t.cut || t.plan || t.snap != nil || t.pins > 0 || len(t.slots.superseded) > 0
}

// stageLarge writes the data to free slots, then journals where they are, so
// that they are not paid for twice (rule 4).
func (g *Group) stageLarge(e *Entry) error {
	g.mu.Lock()
	o, err := g.prepare(e)
	if err != nil {
		g.mu.Unlock()
		return err
	}
	o.t.pins++
	var buf [4]slotRun
	runs := o.t.slots.alloc(o.t.homeOf(e.Vid), int(e.First), int(e.Count), buf[:0])
	var bufOld [4]slotRun
	old := o.t.slots.writtenWhole(runs, bufOld[:0])
	g.mu.Unlock()

	err = g.s.writeSlots(o, runs, old, e.Data)

	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil {
		err = g.next(e.Number)
	}
	if err == nil {
		err = o.check(e)
	}
	var pl place
	if err == nil {
		pl, err = g.s.journal.appendBody(recLarge, g.id, appendLarge(e, o.birth, runs))
	}
	if err != nil {
		o.t.slots.freeRuns(runs)
		o.t.pins--
		g.abandon(o)
		return err
	}
	g.willChange(pl)
	g.advance(e)
	o.willChange()
	o.apply(e, pl.pos, slotsOf(runs))
	if invariant.On {
		o.checkStaged(e)
	}
	o.t.pins-- // not before: a snapshot must see that slots are taken (draftIndex)
	g.s.counters.stagedLarge.Add(1)
	g.s.space.spent.Add(int64(len(e.Data)))
	g.s.checkpoints.wroteLarge(int64(len(e.Data)))
	return nil
}

// homeOf is the chunk where a version's table is or will be.
func (t *tables) homeOf(vid Vid) int {
	if v := t.find(vid); v != nil {
		return v.chunk
	}
	return t.freeChunk()
}

// slotsOf gives the i-th block's cell, for rising i.
func slotsOf(runs []slotRun) func(i int) uint32 {
	r, base := 0, 0
	return func(i int) uint32 {
		for i-base >= int(runs[r].n) {
			base += int(runs[r].n)
			r++
		}
		return cellSlot | (runs[r].slot + uint32(i-base))
	}
}

// writeSlots writes data to runs of slots of the object's file, which is
// created if need be, and has the next sync cover it. What the write queue does not
// take goes to the page cache, where the runs in old are dropped before.
func (s *Store) writeSlots(o *object, runs, old []slotRun, data []byte) error {
	f, err := s.acquireForWrite(o)
	if err != nil {
		return err
	}
	defer f.release()
	rest, cached := data, int64(0)
	for _, r := range runs {
		part := rest[:r.n*BlockSize]
		rest = rest[len(part):]
		queued := f.f.queueWrite(part, r.slot)
		s.counters.directBytes.Add(int64(queued))
		if queued == len(part) {
			continue
		}
		blocks := uint32(queued / BlockSize)
		r.slot, r.n = r.slot+blocks, r.n-blocks
		forget(f, old, r)
		if err := s.writeRuns(f, []slotRun{r}, part[queued:]); err != nil {
			_ = f.f.await() // no sync will hold the file, and the slots are free again
			return err
		}
		cached += int64(r.n) * BlockSize
	}
	s.sync.countSeeks(f, runs)
	s.written(f, int64(len(data)), cached)
	return nil
}

// forget drops from the page cache what the runs in old have in common with r. It only costs time
// if they stay.
func forget(f *objFile, old []slotRun, r slotRun) {
	for _, o := range old {
		if from, to := max(o.slot, r.slot), min(o.slot+o.n, r.slot+r.n); from < to {
			_ = f.f.Forget(int64(from)*BlockSize, int64(to-from)*BlockSize)
		}
	}
}

func (s *Store) writeRuns(f *objFile, runs []slotRun, data []byte) error {
	at := 0
	for _, r := range runs {
		n := int(r.n) * BlockSize
		if _, err := f.f.WriteAt(data[at:at+n], int64(r.slot)*BlockSize); err != nil {
			return s.writeError("write object "+f.o.key.String(), err)
		}
		at += n
	}
	return nil
}

// The body of recLarge:
//
//	entry head
//	birth  u64       of the object's file
//	runs   u32       how many follow
//	{ slot u32, n u32 } × runs
func appendLarge(e *Entry, birth uint64, runs []slotRun) []byte {
	b := make([]byte, 0, e.headSize()+12+8*len(runs))
	b = e.AppendHead(b)
	b = binary.LittleEndian.AppendUint64(b, birth)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(runs)))
	for _, r := range runs {
		b = binary.LittleEndian.AppendUint32(b, r.slot)
		b = binary.LittleEndian.AppendUint32(b, r.n)
	}
	return b
}

func parseLarge(b []byte) (e Entry, birth uint64, runs []slotRun, ok bool) {
	e, n, err := ParseHead(b)
	if err != nil || e.Kind != KindWrite || len(b) < n+12 {
		return e, 0, nil, false
	}
	birth = binary.LittleEndian.Uint64(b[n:])
	count := int(binary.LittleEndian.Uint32(b[n+8:]))
	b = b[n+12:]
	if count > BlocksPerObject || len(b) != 8*count {
		return e, 0, nil, false
	}
	total := 0
	for i := range count {
		r := slotRun{binary.LittleEndian.Uint32(b[8*i:]), binary.LittleEndian.Uint32(b[8*i+4:])}
		if !r.valid() {
			return e, 0, nil, false
		}
		total += int(r.n)
		runs = append(runs, r)
	}
	return e, birth, runs, total == int(e.Count)
}

// valid says that the run lies among one chunk's data slots.
func (r slotRun) valid() bool {
	_, n, ok := slotPlace(r.slot)
	return ok && r.n > 0 && r.n <= BlocksPerObject && n+int(r.n) <= BlocksPerObject
}
