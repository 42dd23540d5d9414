package objstore

import (
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// syncer makes what was committed durable, in rounds: all who wait share one.
//
// Rounds are made one at a time by the goroutine that holds the syncer's role.
// It gives the role up, or passes it on where more is wanted, before it answers:
// those whom it answers take locks whose holders may wait for the next round.
type syncer struct {
	mu      sync.Mutex
	waiting []func(error)
	running []func(error) // whom the round under way answers
	empty   []func(error) // the slice that waiting uses next
	wanted  bool          // a round is, though nobody may wait for it
	held    bool          // somebody has the role: who comes now is in his next round
	idle    int           // goroutines that wait for the role; at most one stays
	began   time.Time     // the round under way; zero: there is none
	ended   time.Time     // the last round

	files        map[*objFile]int64  // written since the last round took them, and how much; each is held
	syncingFiles map[*objFile]int64  // those that the round under way syncs
	dirs         map[string]struct{} // with names that are not durable yet
	syncingDirs  map[string]struct{} // those that the round under way syncs

	behind writeBehind

	dirty        int64      // bytes written since the last round took them
	syncingBytes int64      // bytes the round under way covers
	large        int64      // the part of dirty that went to objects' files
	syncingLarge int64      // and that of syncingBytes
	lastLarge    time.Time  // when an object's file was last written
	changed      *sync.Cond // dirty shrank, or the disk failed

	seeks           int64  // writes among dirty that did not continue the previous one
	syncingRequests int64  // what the round under way covers, in the unit of speed
	speed           *speed // of rounds

	groupSyncs map[*groupSync]struct{} // under way (groupsync.go)
	withFiles  int                     // of these

	turns        turns
	journalTurns journalTurns

	journal      ioMutex       // one sync of the journal at a time
	journalSyncs atomic.Uint64 // that have begun
	floor        syncFloor     // of their times

	round ioMutex // one round at a time
	role  chan struct{}
}

func newSyncer() *syncer {
	y := &syncer{
		files: map[*objFile]int64{}, dirs: map[string]struct{}{}, round: newIOMutex(),
		role: make(chan struct{}, 1), behind: writeBehind{wake: make(chan struct{}, 1)},
		speed: newSpeed(), groupSyncs: map[*groupSync]struct{}{}, journal: newIOMutex(),
	}
	y.changed = sync.NewCond(&y.mu)
	return y
}

// Sync has done called, from another goroutine, once everything staged
// before the call is durable, or with the error that ended the disk. All who
// wait share a round, which writes the journal, too. The goroutine that calls
// done has nothing else to do, and holds no lock.
func (s *Store) Sync(done func(error)) {
	y := s.sync
	y.mu.Lock()
	if err := s.Err(); err != nil {
		y.mu.Unlock()
		go done(err)
		return
	}
	y.waiting = append(y.waiting, done)
	if !y.held {
		s.startRounds()
	}
	y.mu.Unlock()
}

// SyncWait is Sync for callers that wait for it, for no longer than the disk
// lives.
func (s *Store) SyncWait() error {
	ch := make(chan error, 1)
	s.Sync(func(err error) { ch <- err })
	return <-ch
}

func poke(kick chan struct{}) {
	select {
	case kick <- struct{}{}:
	default:
	}
}

// takeRole and giveRole are before and after a round, which Close waits for,
// though not for its answers. mu is held.
func (s *Store) takeRole() {
	s.sync.held = true
	s.wg.Add(1)
}

func (s *Store) giveRole() {
	s.sync.held = false
	s.wg.Done()
}

// startRounds gives the role, which is free, to a goroutine that has nothing
// else to do. mu is held.
func (s *Store) startRounds() {
	y := s.sync
	if s.Err() != nil {
		return // nobody waits any more
	}
	s.takeRole()
	if y.idle == 0 {
		go s.rounds()
		return
	}
	y.idle--
	y.role <- struct{}{}
}

// rounds is a goroutine that was given the role. One of them stays, for the
// next time.
func (s *Store) rounds() {
	y := s.sync
	for {
		y.gather()
		s.makeRound()
		y.mu.Lock()
		if y.idle > 0 {
			y.mu.Unlock()
			return
		}
		y.idle++
		y.mu.Unlock()
		select {
		case <-y.role:
		case <-s.disk.ended:
			y.mu.Lock()
			select {
			case <-y.role: // the role came, too
				y.mu.Unlock()
			default:
				y.idle--
				y.mu.Unlock()
				return
			}
		}
	}
}

// makeRound makes a round as the holder of the role, which is another's or
// nobody's afterwards, and answers it.
func (s *Store) makeRound() {
	y := s.sync
	y.mu.Lock()
	y.running, y.waiting, y.empty = y.waiting, y.empty, nil
	y.wanted = false
	y.began = time.Now()
	y.mu.Unlock()
	err := s.syncNow()
	y.mu.Lock()
	y.began, y.ended = time.Time{}, time.Now()
	list := y.running // nil: the disk ended, and they have been told
	y.running = nil
	s.giveRole()
	if len(y.waiting) > 0 || y.wanted {
		s.startRounds()
	}
	y.mu.Unlock()
	for i, done := range list { // none waits for another's; who is alone wakes no thread
		if i < len(list)-1 {
			go done(err)
		} else {
			done(err)
		}
	}
	clear(list)
	y.mu.Lock()
	y.empty = list[:0]
	y.mu.Unlock()
}

// gather lets those run who were answered by the last round, or are about to ask, before the next
// one begins, as long as that brings more of them: else the first to come back would have a round
// of its own, and all others wait for it. There is no timer in it: where nobody else is about to
// run it takes no time.
func (y *syncer) gather() {
	for range gatherMax {
		had := y.waiters()
		runtime.Gosched()
		if y.waiters() == had {
			return
		}
	}
}

// gatherMax bounds how often others are let run, should there be no end of them.
const gatherMax = 64

func (y *syncer) waiters() int {
	y.mu.Lock()
	defer y.mu.Unlock()
	return len(y.waiting)
}

// answer ends everybody's wait.
func (s *Store) answer(err error) {
	y := s.sync
	y.mu.Lock()
	list := append(y.running, y.waiting...)
	y.running, y.waiting = nil, nil
	for x := range y.groupSyncs {
		list = append(list, x.done)
	}
	clear(y.groupSyncs)
	y.changed.Broadcast()
	y.mu.Unlock()
	for _, done := range list {
		go done(err)
	}
}

// syncNow makes everything staged before the call durable: the journal and
// the files that large writes went to, side by side.
func (s *Store) syncNow() error {
	y := s.sync
	y.round.Lock()
	defer y.round.Unlock()
	if err := s.Err(); err != nil {
		return err
	}
	target := s.journal.seal()
	if err := s.journal.commit(); err != nil {
		return err
	}
	y.mu.Lock()
	// never the live maps: what comes from now on is the next round's
	var fileSet map[*objFile]struct{}
	var dirSet map[string]struct{}
	if len(y.files) > 0 {
		y.syncingFiles, y.files = y.files, map[*objFile]int64{}
		fileSet = make(map[*objFile]struct{}, len(y.syncingFiles))
		for f := range y.syncingFiles {
			fileSet[f] = struct{}{}
		}
	}
	if len(y.dirs) > 0 {
		dirSet, y.dirs = y.dirs, map[string]struct{}{}
	}
	requests := y.requests()
	y.syncingBytes, y.dirty, y.syncingDirs = y.dirty, 0, dirSet
	y.syncingRequests, y.seeks = requests, 0
	y.syncingLarge, y.large = y.large, 0
	y.mu.Unlock()

	began := time.Now()
	err := s.syncWithJournal(fileSet, dirSet)
	y.speed.measured(requests, time.Since(began))
	y.mu.Lock()
	for f := range fileSet {
		f.release()
	}
	y.syncingBytes, y.syncingLarge, y.syncingRequests = 0, 0, 0
	y.syncingFiles, y.syncingDirs = nil, nil
	y.changed.Broadcast()
	y.mu.Unlock()
	if err != nil {
		return err
	}
	s.journal.settled(target)
	s.counters.syncs.Add(1)
	return s.noteReach(0)
}

// syncfsFrom is from how many files on one syncfs is cheaper than syncing
// each (rule 6); syncParallel bounds the goroutines otherwise.
const (
	syncfsFrom   = 24
	syncParallel = 8
)

func (s *Store) syncSet(segs []*segment, files map[*objFile]struct{}, dirs map[string]struct{}) error {
	n := len(segs) + len(files) + len(dirs)
	if n == 0 {
		return nil
	}
	start := time.Now()
	defer func() { s.counters.syncTime(time.Since(start)) }()
	if n >= syncfsFrom && len(files) > 0 {
		return s.syncTogether(segs, files)
	}
	work := make([]func() error, 0, n)
	for _, g := range segs {
		work = append(work, g.f.Datasync)
	}
	for f := range files {
		work = append(work, func() error { return f.sync(false) })
	}
	for d := range dirs {
		work = append(work, func() error { return s.fs.SyncDir(d) })
	}
	return parallel(work, syncParallel)
}

// syncTogether syncs the whole file system for the sake of some files, of which there is at least
// one.
func (s *Store) syncTogether(segs []*segment, files map[*objFile]struct{}) error {
	var last *objFile
	for last = range files {
		if err := last.f.await(); err != nil {
			return err
		}
	}
	if err := s.fs.SyncFS(s.cfg.Dir); err != nil {
		return err
	}
	for f := range files {
		if err := f.sync(true); err != nil {
			return err
		}
	}
	for _, g := range segs {
		if err := g.f.WriteBackError(); err != nil {
			return err
		}
	}
	return last.sync(false) // flushes the drive's cache, which SyncFS does not promise (rule 4)
}

// syncInherited makes durable what an earlier process wrote or named and did not sync, because a
// replay cannot tell that from what is durable.
func (s *Store) syncInherited() error {
	f, err := s.fs.Open(filepath.Join(s.cfg.Dir, "identity"))
	if err != nil {
		return err
	}
	defer f.Close()
	if err := s.fs.SyncFS(s.cfg.Dir); err != nil {
		return err
	}
	return f.Datasync() // flushes the drive's cache
}

// parallel runs all work, at most width at once, and returns the first error.
func parallel(work []func() error, width int) error {
	if len(work) == 1 {
		return work[0]()
	}
	jobs := make(chan func() error, len(work))
	for _, w := range work {
		jobs <- w
	}
	close(jobs)
	width = min(width, len(work))
	errs := make(chan error, width)
	for range width {
		go func() {
			var first error
			for w := range jobs {
				if err := w(); err != nil && first == nil {
					first = err
				}
			}
			errs <- first
		}()
	}
	var first error
	for range width {
		if err := <-errs; err != nil && first == nil {
			first = err
		}
	}
	return first
}

// written has the next sync cover a file. Of the n bytes, so many went to the page cache.
func (s *Store) written(f *objFile, n, cached int64) {
	y := s.sync
	y.mu.Lock()
	if _, ok := y.files[f]; !ok {
		f.refs.Add(1)
	}
	y.files[f] += n
	y.large += n
	y.lastLarge = time.Now()
	if f.notStarted += cached; f.notStarted >= writeBehindBytes {
		f.notStarted = 0
		f.refs.Add(1)
		y.behind.files = append(y.behind.files, f)
		y.behind.due.Store(true)
	}
	s.countDirty(n)
	y.mu.Unlock()
}

// namesChanged has the next sync cover a directory.
func (s *Store) namesChanged(dir string) {
	s.sync.mu.Lock()
	s.sync.dirs[filepath.Clean(dir)] = struct{}{}
	s.sync.mu.Unlock()
}

// countSeeks notes which of the runs that were written to a file do not continue its last write.
func (y *syncer) countSeeks(f *objFile, runs []slotRun) {
	y.mu.Lock()
	defer y.mu.Unlock()
	for _, r := range runs {
		if r.slot != f.nextSlot {
			y.seeks++
		}
		f.nextSlot = r.slot + r.n
	}
}

// requests is what the next round has to sync, in the unit of speed. mu is held.
func (y *syncer) requests() int64 { return y.seeks + y.dirty/requestBytes }

// addDirty counts bytes that a flush would have to wait for. They are synced without a flush once
// they reach half of DirtyBytesMax, or half of what the drive can sync in a batch.
func (s *Store) addDirty(n int64) {
	s.sync.mu.Lock()
	s.countDirty(n)
	s.sync.mu.Unlock()
}

// journalSyncBytes is how much is written to the journal before it is synced without a flush.
// Larger syncs make even a fast drive Busy, which costs a write a quarter of its speed (bench
// --ring sustained-32).
const journalSyncBytes = 4 << 20

// countDirty is addDirty with mu held.
func (s *Store) countDirty(n int64) {
	y := s.sync
	y.dirty += n
	if y.dirty > s.cfg.DirtyBytesMax/2 || y.dirty-y.large > journalSyncBytes ||
		y.requests() > y.turns.batch(max(batchMin, y.speed.batch.Load()/2)) {
		s.wantRound()
	}
}

// wantRound has a round made that nobody may wait for. mu is held.
func (s *Store) wantRound() {
	s.sync.wanted = true
	if !s.sync.held {
		s.startRounds()
	}
}

// unsynced is how many bytes hold a write back: for a small one, only the journal's (rule 28). mu
// is held.
func (y *syncer) unsynced(large bool) int64 {
	if large {
		return y.dirty + y.syncingBytes
	}
	return y.dirty + y.syncingBytes - y.large - y.syncingLarge
}

// waitDirty holds writers at the bound. For large writes it lies above DirtyBytesMax, where the
// pressure begins, so those who obey that do not wait here with their locks held.
func (s *Store) waitDirty(large bool) error {
	bound := s.cfg.DirtyBytesMax
	if large {
		bound *= 2
	}
	y := s.sync
	y.mu.Lock()
	defer y.mu.Unlock()
	for y.unsynced(large) > bound {
		if err := s.Err(); err != nil {
			return err
		}
		s.wantRound()
		y.changed.Wait()
	}
	return nil
}
