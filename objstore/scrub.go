package objstore

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"
)

// scrubber reads everything once in a while, past the page cache, so that rot
// is found before the last good copy of a block is gone (rule 14). It is slow
// on purpose, and goes on where it was after a restart.
type scrubber struct {
	rate   atomic.Int64 // bytes a second; 0 or less: off
	period atomic.Int64 // Config.ScrubPeriod
	wake   chan struct{}

	mu      sync.Mutex
	group   GroupID // where it is
	key     Key
	started time.Time
	last    time.Duration // of the last whole round
	ended   time.Time     // of the last whole round, this process's or an earlier one's

	revisits revisits
}

// ScrubStatus says how far the scrub is.
type ScrubStatus struct {
	Rate      int64 // bytes a second
	Group     GroupID
	Key       Key
	Started   time.Time // of this round, over restarts
	LastRound time.Duration
	LastEnd   time.Time // of the last whole round; zero: there was none
	Rounds    int64
	Blocks    int64 // read since the store was opened
	Bad       int64 // blocks, tables and the like that were found to be bad, each once
	// those of them that the store wrote anew by itself, and objects that it got back
	Mended int64
}

// SetScrubRate changes the scrub's speed in bytes a second; 0 stops it.
func (s *Store) SetScrubRate(rate int64) {
	s.scrub.rate.Store(rate)
	poke(s.scrub.wake)
}

// SetScrubPeriod changes Config.ScrubPeriod.
func (s *Store) SetScrubPeriod(d time.Duration) {
	if s.scrub.period.Swap(int64(d)) != int64(d) {
		poke(s.scrub.wake)
	}
}

// rests says that a round has ended and the next one is not due. A round that ended in the future
// does not count: the clock was wrong.
func (c *scrubber) rests() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	ago := time.Since(c.ended)
	return c.started.IsZero() && ago >= 0 && ago < time.Duration(c.period.Load())-c.last
}

// Scrub says how far the scrub is.
func (s *Store) Scrub() ScrubStatus {
	c := &s.scrub
	c.mu.Lock()
	defer c.mu.Unlock()
	return ScrubStatus{
		Rate: c.rate.Load(), Group: c.group, Key: c.key, Started: c.started, LastRound: c.last, LastEnd: c.ended,
		Rounds: s.counters.scrubRounds.Load(), Blocks: s.counters.scrubbed.Load(), Bad: s.counters.scrubBad.Load(),
		Mended: s.counters.scrubMended.Load(),
	}
}

const (
	scrubMeta = ".scrub"         // the file that keeps the place
	scrubSave = 64 * ObjectSize  // bytes between two notes of it
	scrubNote = 10 * time.Second // time between two notes of it
	scrubRest = 10 * time.Second // with nothing to do

	// A read of the disk costs as much as some dozens of its blocks: slots are read in runs, over
	// gaps that nothing needs, of which what is written at random is full.
	scrubRun = 64 // slots in a read
	scrubGap = 4  // slots of a gap that is read over
)

// scrubLoop is the scrub's goroutine.
func (s *Store) scrubLoop() {
	defer s.wg.Done()
	s.loadScrub()
	saved, noted := int64(0), time.Now()
	defer func() {
		if err := s.Err(); saved > 0 && (err == nil || errors.Is(err, ErrClosed)) {
			s.noteScrub() // it goes on here
		}
	}()
	for {
		if s.scrub.rate.Load() <= 0 {
			if !s.scrubWait(-1) {
				return
			}
			continue
		}
		rests := s.scrub.rests()
		o := s.nextRevisited(rests)
		inTurn := o == nil && !rests
		if inTurn {
			o = s.nextScrubbed()
		}
		if o == nil {
			if saved > 0 || !rests && s.scrub.rests() {
				s.saveScrub()
				saved = 0
			}
			if !s.scrubWait(scrubRest) {
				return
			}
			continue
		}
		start := time.Now()
		n := s.scrubObject(o)
		if inTurn && s.Err() != nil { // the look was cut short: the next start repeats it
			s.scrub.mu.Lock()
			s.scrub.key = o.key
			s.scrub.mu.Unlock()
			return
		}
		if saved += n; saved > scrubSave || time.Since(noted) > scrubNote {
			s.saveScrub()
			saved, noted = 0, time.Now()
		}
		for s.scrub.rate.Load() > 0 { // as fast as it is to be now, however often that changes
			due := time.Duration(float64(max(n, BlockSize)) / float64(max(1, s.scrub.rate.Load())) * float64(time.Second))
			left := due - time.Since(start)
			if left <= 0 {
				break
			}
			if !s.scrubWait(left) {
				return
			}
		}
	}
}

// scrubWait rests, for ever if d is negative and the scrub is off; false when
// the store stops.
func (s *Store) scrubWait(d time.Duration) bool {
	var timer <-chan time.Time
	if s.scrub.rate.Load() > 0 {
		t := time.NewTimer(max(d, 0))
		defer t.Stop()
		timer = t.C
	}
	select {
	case <-s.disk.ended:
		return false
	case <-s.scrub.wake:
	case <-timer:
	}
	return true
}

// nextScrubbed takes the next object in order of group and key; nil at the
// end of a round.
func (s *Store) nextScrubbed() *object {
	c := &s.scrub
	c.mu.Lock()
	id, key := c.group, c.key
	begins := c.started.IsZero()
	if begins {
		c.started = time.Now()
	}
	c.mu.Unlock()
	if begins {
		s.removeLostGroups()
		s.scrubStore()
	}
	// most often it is in the same group: no need to list them all
	if g := s.groupIfAny(id); g != nil && key != 0 {
		if o := g.objectFrom(key); o != nil {
			return c.visit(id, o)
		}
	}
	for _, gid := range s.groupsFrom(id) {
		from := Key(0)
		if gid == id {
			from = key
		}
		g := s.groupIfAny(gid)
		if g == nil || !g.holds() {
			continue
		}
		if from == 0 {
			s.removeOrphans(gid, false)
		}
		if o := g.objectFrom(from); o != nil {
			return c.visit(gid, o)
		}
	}
	c.mu.Lock()
	if id != 0 || key != 0 || c.period.Load() > 0 { // a new disk rests, too
		s.counters.scrubRounds.Add(1)
		c.last, c.ended = time.Since(c.started), time.Now()
	}
	c.group, c.key, c.started = 0, 0, time.Time{}
	c.mu.Unlock()
	return nil
}

// groupsFrom lists the groups from one on in order, also those that hold
// nothing: to ask each of thousands takes as many locks, which are in no cache.
func (s *Store) groupsFrom(id GroupID) []GroupID {
	var ids []GroupID
	s.groups.mu.RLock()
	for gid := range s.groups.all {
		if gid >= id {
			ids = append(ids, gid)
		}
	}
	s.groups.mu.RUnlock()
	slices.Sort(ids)
	return ids
}

// visit notes that an object is the next.
func (c *scrubber) visit(id GroupID, o *object) *object {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.group, c.key = id, o.key+1
	return o
}

// objectFrom is the object with the least key from key on.
func (g *Group) objectFrom(key Key) *object {
	g.mu.Lock()
	defer g.mu.Unlock()
	var best *object
	for k, o := range g.objects {
		if k >= key && o.exists() && (best == nil || k < best.key) {
			best = o
		}
	}
	return best
}

// The scrub's place is a small file; losing it costs a round.

func (s *Store) scrubName() string { return filepath.Join(s.cfg.Dir, "epoch", scrubMeta) }

// scrubPlace is what the file holds.
//
//	0 group u32 | 4 key u64 | 12 this round began, Unix seconds u64 | 20 the last one ended u64 | 28 and took, seconds u64
const scrubPlaceBytes = 36

func (s *Store) loadScrub() {
	b, err := readNamed(s.fs, s.scrubName())
	if err == nil && len(b) != scrubPlaceBytes {
		err = ErrFormat
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			s.log.Warn("restarting the scrub", "dir", s.cfg.Dir, "error", err, "next", "nothing to do")
		}
		return
	}
	c := &s.scrub
	c.mu.Lock()
	defer c.mu.Unlock()
	c.group, c.key = GroupID(binary.LittleEndian.Uint32(b)), Key(binary.LittleEndian.Uint64(b[4:]))
	c.started, c.ended = unixTime(b[12:]), unixTime(b[20:])
	c.last = time.Duration(min(binary.LittleEndian.Uint64(b[28:]), 1<<32)) * time.Second
}

// unixTime reads a time; 0, or one that cannot be, is none.
func unixTime(b []byte) time.Time {
	v := binary.LittleEndian.Uint64(b)
	if v == 0 || v > 1<<40 {
		return time.Time{}
	}
	return time.Unix(int64(v), 0)
}

func appendUnix(b []byte, t time.Time) []byte {
	if t.IsZero() {
		return binary.LittleEndian.AppendUint64(b, 0)
	}
	return binary.LittleEndian.AppendUint64(b, uint64(t.Unix()))
}

func (s *Store) saveScrub() {
	if err := s.noteScrub(); err != nil {
		s.writeError("save the scrub's position", err)
	}
}

func (s *Store) noteScrub() error {
	c := &s.scrub
	c.mu.Lock()
	b := binary.LittleEndian.AppendUint32(nil, uint32(c.group))
	b = binary.LittleEndian.AppendUint64(b, uint64(c.key))
	b = appendUnix(appendUnix(b, c.started), c.ended)
	b = binary.LittleEndian.AppendUint64(b, uint64(c.last/time.Second))
	c.mu.Unlock()
	s.values.lock.Lock()
	defer s.values.lock.Unlock()
	return writeNamed(s.fs, s.scrubName(), b)
}

// removeOrphans removes files in a group's folder that belong to no object:
// what a crash left between a checkpoint and the removal it decided on. gone
// says that a checkpoint took the whole group out of the catalog.
func (s *Store) removeOrphans(id GroupID, gone bool) {
	if _, swept := s.doubt.swept.Load(id); !gone && !swept && s.InDoubt() { // the catalog may lack their objects
		return
	}
	names, err := s.fs.ReadDir(s.groupDir(id))
	for _, n := range names {
		key, ok := keyOfFile(n)
		if !ok {
			continue
		}
		stripe := s.stripe(key)
		stripe.Lock()
		if s.isOrphan(id, key, gone) {
			if !gone {
				s.log.Info("remove a file that belongs to no object", "group", uint32(id), "file", n)
			}
			err = errors.Join(err, s.fs.Remove(filepath.Join(s.groupDir(id), n)))
		}
		stripe.Unlock()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot remove files that belong to no object", "dir", s.cfg.Dir, "group", uint32(id), "error", err,
			"next", "check this drive: `sheep node disk list`, `dmesg`")
	}
}

// isOrphan holds the key's stripe, so that no file can get the name meanwhile.
func (s *Store) isOrphan(id GroupID, key Key, gone bool) bool {
	s.groups.mu.RLock()
	g, dropping := s.groups.all[id], s.groups.isDropping(id)
	s.groups.mu.RUnlock()
	if g == nil {
		return gone || !dropping // a drop that no checkpoint took may be undone by a power cut
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.objects[key] == nil && !g.dropped
}

// removeLostGroups removes what a crash left of groups that are not there.
func (s *Store) removeLostGroups() {
	for _, id := range s.groupFolders() {
		if s.groupIfAny(id) == nil {
			s.removeOrphans(id, false)
		}
	}
}

// groupFolders lists the groups that have a folder. After an error it lists none.
func (s *Store) groupFolders() (ids []GroupID) {
	names, _ := s.fs.ReadDir(filepath.Join(s.cfg.Dir, "obj"))
	for _, n := range names {
		if v, err := strconv.ParseUint(n, 16, 32); err == nil && len(n) == 8 {
			ids = append(ids, GroupID(v))
		}
	}
	return ids
}

// alignedBuffer is what O_DIRECT asks for.
func alignedBuffer(n int) []byte {
	b := make([]byte, n+BlockSize)
	skip := -uintptr(unsafe.Pointer(&b[0])) & (BlockSize - 1)
	return b[skip:][:n:n]
}
