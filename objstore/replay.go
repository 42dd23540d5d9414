package objstore

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// Replay brings back what the journal has beyond the last checkpoint. It
// walks the records from the checkpoint's cut, each where the one before it
// ends, each segment where the one before it says. Where the chain ends, what
// was promised to be durable decides (rule 5):
//
//	end below the durable mark   damage: the walk goes on at the next batch
//	                             that is whole, every group is a mixture, and
//	                             the store is in doubt (doubt.go)
//	end at or above it           the torn tail: nothing behind it was flushed
//
// What becomes of each record is in redo.go. A group that has stopped takes nothing more, so it is
// at a prefix of its numbers (rule 9). What was not taken can never come back: if there is any such
// thing, Open ends with a checkpoint whose cut lies behind the whole journal, and begins a fresh
// one. If all was well, which it is after every kill, the journal goes on as it is, in a segment of
// its own, and the store is open as soon as it has been read (reopen.go).
type replay struct {
	s       *Store
	cut     pos
	segs    []*oldSegment // those that count, by generation
	nextGen uint32
	durable pos
	synced  pos // the journal itself was durable up to here, which may be further (rule 28)
	lost    bool
	end     pos // of the chain
	records int
	inspect func(rec record, data []byte, p pos) // instead of applying, for Check

	incomplete string // why the store may lack something durable; "": it does not
	behind     bool   // the catalog is older than the objects' files

	// Shared by the workers (redogroups.go).
	partial atomic.Bool // something was not taken, or not taken as it was written
	applied atomic.Int64
	mu      sync.Mutex // guards stopped; taken after a group's
	stopped map[GroupID]bool
}

func newReplay(s *Store, segs []*oldSegment) *replay {
	r := &replay{s: s, cut: s.checkpoints.doneCut, end: s.checkpoints.doneCut, stopped: map[GroupID]bool{}}
	r.durable, r.synced = s.reach.found.durable, s.reach.found.synced
	seen := max(r.cut, r.durable, r.synced).gen()
	for _, g := range segs {
		if g.ok {
			seen = max(seen, g.gen)
			if g.gen >= r.cut.gen() {
				r.segs = append(r.segs, g)
			}
		}
	}
	// Since the cut each segment was used once at the most. Which of them were
	// used since the last one that can be seen is not known: the first sector of
	// a segment may be lost while others are not.
	r.nextGen = seen + uint32(len(segs)) + 1
	slices.SortFunc(r.segs, func(a, b *oldSegment) int { return cmp.Compare(a.gen, b.gen) })
	return r
}

// redoJournal applies the journal's records in memory. It writes nothing.
func (s *Store) redoJournal(segs []*oldSegment) (*replay, error) {
	r := newReplay(s, segs)
	// what wrote them may have been configured otherwise
	size, count := int64(BlockSize), s.cfg.segments()
	for _, g := range segs {
		size, count = max(size, g.size), max(count, g.index+1)
	}
	s.setJournal(newJournal(s, size, count))
	for _, g := range segs {
		s.journal.segs[g.index].Store(&g.segment)
	}
	s.journal.base = makePos(r.nextGen, 0)
	s.journal.written.Store(uint64(s.journal.base))
	s.checkpoints.next = max(s.checkpoints.done, s.reach.found.checkpoint) + 1
	s.disk.phase.Store(diskReplaying)
	err := r.run()
	s.disk.phase.Store(diskOpen)
	if err != nil {
		return nil, err
	}
	r.report()
	return r, nil
}

func (s *Store) replay(segs []*oldSegment) error {
	r, err := s.redoJournal(segs)
	if err != nil {
		return err
	}
	s.opening.begin("checking its files")
	if r.mayKeep(segs) {
		return s.keepJournal(r, segs)
	}
	s.disk.phase.Store(diskSettling)
	err = s.checkpoints.makeSoon()
	s.disk.phase.Store(diskOpen)
	if err != nil {
		return err
	}
	return s.freshJournal(segs, r.nextGen)
}

// run walks the chain, and finds out whether the store is complete.
func (r *replay) run() error {
	r.checkReach()
	if err := r.walkChain(); err != nil {
		return err
	}
	if r.end < max(r.durable, r.synced) {
		r.damage(r.end)
	}
	r.lost = r.incomplete != ""
	return nil
}

// walkChain finds the durable mark and takes the records.
func (r *replay) walkChain() error {
	if len(r.segs) == 0 {
		return nil
	}
	tail, err := r.findDurable()
	if err != nil {
		return err
	}
	r.s.opening.total.Store(r.syncedBytes())
	var buf []byte
	at := r.cut
	defer func() { r.end = at }()
	if at.gen() == 0 {
		at = makePos(r.segs[0].gen, 0)
	}
	for i, g := range r.segs {
		b := tail
		if i+1 < len(r.segs) {
			if b, err = g.read(g.gen >= r.durable.gen(), buf); err != nil {
				return fmt.Errorf("read journal segment %03d: %w", g.index, err)
			}
			buf = b // one for all: nothing that a record says is kept as it lies there
			b = g.upto(b, r.segs[i+1])
		}
		off := int64(0)
		if i == 0 && at.gen() == g.gen {
			off = at.off()
		} else if g.head.prevEnd != at {
			if r.partial.Store(true); at >= r.durable {
				return nil // the tail before this segment is torn
			}
			r.damage(at)
		}
		end, resumed, err := r.walk(g, b, off)
		if err != nil {
			return err
		}
		at = makePos(g.gen, end)
		for !resumed && at < r.durable && at.off() < int64(len(b)) && r.gapIsDamage(i, at) {
			r.damage(at)
			next := r.nextBatch(g, b, at.off())
			if next < 0 {
				break
			}
			if end, _, err = r.walk(g, b, next); err != nil {
				return err
			}
			at = makePos(g.gen, end)
		}
	}
	return nil
}

// gapIsDamage says that the records do not just go on in the next segment.
func (r *replay) gapIsDamage(i int, at pos) bool {
	return i+1 >= len(r.segs) || r.segs[i+1].head.prevEnd != at
}

// nextBatch finds the next whole batch in a segment, -1 if there is none.
func (r *replay) nextBatch(g *oldSegment, b []byte, off int64) int64 {
	for q := alignUp(off+1, BlockSize); q < int64(len(b)); q += BlockSize {
		if rec, ok := parseRecord(b, g.gen, q); ok && rec.kind == recMark {
			return q
		}
	}
	return -1
}

// findDurable looks for the last mark, which is in the last segment, as marks only rise. It returns
// that segment's bytes.
func (r *replay) findDurable() ([]byte, error) {
	last := r.segs[len(r.segs)-1]
	r.durable = max(r.durable, last.head.durable)
	b, err := last.read(true, nil)
	if err != nil {
		return nil, fmt.Errorf("read journal segment %03d: %w", last.index, err)
	}
	for q := int64(BlockSize); q < int64(len(b)); q += BlockSize {
		if rec, ok := parseRecord(b, last.gen, q); ok && rec.kind == recMark {
			if m, ok := parseMark(rec.body); ok && m.gen == last.gen {
				r.durable = max(r.durable, m.durable)
			}
		}
	}
	return b, nil
}

// damage notes that something which was durable cannot be read any more.
func (r *replay) damage(at pos) {
	r.incomplete = cmp.Or(r.incomplete, fmt.Sprintf("the journal is damaged at %v, which was synced", at))
	r.lost = true
}

// walk takes records from off on and says where they end.
func (r *replay) walk(g *oldSegment, b []byte, off int64) (end int64, resumed bool, err error) {
	found, end := findRecords(g, b, off)
	return end, false, r.redoAll(g, found)
}

// findRecords lists the records from off on, without the marks, and says where they end.
func findRecords(g *oldSegment, b []byte, off int64) (found []foundRecord, end int64) {
	for last := off; ; {
		rec, ok := parseRecord(b, g.gen, off)
		if !ok {
			// A sync may lie between: then a batch starts on the next 4 KiB
			// and says that it follows.
			q := alignUp(off, BlockSize)
			if rec, ok = parseRecord(b, g.gen, q); !ok || rec.kind != recMark {
				return found, off
			}
			if m, ok := parseMark(rec.body); !ok || m.prevEnd != makePos(g.gen, off) {
				return found, off
			}
			off = q
		}
		data := b[off+int64(rec.headLen):][:rec.dataLen]
		at := makePos(g.gen, off)
		off += int64(rec.headLen) + int64(rec.dataLen)
		if rec.kind != recStart && rec.kind != recMark {
			found, last = append(found, foundRecord{rec, data, at, off - last}), off
		}
	}
}

// report finishes what damage means and says what was found.
func (r *replay) report() {
	for _, g := range r.s.groups.all {
		if err := g.recount(); err != nil {
			r.s.log.Warn("cannot count the space that VDIs use", "dir", r.s.cfg.Dir, "group", uint32(g.id), "error", err,
				"next", "check this drive: `sheep node disk list`, `dmesg`")
		}
	}
	if r.lost {
		r.s.log.Error("a drive may lack flushed writes; its placement groups must be compared with their replicas", "dir", r.s.cfg.Dir,
			"why", r.incomplete, "next", "see `sheep status`; replace the drive if this repeats")
		r.s.doubt.records.Store(r.s.reach.wanted.Load())
		for _, g := range r.s.groups.all {
			g.syncing, g.changed = true, true
		}
	}
	if r.records > 0 || r.lost {
		r.s.log.Info("journal replayed", "dir", r.s.cfg.Dir, "records", r.records, "applied", r.applied.Load(),
			"groups stopped", len(r.stopped), "damaged", r.lost)
	}
	r.s.counters.replayed.Store(r.applied.Load())
}
