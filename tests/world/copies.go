package world

import (
	"fmt"
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// CheckCopies says what is wrong with the copies of the groups that are served: each that is in
// sync, on a disk that works, has everything that is committed (invariant 1) and is no mixture
// (R11). objects: where nothing is under way, all hold the same versions of the same objects, too.
// That must be so at any instant.
func (w *World) CheckCopies(objects bool) error {
	m := w.Map()
	at := map[state.Member]*Machine{}
	for _, x := range w.Machines() {
		if n := x.Node(); n != nil {
			at[n.Self()] = x
		}
	}
	for _, g := range m.Groups {
		err := compare(m, g, at, objects)
		if err == nil {
			continue
		}
		// the set changed meanwhile
		if now := w.Map().Group(g.ID); now == nil || now.Term != g.Term {
			continue
		}
		return fmt.Errorf("group %d, term %d: %w", g.ID, g.Term, err)
	}
	return nil
}

func compare(m *state.Map, g *state.Group, at map[state.Member]*Machine, objects bool) error {
	copyOf := func(b state.Member) (c replica.Copy, ok bool) {
		if x := at[b]; x != nil && m.Intact(b) {
			if n := x.Node(); n != nil && n.Self() == b {
				return n.Engine().Copy(g.ID, objects)
			}
		}
		return c, false
	}
	p, ok := copyOf(g.Primary)
	if !ok || !p.Serves {
		return nil
	}
	for _, b := range g.InSync {
		c, ok := copyOf(b)
		if !ok || b == g.Primary || slices.Contains(p.Skipped, b) {
			continue
		}
		var err error
		switch {
		case c.Syncing:
			err = fmt.Errorf("node %d is in sync, and its copy is a mixture", b.Node)
		case c.Last.LSN < p.Commit:
			err = fmt.Errorf("node %d is in sync and has entries up to %d, while %d are committed", b.Node, c.Last.LSN, p.Commit)
		case objects && p.Commit == p.Last.LSN && c.Last.LSN == p.Last.LSN && !equal(c.Versions, p.Versions):
			err = fmt.Errorf("nodes %d and %d are in sync at %d, and hold other versions of objects: %v and %v", b.Node, g.Primary.Node, p.Last.LSN, c.Versions, p.Versions)
		}
		if err == nil {
			continue
		}
		if now, ok := copyOf(g.Primary); !ok || !now.Serves || objects && now.Last != p.Last {
			continue // not any more: it was looked at while it went on
		}
		if now, ok := copyOf(b); !ok || now.Syncing != c.Syncing || objects && now.Last != c.Last {
			continue
		}
		return err
	}
	return nil
}

// equal says that two replicas hold the same versions of the same objects, of those that both have
// whole. One that has lost an object's tables cannot know what an entry changes there: it keeps the
// object, and the entry's number as its version, until the object is repaired.
func equal(a, b map[objstore.Key]objstore.Number) bool {
	whole := func(own, other map[objstore.Key]objstore.Number) map[objstore.Key]objstore.Number {
		own = maps.Clone(own)
		maps.DeleteFunc(own, func(key objstore.Key, v objstore.Number) bool {
			w, there := other[key]
			return v.IsZero() || there && w.IsZero()
		})
		return own
	}
	return maps.Equal(whole(a, b), whole(b, a))
}
