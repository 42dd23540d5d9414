package objstore

import (
	"math"
	"math/bits"
)

// slots knows which data slots of an object's file hold something, and gives out free ones
// (rule 3). What is in them it does not know. The group's mutex guards it.
type slots struct {
	used [][chunkWords]uint64 // by chunk
	// by chunk: page groups that only large writes wrote (slotpages.go)
	whole      []uint64
	superseded []supersededRun
	taken      int // since the last checkpoint
}

const chunkWords = BlocksPerObject / 64

// supersededRun is a run of slots that is superseded by a record at p, and free
// when a checkpoint that took p is durable.
type supersededRun struct {
	p       pos
	slot, n uint32

	// Of a single slot whose block a small write replaced (inplace.go).
	of     *table
	block  uint16
	reused bool // the running checkpoint writes the new block to it
}

type slotRun struct{ slot, n uint32 }

func (s *slots) grow(chunks int) {
	for len(s.used) < chunks {
		s.used = append(s.used, [chunkWords]uint64{})
		s.whole = append(s.whole, 0)
	}
}

func (s *slots) supersede(slot uint32, p pos) {
	if k := len(s.superseded); k > 0 {
		if l := &s.superseded[k-1]; l.p == p && l.slot+l.n == slot && l.of == nil {
			l.n++
			return
		}
	}
	s.superseded = append(s.superseded, supersededRun{p: p, slot: slot, n: 1})
}

func (s *slots) markUsed(slot uint32) {
	if k, n, ok := slotPlace(slot); ok {
		s.grow(k + 1)
		s.used[k][n/64] |= 1 << (n % 64)
	}
}

// use marks whole runs as used.
func (s *slots) use(runs ...slotRun) {
	for _, r := range runs {
		for i := range r.n {
			s.markUsed(r.slot + i)
		}
	}
}

// freeOnes are all runs of free slots.
func (s *slots) freeOnes() []slotRun { return s.freeFrom(0, math.MaxInt) }

// freeFrom are the first runs of free slots from a slot on, so many at most.
func (s *slots) freeFrom(slot uint32, most int) (runs []slotRun) {
	k, n, _ := slotPlace(slot)
	for n = max(n, 0); k < len(s.used); k, n = k+1, 0 {
		for n < BlocksPerObject && len(runs) < most {
			c := s.freeAt(slotPoint{k, n}, BlocksPerObject)
			if c == 0 {
				n++
				continue
			}
			runs = append(runs, slotRun{dataSlot(k, n), uint32(c)})
			n += c
		}
	}
	return runs
}

func (s *slots) free(slot uint32) {
	if k, n, ok := slotPlace(slot); ok && k < len(s.used) {
		s.used[k][n/64] &^= 1 << (n % 64)
	}
}

func (s *slots) freeRuns(runs []slotRun) {
	for _, r := range runs {
		for i := range r.n {
			s.free(r.slot + i)
		}
	}
}

// runFree says that count slots of a chunk are free.
func (s *slots) runFree(k, n, count int) bool {
	for count > 0 {
		w, b := n/64, n%64
		c := min(count, 64-b)
		mask := ^uint64(0) >> (64 - c) << b
		if s.used[k][w]&mask != 0 {
			return false
		}
		n, count = n+c, count-c
	}
	return true
}

func (s *slots) takeRun(k, n, count int, runs []slotRun) []slotRun {
	for i := n; i < n+count; i++ {
		s.used[k][i/64] |= 1 << (i % 64)
	}
	s.taken += count
	slot := dataSlot(k, n)
	if j := len(runs); j > 0 && runs[j-1].slot+runs[j-1].n == slot {
		runs[j-1].n += uint32(count)
		return runs
	}
	return append(runs, slotRun{slot, uint32(count)})
}

// alloc takes count free slots for blocks from first on: at the blocks' own
// places if some chunk has them free, so that sequential stays sequential;
// else where they fit; only then in a new chunk (rule 3).
func (s *slots) alloc(home, first, count int, runs []slotRun) []slotRun {
	s.grow(home + 1)
	if k, ok := s.chunkFor(home, first, count); ok {
		return s.takeRun(k, first, count, runs)
	}
	if count == 1 {
		if k, n, ok := s.firstFree(); ok {
			return s.takeRun(k, n, 1, runs)
		}
	} else if got := s.gather(first, count, runs); got != nil {
		return got
	}
	k := len(s.used)
	s.grow(k + 1)
	return s.takeRun(k, first, count, runs)
}

// chunkFor finds a chunk that has the slots from first on free: one where the
// page cache has them as large writes left them, so that it need not drop
// them and get other memory; else home, else any.
func (s *slots) chunkFor(home, first, count int) (k int, ok bool) {
	groups := groupsIn(first, count)
	homeFree := s.runFree(home, first, count)
	if homeFree && groups&^s.whole[home] == 0 {
		return home, true
	}
	k, ok = home, homeFree
	for c := range s.used {
		switch {
		case !s.runFree(c, first, count):
		case groups&^s.whole[c] == 0:
			return c, true
		case !ok:
			k, ok = c, true
		}
	}
	return k, ok
}

func (s *slots) firstFree() (k, n int, ok bool) {
	for k := range s.used {
		for w, u := range s.used[k] {
			if u != ^uint64(0) {
				return k, w*64 + bits.TrailingZeros64(^u), true
			}
		}
	}
	return 0, 0, false
}

// runMin is the shortest run that a write of several blocks is cut into
// rather than making the file longer.
const runMin = 8

// gather collects free runs for a write that fits nowhere whole; nil if
// there are not enough of a decent length.
func (s *slots) gather(first, count int, runs []slotRun) []slotRun {
	type run struct{ k, n, c int }
	var found []run
	need := count
	for k := 0; k < len(s.used) && need > 0; k++ {
		for n := 0; n < BlocksPerObject && need > 0; {
			if w := s.used[k][n/64] >> (n % 64); w&1 != 0 {
				n += max(1, bits.TrailingZeros64(^w))
				continue
			}
			c := s.freeAt(slotPoint{k, n}, need)
			if c >= min(runMin, need) {
				found = append(found, run{k, n, c})
				need -= c
			}
			n += c
		}
	}
	if need > 0 {
		return nil
	}
	for _, r := range found {
		runs = s.takeRun(r.k, r.n, r.c, runs)
	}
	return runs
}

// slotPoint is a place in an object's file, by chunk and number there.
type slotPoint struct{ k, n int }

// allocFrom takes count free slots from a place on, and moves the place behind them. When the run
// of free slots there ends, it goes on in the next long one, and at last in a new chunk.
func (s *slots) allocFrom(at *slotPoint, count int, runs []slotRun) []slotRun {
	for count > 0 {
		c := s.freeAt(*at, count)
		if c == 0 {
			*at = s.nextRun(*at)
			continue
		}
		runs = s.takeRun(at.k, at.n, c, runs)
		at.n, count = at.n+c, count-c
	}
	return runs
}

// copyChunks is how many chunks an object may have for a copy to begin another one, and not to look
// for free runs in those there are.
const copyChunks = 8

// copyPlace is where a copy's blocks begin: in a chunk of their own, if possible. The file system
// allocates a new chunk in one piece. The slots of other chunks, free ones too, are scattered over
// the disk as they were first written.
func (s *slots) copyPlace() slotPoint {
	for k := range s.used {
		if s.used[k] == [chunkWords]uint64{} {
			return slotPoint{k, 0}
		}
	}
	if k := len(s.used); k < copyChunks {
		s.grow(k + 1)
		return slotPoint{k, 0}
	}
	return s.nextRun(slotPoint{})
}

// nextRun is the next place from at on where runMin slots are free.
func (s *slots) nextRun(at slotPoint) slotPoint {
	for ; at.k < len(s.used); at = (slotPoint{at.k + 1, 0}) {
		for at.n < BlocksPerObject {
			c := s.freeAt(at, runMin)
			if c == runMin {
				return at
			}
			at.n += c + 1
		}
	}
	s.grow(at.k + 1)
	return at
}

// freeAt counts the free slots of a chunk from a place on, to at most count.
func (s *slots) freeAt(at slotPoint, count int) (c int) {
	if at.k >= len(s.used) {
		return 0
	}
	for c < count && at.n+c < BlocksPerObject && s.used[at.k][(at.n+c)/64]&(1<<((at.n+c)%64)) == 0 {
		c++
	}
	return c
}

// freeSuperseded frees what checkpoints up to cut have retired and reports the
// runs, for punching.
func (s *slots) freeSuperseded(cut pos, freed []slotRun) []slotRun {
	kept := s.superseded[:0]
	for _, l := range s.superseded {
		if l.p >= cut {
			kept = append(kept, l)
			continue
		}
		if !l.reused {
			freed = append(freed, slotRun{l.slot, l.n})
		}
	}
	clear(s.superseded[len(kept):])
	if s.superseded = kept; len(kept) == 0 {
		s.superseded = nil // it can be larger than the table, and the cache does not count it
	}
	s.freeRuns(freed)
	return freed
}
