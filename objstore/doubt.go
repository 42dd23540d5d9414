package objstore

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// doubt says that a store may lack something that it had made durable (rule 35). Only Open begins
// it, and only the store's user ends it.
type doubt struct {
	// records says that the catalog or the journal was incomplete. Open has begun a new journal
	// since, so the catalog remembers it.
	records atomic.Bool
	swept   sync.Map // the groups of which RemoveOrphans has taken care
}

// InDoubt reports whether the store may lack something that it had made durable. That includes
// whole groups, so a group of which it has nothing need not be empty.
func (s *Store) InDoubt() bool { return s.doubt.records.Load() }

// InDoubt reports whether the store's doubt concerns this group. A resync ends that.
func (g *Group) InDoubt() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.s.doubt.records.Load() && (g.syncing || g.last.IsZero())
}

// EndDoubt is called when nothing relies on the groups in doubt any more. They stay mixtures.
// After a crash the doubt may be back.
func (s *Store) EndDoubt() {
	if s.doubt.records.Swap(false) {
		s.checkpoints.wantNow()
	}
}

// RemoveOrphans makes room in a store that is in doubt, which otherwise keeps the files that belong
// to no object. It removes those of the groups for which replaced is true.
func (s *Store) RemoveOrphans(replaced func(GroupID) bool) {
	for _, id := range s.groupFolders() {
		if _, done := s.doubt.swept.Load(id); !done && replaced(id) {
			s.doubt.swept.Store(id, true)
			s.removeOrphans(id, false)
		}
	}
}

// checkReach compares the catalog with the reach, before the journal is replayed.
func (r *replay) checkReach() {
	s := r.s
	switch found, done := s.reach.found.checkpoint, s.checkpoints.done; {
	case found > done:
		r.behind, r.lost = true, r.cut == 0
		r.incomplete = fmt.Sprintf("the catalog ends with checkpoint %d, but had reached %d", done, found)
	case s.checkpoints.catalog.tagged && !s.reach.exists.Load():
		r.incomplete = "the file `reach` is missing or damaged"
	}
}

// replaceLostDirs lets a store open without its folders, if it will notice what they held.
func (s *Store) replaceLostDirs() error {
	if !s.reach.wanted.Load() {
		return nil
	}
	names, err := s.fs.ReadDir(s.cfg.Dir)
	if err != nil || !slices.ContainsFunc(storeDirs, func(dir string) bool { return !slices.Contains(names, dir) }) {
		return err
	}
	return errors.Join(s.makeDirs(), s.fs.SyncDir(s.cfg.Dir))
}
