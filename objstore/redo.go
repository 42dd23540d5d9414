package objstore

// What a replay does with each record, until the record's group has stopped:
//
//	                          below the durable mark     at or above it
//	number is not the next    group stops, a mixture     group stops
//	small write's bytes bad   block becomes Bad          group stops
//	large write's bytes bad   reads will find it         group stops
//	object's file lost        object is damaged          group stops
//	all well                  applied                    applied

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

func (r *replay) stop(g *Group, p pos, why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopped[g.id] = true
	level := r.s.log.Info
	if p < r.durable {
		level = r.s.log.Error
		r.doubt(g)
	}
	level("group stops in replay", "group", uint32(g.id), "last", g.last, "at", p, "why", why)
}

func (r *replay) hasStopped(g *Group) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stopped[g.id]
}

func (r *replay) doubt(g *Group) {
	g.syncing, g.changed = true, true
	r.s.doubt.records.Store(r.s.reach.wanted.Load())
}

// skip passes over a record of a stopped group. It may show that the group has not stopped at a
// torn write, since a group sync flushes without moving the durable mark (rule 28).
func (r *replay) skip(g *Group, rec record) {
	if rec.kind != recFlushed || g.syncing {
		return
	}
	if n, ok := parseNumbers(rec.body); ok && len(n) == 1 && n[0].LSN > g.last.LSN {
		r.doubt(g)
		r.s.log.Error("a flushed write is damaged; its placement group must be compared with its replicas", "dir", r.s.cfg.Dir,
			"group", uint32(g.id), "next", "see `sheep status`; replace the drive if this repeats")
	}
}

// redo does what one record says. Its error is the disk's. It holds the group's mutex, except while
// it reads, since the workers of other groups drop tables and close files.
func (r *replay) redo(rec record, data []byte, seg *oldSegment, p pos) error {
	if r.behind && r.lost { // it would replace files of which the catalog knows nothing
		return nil
	}
	r.s.groups.mu.Lock()
	g := r.s.groupLocked(rec.group)
	r.s.groups.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	if r.hasStopped(g) {
		r.skip(g, rec)
		return nil
	}
	g.changed = true
	switch rec.kind {
	case recEntry:
		return r.redoEntry(g, rec, data, seg, p)
	case recLarge:
		return r.redoLarge(g, rec, p)
	case recInstall:
		return r.redoInstall(g, rec, p)
	case recDelete:
		return r.redoDelete(g, rec, p)
	case recSyncing:
		g.markSyncing(rec.body)
	case recSynced:
		if n, ok := parseNumbers(rec.body); ok && len(n) == 1 {
			g.synced(n[0])
		}
	case recTerms:
		if n, ok := parseNumbers(rec.body); ok && len(n) <= termsKept {
			g.setTerms(n)
		}
	case recFlushed:
		if n, ok := parseNumbers(rec.body); ok && len(n) == 1 {
			g.flushed = n[0]
		}
	case recDropGroup:
		r.s.dropInReplay(g, p)
	default:
		r.stop(g, p, ErrFormat)
		return nil
	}
	r.applied.Add(1)
	return nil
}

// dropInReplay forgets a group; the checkpoint at the end takes it out of
// the catalog.
func (s *Store) dropInReplay(g *Group, p pos) {
	g.dropped, g.droppedAt = true, p
	s.groups.mu.Lock()
	defer s.groups.mu.Unlock()
	delete(s.groups.all, g.id)
	s.groups.dropping = append(s.groups.dropping, droppedGroup{g, p})
}

// object returns the record's object with its tables, made if need be.
func (r *replay) object(g *Group, key Key, make bool, n need) (*object, error) {
	o := g.objects[key]
	if o == nil {
		if !make {
			return nil, nil
		}
		return g.newObject(key), nil
	}
	if !o.has(n) {
		if err := r.s.load(o, n); err != nil {
			return nil, err
		}
	}
	return o, nil
}

func (r *replay) redoEntry(g *Group, rec record, data []byte, seg *oldSegment, p pos) error {
	e, _, err := ParseHead(rec.body)
	if err != nil {
		r.stop(g, p, err)
		return nil
	}
	if err := g.next(e.Number); err != nil {
		r.stop(g, p, err)
		return nil
	}
	var o *object
	if e.Kind != KindNoop {
		if o, err = r.object(g, e.Key, e.Kind.creates(), e.need()); err != nil {
			return err
		}
	}
	var bad map[int]bool
	if e.Kind == KindWrite {
		for i, sum := range e.CRCs {
			if (i+1)*BlockSize > len(data) || Checksum(data[i*BlockSize:(i+1)*BlockSize]) != sum {
				if bad == nil {
					bad = map[int]bool{}
				}
				bad[i] = true
			}
		}
	}
	if o != nil && err == nil {
		err = o.check(&e)
	}
	if err != nil {
		r.stop(g, p, err)
		return nil
	}
	if p >= max(r.durable, r.synced) && (len(bad) > 0 || e.SecondSum.refutes(SecondSumOf(data))) {
		r.stop(g, p, ErrChecksum)
		return nil
	}
	g.advance(&e)
	r.applied.Add(1)
	if o == nil {
		return nil
	}
	at := r.s.journal.physical(&seg.segment, p.off()+int64(rec.headLen))
	o.willChange()
	o.apply(&e, p, func(i int) uint32 {
		if bad[i] {
			return cellBad
		}
		return cellJournal | (at + uint32(i)*(BlockSize/recordAlign))
	})
	if len(bad) > 0 {
		r.partial.Store(true)
		r.s.log.Error("journaled blocks are bad", "dir", r.s.cfg.Dir, "object", e.Key, "entry", e.Number, "blocks", len(bad),
			"next", "run `sheep cluster check`; replace the drive if this repeats")
		o.clean(&e, bad)
	}
	return nil
}

// clean takes the checksum out of bad cells, which have none.
func (o *object) clean(e *Entry, bad map[int]bool) {
	if v := o.t.find(e.Vid); v != nil {
		for i := range bad {
			v.cells[int(e.First)+i] = cell{at: cellBad}
		}
	}
}

func (r *replay) redoLarge(g *Group, rec record, p pos) error {
	e, birth, runs, ok := parseLarge(rec.body)
	if !ok {
		r.stop(g, p, ErrFormat)
		return nil
	}
	if err := g.next(e.Number); err != nil {
		r.stop(g, p, err)
		return nil
	}
	o, err := r.object(g, e.Key, true, e.need())
	if err != nil {
		return err
	}
	if err := o.check(&e); err != nil {
		r.stop(g, p, err)
		return nil
	}
	bad := r.adopt(o, birth)
	if bad != nil && !isLost(bad) {
		return bad
	}
	if bad == nil && p >= r.durable {
		bad = r.verifySlots(o, runs, e.CRCs, e.SecondSum)
	}
	if bad != nil && p >= r.durable {
		g.abandon(o)
		r.stop(g, p, bad)
		return nil
	}
	if bad != nil {
		r.partial.Store(true)
		g.markDamaged(o)
	}
	o.t.slots.use(runs...)
	g.advance(&e)
	r.applied.Add(1)
	o.willChange()
	o.apply(&e, p, slotsOf(runs))
	r.s.checkpoints.wroteLarge(int64(e.Count) * BlockSize)
	return nil
}

// adopt makes sure that the object's file is the one that a record means.
func (r *replay) adopt(o *object, birth uint64) error {
	if o.damaged && o.birth != birth {
		o.birth, o.file = 0, nil // a new file took the lost one's place
	}
	if o.birth != 0 {
		if o.birth != birth {
			return fmt.Errorf("file is of birth %x, record of %x: %w", o.birth, birth, ErrDamaged)
		}
		return nil
	}
	// Since the last checkpoint the file was made, or the object came back
	// before its file went. Whatever tables it has do not count.
	o.birth = birth
	relock := o.unlocked()
	f, err := r.s.acquire(o, false)
	if err != nil {
		relock()
		o.birth = 0
		return err
	}
	t, _, err := r.s.readTables(o, 0, birth, false)
	f.release()
	relock()
	if err != nil || t == nil {
		return errors.Join(err, ErrDamaged)
	}
	o.t.grow(len(t.chunks))
	for k, c := range t.chunks {
		o.t.chunks[k].stale = o.t.chunks[k].stale || c.stale
	}
	return nil
}

// verifySlots reads what a record above the durable mark says was written.
// What the disk cannot read is no torn tail: it is applied, and reads will
// say so.
func (r *replay) verifySlots(o *object, runs []slotRun, sums []uint32, second SecondSum) error {
	defer o.unlocked()()
	f, err := r.s.acquire(o, false)
	if err != nil {
		return err
	}
	defer f.release()
	i, found := 0, SecondSum(0)
	blocks := alignedBuffer(min(len(sums), verifyRun) * BlockSize)
	for _, run := range readRuns(runs) {
		// after a sync that failed, memory may have what the disk has not
		_, runErr := f.f.ReadDirect(blocks[:run.n*BlockSize], int64(run.slot)*BlockSize)
		for k := range run.n {
			buf, err := blocks[k*BlockSize:][:BlockSize], runErr
			if err != nil && run.n > 1 { // find the blocks that the error concerns
				_, err = f.f.ReadDirect(buf, int64(run.slot+k)*BlockSize)
			}
			if err == nil && Checksum(buf) != sums[i] {
				err = ErrChecksum
			}
			if err != nil && err != io.EOF && err != ErrChecksum {
				r.s.log.Error("journaled block is unreadable", "dir", r.s.cfg.Dir, "object", o.key, "slot", run.slot+k, "error", err,
					"next", "run `sheep cluster check`; replace the drive if this repeats")
				err, second = nil, 0
			}
			if err != nil {
				return fmt.Errorf("object %v slot %d: %w", o.key, run.slot+k, err)
			}
			i, found = i+1, found.followedBy(SecondSumOf(buf))
		}
	}
	if second.refutes(found) {
		return fmt.Errorf("object %v: a slot has an older block: %w", o.key, ErrChecksum)
	}
	return nil
}

// verifyRun is how many slots verifySlots reads at once.
const verifyRun = 64

// readRuns returns the same slots in the same order, in as few reads as possible.
func readRuns(runs []slotRun) (reads []slotRun) {
	for _, run := range runs {
		for slot := run.slot; slot < run.slot+run.n; slot++ {
			if last := len(reads) - 1; last >= 0 && reads[last].n < verifyRun && reads[last].slot+reads[last].n == slot {
				reads[last].n++
			} else {
				reads = append(reads, slotRun{slot, 1})
			}
		}
	}
	return reads
}

func (r *replay) redoInstall(g *Group, rec record, p pos) error {
	im, ok := parseImage(rec.body)
	if !ok {
		r.stop(g, p, ErrFormat)
		return nil
	}
	o, err := r.object(g, im.key, true, needAll)
	if err != nil {
		return err
	}
	var runs []slotRun
	var sums []uint32
	for _, v := range im.versions {
		for _, b := range v.blocks {
			if b.how == imageSlot {
				runs, sums = append(runs, slotRun{b.slot, 1}), append(sums, b.sum)
			}
		}
	}
	var bad error
	if len(runs) > 0 || o.damaged && im.birth != o.birth && im.birth != 0 && !isWriteOff(im.version) {
		bad = r.adopt(o, im.birth)
		if bad != nil && !isLost(bad) {
			return bad
		}
		if bad == nil && p >= r.durable && len(runs) > 0 {
			bad = r.verifySlots(o, runs, sums, im.secondSum)
		}
	} else if isWriteOff(im.version) && im.birth != o.birth && im.birth != 0 && r.s.reach.wanted.Load() {
		if bad = r.adoptWriteOff(o, im.birth); bad != nil && !isLost(bad) {
			return bad
		}
	}
	if bad != nil && p >= r.durable {
		g.abandon(o)
		r.stop(g, p, bad)
		return nil
	}
	o.t.slots.use(runs...)
	r.applied.Add(1)
	o.willChange()
	o.install(&im, p)
	if bad != nil {
		r.partial.Store(true)
	}
	if bad != nil || im.flags&imageLay != 0 {
		g.markDamaged(o)
	}
	return nil
}

func (r *replay) redoDelete(g *Group, rec record, p pos) error {
	if len(rec.body) != 8 {
		r.stop(g, p, ErrFormat)
		return nil
	}
	o, err := r.object(g, Key(binary.LittleEndian.Uint64(rec.body)), false, needAll)
	if err != nil || o == nil {
		return err
	}
	r.applied.Add(1)
	o.willChange()
	o.clear(p)
	return nil
}
