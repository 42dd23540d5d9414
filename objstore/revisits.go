package objstore

import (
	"fmt"
	"time"
)

// revisits are the objects in which something was found to be bad. The scrub looks at them before
// their turn: at once, then ever more seldom until nothing is bad in them. So a repair that failed,
// or had to wait, is asked for again, and one that was made is seen to have reached the disk.
//
// The scrubber's mutex guards them.
type revisits struct {
	list map[visit]*patient
	last bool // the last object looked at was one of them: another one has its turn
}

// visit names an object.
type visit struct {
	group GroupID
	key   Key
}

type patient struct {
	due   time.Time
	rest  time.Duration
	known map[flaw]bool // what is bad in it, and counted
}

// flaw is one bad thing in an object: a block of a version, as it was written then, or a part of
// its file.
type flaw struct {
	vid   Vid
	block int // or one of those below
	c     cell
}

const (
	flawFile   = -1 // the file or its tables are lost
	flawTable  = -2 // a table is rotten on the disk, and whole in memory
	flawHeader = -3 // so is the file's header

	revisitsMax    = 8192 // an object that finds no room waits for its turn
	revisitRest    = time.Minute
	revisitRestMax = 12 * time.Hour
)

// revisit has the scrub look at an object soon: something in it was found to be bad.
func (s *Store) revisit(o *object) {
	c := &s.scrub
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.revisits.patient(visit{o.g.id, o.key}); p != nil {
		p.due, p.rest = time.Time{}, 0
	}
	poke(c.wake)
}

// noteRepaired counts an object as repaired whose file or tables the scrub had found to be lost.
// Holds mu of its group.
func (s *Store) noteRepaired(o *object) {
	c := &s.scrub
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.revisits.list[visit{o.g.id, o.key}]; p != nil && p.known[flaw{block: flawFile}] {
		delete(p.known, flaw{block: flawFile})
		s.counters.scrubMended.Add(1)
	}
}

// patient is what is known of an object; nil where there is no room for it.
func (r *revisits) patient(v visit) *patient {
	p := r.list[v]
	if p == nil && len(r.list) < revisitsMax {
		if r.list == nil {
			r.list = map[visit]*patient{}
		}
		p = &patient{}
		r.list[v] = p
	}
	return p
}

// due takes one that is to be looked at now. Unless the scrub rests, it does so only every other
// time, so that the round goes on.
func (c *scrubber) due(rests bool) (v visit, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &c.revisits
	if r.last && !rests {
		r.last = false
		return v, false
	}
	now := time.Now()
	for v, p := range r.list {
		if !now.Before(p.due) {
			r.last = true
			return v, true
		}
	}
	return v, false
}

// nextRevisited is the next object that is looked at before its turn; nil: none is now.
func (s *Store) nextRevisited(rests bool) *object {
	v, ok := s.scrub.due(rests)
	if !ok {
		return nil
	}
	if g := s.groupIfAny(v.group); g != nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		if o := g.objects[v.key]; o != nil && o.exists() {
			return o
		}
	}
	s.scrub.judge(v, nil)
	return nil
}

// judge takes what a look at an object found, and returns what of it was not known.
func (c *scrubber) judge(v visit, found []flaw) (fresh []flaw) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(found) == 0 {
		delete(c.revisits.list, v)
		return nil
	}
	p := c.revisits.patient(v)
	if p == nil {
		return found
	}
	known := make(map[flaw]bool, len(found))
	for _, f := range found {
		if !p.known[f] {
			fresh = append(fresh, f)
		}
		known[f] = true
	}
	p.known = known
	p.rest = min(max(2*p.rest, revisitRest), revisitRestMax)
	p.due = time.Now().Add(p.rest)
	return fresh
}

func (f flaw) String() string {
	switch f.block {
	case flawFile:
		return "the file or a table of it is lost"
	case flawTable:
		return "a table, which is rewritten"
	case flawHeader:
		return "the file's header, which is rewritten"
	}
	return fmt.Sprintf("block %d of vid %06x", f.block, uint32(f.vid))
}
