package objstore

import (
	"slices"
	"sync"
)

// groupList has the groups of a store.
type groupList struct {
	mu       sync.RWMutex // guards what follows; taken after a group's
	all      map[GroupID]*Group
	dropping []droppedGroup
	dropped  chan struct{} // closed and made anew when a drop is done, or a checkpoint has failed
}

// Group returns a group, which is made if it is not there. While an earlier
// life of the group is being removed, it waits.
func (s *Store) Group(id GroupID) *Group { return s.group(id, true) }

// GroupIfRoom is Group for who cannot wait until somebody makes room on the
// disk: nil where the removal takes that.
func (s *Store) GroupIfRoom(id GroupID) *Group { return s.group(id, false) }

// Dropping reports whether GroupIfRoom would wait for the removal of the group's earlier life.
func (s *Store) Dropping(id GroupID) bool {
	s.groups.mu.RLock()
	defer s.groups.mu.RUnlock()
	return s.groups.isDropping(id) && s.Err() == nil && !s.disk.stuck.Load()
}

func (s *Store) group(id GroupID, patient bool) *Group {
	if g := s.groupIfAny(id); g != nil {
		return g
	}
	for {
		s.groups.mu.Lock()
		if !s.groups.isDropping(id) || s.Err() != nil {
			g := s.groupLocked(id)
			s.groups.mu.Unlock()
			return g
		}
		done := s.groups.dropped
		s.groups.mu.Unlock()
		if !patient && s.disk.stuck.Load() {
			return nil
		}
		s.checkpoints.wantNow()
		select {
		case <-done:
		case <-s.disk.ended:
		}
	}
}

// groupIfAny returns a group that is there.
func (s *Store) groupIfAny(id GroupID) *Group {
	s.groups.mu.RLock()
	defer s.groups.mu.RUnlock()
	return s.groups.all[id]
}

// groupLocked holds groupsMu, or has the store for itself.
func (s *Store) groupLocked(id GroupID) *Group {
	g := s.groups.all[id]
	if g == nil {
		g = newGroup(s, id)
		s.groups.all[id] = g
	}
	return g
}

// isDropping holds mu.
func (l *groupList) isDropping(id GroupID) bool {
	return slices.ContainsFunc(l.dropping, func(d droppedGroup) bool { return d.g.id == id })
}

// withDropping are all groups, and those that go.
func (l *groupList) withDropping() []*Group {
	l.mu.RLock()
	defer l.mu.RUnlock()
	list := make([]*Group, 0, len(l.all)+len(l.dropping))
	for _, g := range l.all {
		list = append(list, g)
	}
	for _, d := range l.dropping {
		list = append(list, d.g)
	}
	return list
}

// Groups lists the groups that hold something: an entry, an object or a flag.
func (s *Store) Groups() []GroupID {
	s.groups.mu.RLock()
	list := make([]*Group, 0, len(s.groups.all))
	for _, g := range s.groups.all {
		list = append(list, g)
	}
	s.groups.mu.RUnlock()
	var ids []GroupID
	for _, g := range list {
		if g.holds() {
			ids = append(ids, g.id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Holds says whether Groups would list a group.
func (s *Store) Holds(id GroupID) bool {
	g := s.groupIfAny(id)
	return g != nil && g.holds()
}

func (g *Group) holds() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.last.IsZero() || g.syncing || len(g.objects) > 0
}

// droppedGroup is a group that goes: by the record at, and then by the first
// checkpoint that takes that record.
type droppedGroup struct {
	g  *Group
	at pos
}

// DropGroup removes everything of a group. It is gone for every reader when
// DropGroup returns, for good at the next Sync, and its space comes back in
// the background.
func (s *Store) DropGroup(id GroupID) error {
	if err := s.Err(); err != nil {
		return err
	}
	g := s.groupIfAny(id)
	if g == nil {
		return nil
	}
	if _, err := g.control(recDropGroup, nil, func(pl place) {
		g.dropped, g.droppedAt = true, pl.pos
		s.groups.mu.Lock()
		delete(s.groups.all, id)
		s.groups.dropping = append(s.groups.dropping, droppedGroup{g, pl.pos})
		s.groups.mu.Unlock()
	}); err != nil {
		return err
	}
	if err := s.journal.commit(); err != nil {
		return err
	}
	s.checkpoints.wantNow()
	return nil
}

// finishDropped removes the files of groups that the catalog has no more.
func (s *Store) finishDropped(list []droppedGroup) {
	if len(list) > 0 {
		s.syncNow() // lets go of their files; an error has ended the disk
	}
	for _, d := range list {
		d.g.forget()
		s.removeOrphans(d.g.id, true)
	}
	if len(list) == 0 {
		return
	}
	s.groups.mu.Lock()
	s.groups.dropping = slices.DeleteFunc(s.groups.dropping, func(d droppedGroup) bool { return slices.Contains(list, d) })
	s.groups.mu.Unlock()
	s.groups.wake()
	s.spaceChanged()
}

// wake wakes those who wait for groups to be removed.
func (l *groupList) wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.dropped)
	l.dropped = make(chan struct{})
}

// forget drops everything that memory holds of a dropped group.
func (g *Group) forget() {
	s := g.s
	g.mu.Lock()
	g.forgetAnnexes()
	var open []*objFile
	for k, o := range g.objects {
		if o.t != nil {
			if o.t.dirty || o.t.cut || o.t.snap != nil {
				s.checkpoints.objects.Add(-1)
			}
			s.space.unplaced.Add(-int64(o.t.unplaced))
			s.cacheRemove(o)
		}
		if o.file != nil && o.file.refs.Load() == 0 {
			open, o.file = append(open, o.file), nil
		}
		delete(g.objects, k)
	}
	g.mu.Unlock()
	for _, f := range open {
		s.dropOpen(f)
		f.f.Close()
	}
}
