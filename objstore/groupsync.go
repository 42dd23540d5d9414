package objstore

import (
	"path/filepath"
	"slices"
	"time"
)

// A sync round covers the large writes of all groups. Beside a bulk writer, a small flush would
// wait for up to DirtyBytesMax of another VDI's data. So it gets a sync of its own, which covers
// the journal and the files of its groups only (rule 28). That is enough, because replay judges
// each group by itself (rule 9).
//
// Such a sync does not move the journal's durable mark: replay trusts the large writes before the
// mark without reading them.

const (
	// bulkBytes of unsynced large writes are worth not waiting for.
	bulkBytes = 1 << 20
	// groupSyncsMax bounds the group syncs that include files. A bulk writer's own flush, which
	// may consist of many small ones, then shares a round.
	groupSyncsMax = 4
	// markLagMax is how long group syncs go on before they ask for a round, which moves the mark.
	markLagMax = time.Second
)

// groupSync makes some groups durable, beside the rounds.
type groupSync struct {
	files map[*objFile]struct{} // each is held
	dirs  map[string]struct{}
	done  func(error)
}

// SyncGroups is Sync for the entries of some groups. It does not wait for the large writes of other
// groups, if these are many.
func (s *Store) SyncGroups(ids []GroupID, done func(error)) {
	done = s.timeFlush(done)
	if !s.startGroupSync(ids, done) {
		s.Sync(done)
	}
}

// startGroupSync returns false where a round is as good.
func (s *Store) startGroupSync(ids []GroupID, done func(error)) bool {
	y := s.sync
	y.mu.Lock()
	defer y.mu.Unlock()
	bulk := y.large + y.syncingLarge
	if bulk < bulkBytes || s.Err() != nil {
		return false
	}
	files, own := y.filesOf(ids)
	if own > bulkBytes || bulk-own < bulkBytes || len(files) > syncParallel || len(files) > 0 && y.withFiles == groupSyncsMax {
		return false
	}
	x := &groupSync{files: files, dirs: s.dirsOf(ids), done: done}
	for f := range files {
		f.refs.Add(1)
		if _, ok := y.files[f]; ok {
			y.files[f] = 0
		}
	}
	if len(files) > 0 {
		y.withFiles++
	}
	y.groupSyncs[x] = struct{}{}
	if y.began.IsZero() && time.Since(y.ended) > markLagMax {
		s.wantRound()
	}
	s.wg.Add(1)
	go s.runGroupSync(x)
	return true
}

// filesOf returns the groups' files that no finished round has covered, and about how many bytes
// of them are unsynced. mu is held.
func (y *syncer) filesOf(ids []GroupID) (files map[*objFile]struct{}, bytes int64) {
	for _, set := range [2]map[*objFile]int64{y.files, y.syncingFiles} {
		for f, n := range set {
			if !slices.Contains(ids, f.o.g.id) {
				continue
			}
			if files == nil {
				files = map[*objFile]struct{}{}
			}
			files[f] = struct{}{}
			bytes += n
		}
	}
	return files, bytes
}

// dirsOf returns the groups' directories in which names are not durable yet. That includes the
// names of copied objects, whose data is synced already. The syncer's mu is held.
func (s *Store) dirsOf(ids []GroupID) map[string]struct{} {
	dirs := map[string]struct{}{}
	for _, id := range ids {
		own := s.groupDir(id)
		for _, dir := range []string{own, filepath.Dir(own)} {
			_, waiting := s.sync.dirs[dir]
			if _, syncing := s.sync.syncingDirs[dir]; waiting || syncing {
				dirs[dir] = struct{}{}
			}
		}
	}
	return dirs
}

func (s *Store) runGroupSync(x *groupSync) {
	s.journal.seal()
	err := s.journal.commit()
	if err == nil {
		err = s.syncWithJournal(x.files, x.dirs)
	}
	if err == nil {
		err = s.noteReach(0)
	}
	for f := range x.files {
		f.release()
	}
	y := s.sync
	y.mu.Lock()
	_, waits := y.groupSyncs[x] // else the disk ended, and it has been told
	delete(y.groupSyncs, x)
	if len(x.files) > 0 {
		y.withFiles--
	}
	y.mu.Unlock()
	s.counters.syncs.Add(1)
	s.wg.Done() // Close does not wait for answers
	if waits {
		x.done(err)
	}
}

// syncWithJournal syncs what was committed to the journal and some files, side by side. An error
// has ended the disk.
func (s *Store) syncWithJournal(files map[*objFile]struct{}, dirs map[string]struct{}) error {
	if len(files)+len(dirs) == 0 {
		return s.syncJournal()
	}
	return parallel([]func() error{s.syncJournal, func() error { return s.syncFailed(s.syncSet(nil, files, dirs)) }}, 2)
}

// syncJournal syncs what was committed before the call. Callers take turns, because the kernel
// reports an error to only one of them (rule 8). Those who wait share the next sync.
func (s *Store) syncJournal() error {
	y := s.sync
	begun := y.journalSyncs.Load()
	y.journal.Lock()
	defer y.journal.Unlock()
	if err := s.Err(); err != nil || y.journalSyncs.Load() != begun {
		return err
	}
	y.journalSyncs.Add(1)
	upTo := s.journal.written.Load()
	segs, written, began := s.journal.takeUnsynced(), s.counters.journalBytes.Load(), time.Now()
	err := s.syncFailed(s.syncSet(segs, nil, nil))
	if len(segs) > 0 {
		y.floor.measured(time.Since(began), written)
	}
	if err == nil {
		s.journal.synced.Store(upTo)
	}
	return err
}

// syncFailed ends the disk if a sync has failed. That has to happen before its files are let go: a
// descriptor that is opened later is told nothing.
func (s *Store) syncFailed(err error) error {
	if err != nil {
		return s.disk.fail("sync", err)
	}
	return nil
}
