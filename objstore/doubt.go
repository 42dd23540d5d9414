package objstore

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"
)

// doubt says that a store may lack something that it had made durable (rule 35). Only Open begins
// it, and only the store's user ends it.
type doubt struct {
	// records says that the catalog or the journal was incomplete. Open has begun a new journal
	// since, so the catalog remembers it.
	records atomic.Bool
	// files says that many objects lack their files. Each Open finds that out again, so it ends
	// when they are back.
	files   atomic.Bool
	counted atomic.Pointer[time.Time] // when missing files were last counted
}

const (
	// missingMany files are a fault of the drive, and not of their objects.
	missingMany = 32
	countPause  = 10 * time.Second
	// countAll is a value whose presence has Open list every folder: its sample may miss the files
	// for which the drive has failed.
	countAll = "count-files-v1"
)

var errManyMissing = errors.New("the files of many objects are missing")

// InDoubt reports whether the store may lack something that it had made durable. That includes
// whole groups, so a group of which it has nothing need not be empty.
func (s *Store) InDoubt() bool { return s.doubt.records.Load() || s.doubt.files.Load() }

// InDoubt reports whether the store's doubt concerns this group. A resync ends that.
func (g *Group) InDoubt() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.s.doubt.records.Load() && (g.syncing || g.last.IsZero()) || g.s.doubt.files.Load() && g.lacksFiles
}

// EndDoubt is called when nothing relies on the groups in doubt any more. They stay mixtures, or
// keep their damaged objects. After a crash the doubt may be back.
func (s *Store) EndDoubt() {
	s.doubt.files.Store(false)
	if s.doubt.records.Swap(false) {
		s.checkpoints.wantNow()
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

// doubtIfFilesMiss follows the replay. If many files are missing, their groups are in doubt.
func (s *Store) doubtIfFilesMiss() error {
	_, err := s.Meta(countAll)
	all := !errors.Is(err, fs.ErrNotExist)
	missing, err := s.missingFiles(all, "")
	if err != nil {
		return err
	}
	if len(missing) < missingMany {
		if all {
			return s.SetMeta(countAll, nil)
		}
		return nil
	}
	if missing, err = s.missingFiles(true, ""); err != nil {
		return err
	}
	for _, o := range missing {
		o.g.lacksFiles = true
		o.g.markDamaged(o)
		if o.t != nil && o.t.dirty { // the next checkpoint gives it a file, which hides the loss
			o.g.syncing = true
			s.doubt.records.Store(true)
		}
	}
	s.doubt.files.Store(true)
	s.log.Error(errManyMissing.Error()+"; their placement groups are in doubt", "dir", s.cfg.Dir, "files", len(missing),
		"next", "see `sheep status`; if they are in lost+found, put them back and restart the node")
	return nil
}

// missesMany is asked when an object's file is not found in a folder.
func (s *Store) missesMany(folder string) bool {
	if last := s.doubt.counted.Load(); last != nil && time.Since(*last) < countPause {
		return false
	}
	if missing, _ := s.missingFiles(false, folder); len(missing) >= missingMany {
		s.SetMeta(countAll, []byte{1}) // the drive fails even without it
		return true
	}
	s.doubt.counted.Store(new(time.Now()))
	return false
}

// missingFiles lists the objects that lack their files, and are not known to be damaged. Unless all
// is set, it takes a sample, which begins with the folder first: once it has seen enough files, it
// only looks for missing folders.
func (s *Store) missingFiles(all bool, first string) (missing []*object, _ error) {
	if !s.reach.wanted.Load() {
		return nil, nil
	}
	folders, err := s.fs.ReadDir(filepath.Join(s.cfg.Dir, "obj"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	seen, ids := 0, s.groupsFrom(0)
	from := max(0, slices.IndexFunc(ids, func(id GroupID) bool { return s.groupDir(id) == first }))
	for _, id := range slices.Concat(ids[from:], ids[:from]) {
		g, dir := s.groupIfAny(id), s.groupDir(id)
		_, hasFolder := slices.BinarySearch(folders, filepath.Base(dir))
		if g == nil || hasFolder && !all && max(seen, len(missing)) >= missingMany || len(g.withoutFiles(nil)) == 0 {
			continue
		}
		names, err := s.fs.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		missing, seen = append(missing, g.withoutFiles(names)...), seen+len(names)
	}
	return missing, nil
}

// withoutFiles lists the sound objects whose files are not among some sorted names.
func (g *Group) withoutFiles(names []string) (list []*object) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, o := range g.objects {
		known := o.damaged && (o.damagedInCatalog || g.s.opened.Load()) // not just by the replay
		if _, found := slices.BinarySearch(names, baseName(o.key, o.birth)); !found && o.checkpoint != 0 && o.exists() && !known {
			list = append(list, o)
		}
	}
	return list
}
