package objstore

import "github.com/sheepdog-go/sheepdog/internal/invariant"

// recount counts anew what vids have in the group, if a damaged object was
// copied again: what its lost tables had counted is not known, and would be
// counted for ever (rule 18). While another object is damaged it waits, so
// that a vid never seems collected because a table is lost. The error is the
// disk's.
func (g *Group) recount() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.miscounted || g.suspects > 0 {
		return nil
	}
	pinned := map[*object]bool{}
	defer func() {
		for o := range pinned {
			o.t.pins--
		}
	}()
	for o := g.unpinned(pinned); o != nil; o = g.unpinned(pinned) {
		if o.has(needAll) {
			o.t.pins++
			pinned[o] = true
			continue
		}
		if err := g.s.load(o, needAll); err != nil {
			return err
		}
	}
	if g.suspects > 0 || g.dropped { // one of them was found to be damaged
		return nil
	}
	for _, u := range g.usage {
		*u = Usage{Gen: u.Gen}
	}
	for o := range pinned {
		for _, v := range o.t.list {
			v.u = g.usageOf(v.vid, v.gen)
			v.u.Objects++
			for _, c := range v.cells {
				v.u.add(c, 1)
			}
		}
	}
	g.miscounted, g.changed = false, true
	return nil
}

// unpinned is an object that is not in the set. Holds mu.
func (g *Group) unpinned(pinned map[*object]bool) *object {
	invariant.Held(&g.mu)
	if len(pinned) == len(g.objects) {
		return nil
	}
	for _, o := range g.objects {
		if !pinned[o] {
			return o
		}
	}
	return nil
}

// add counts n blocks like c.
func (u *Usage) add(c cell, n int64) {
	if p := c.pointer(); p != 0 {
		u.Encoded += n
		u.Packed += n * int64(p.Size())
	}
	switch c.state() {
	case Zero:
		u.Zero += n
	case Bad:
		u.Bad += n
	case Present:
		u.Present += n
	}
}

// DataBytes is the size of all blocks and shards that the store holds, without its tables and its
// journal.
func (s *Store) DataBytes() int64 {
	var blocks int64
	for _, id := range s.Groups() {
		if g := s.groupIfAny(id); g != nil {
			g.mu.Lock()
			for _, u := range g.usage {
				blocks += u.Present - u.Encoded
			}
			g.mu.Unlock()
		}
	}
	return blocks*BlockSize + s.shards.Bytes()
}
