package client

import (
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// groups are those that a session writes to.
type groups struct {
	// at has them by index in the pool; nil: never written, nothing to remember. Read without mu.
	at      []atomic.Pointer[sgroup]
	all     []*sgroup
	covered uint64 // objects, from the first, whose groups are all there
	// coveredAt is the newest map for whose size that was so, if the session covers others.
	coveredAt uint64
	holds     int // calls that they hold back (sgroup.held)
	// wholeAt is the newest map under which there was nothing to send again (R17). Read without mu.
	wholeAt atomic.Uint64
	// followed is the newest map whose switches all entries have followed (R25).
	followed uint64
	// marks say how far the session has seen the logs of groups, also of those it only reads (R26).
	marks map[state.GroupID]wire.Mark
}

// sgroup is what a session knows of one placement group that it writes to. Its session's mu guards
// it.
type sgroup struct {
	id state.GroupID
	// resumes is the count of Group.Resumes up to which everything acknowledged is there. A map
	// that says more means: hold everything back until what was lost is sent again (R17). Written
	// with mu held, read without.
	resumes atomic.Uint64
	// resumedTerm is of the map that said so first. Answers to requests of older terms don't count.
	resumedTerm uint64

	// sent are the unanswered changes of a shared VDI, by the numbers that name them, rising.
	sent      []uint64
	keep      retained // acknowledged, not flushed
	inherit   bool     // what predecessors wrote is not flushed yet
	isDirty   bool     // in the session's list, or in the round under way
	held      callList // wait for the resending
	resending *resending
}

// sgroup is what is known of a group, nil if nothing.
func (s *session) sgroup(idx int) *sgroup { return s.groups.at[idx].Load() }

// getGroup makes the entry of a group when it is written for the first time. mu is held.
func (s *session) getGroup(g *state.Group) *sgroup {
	idx := g.ID.Index()
	if sg := s.groups.at[idx].Load(); sg != nil {
		return sg
	}
	sg := &sgroup{id: g.ID}
	sg.resumes.Store(g.Resumes)
	// The VDI has grown into the group, which may have lost writes of other clients since.
	if s.coversOthers() && g.ResumedAt > s.groups.coveredAt {
		sg.resumes.Store(g.Resumes - 1)
		s.c.refollow()
	}
	s.groups.all = append(s.groups.all, sg)
	s.groups.at[idx].Store(sg)
	return sg
}

// cover makes the entries of all groups that objects of the VDI belong to. mu is held.
func (s *session) cover() {
	m := s.c.Map()
	objects := (s.ident.Load().size + objectSize - 1) / objectSize
	for ; s.groups.covered < objects && len(s.groups.all) < s.pool.PGs; s.groups.covered++ {
		home, _ := s.home(m, state.GroupOf(s.pool, s.root, uint32(s.groups.covered)))
		if g := m.Group(home); g != nil {
			s.getGroup(g)
		}
	}
}

// outdated says that an answer is from before the set resumed, or from a former home: it says
// nothing of what the set has now. The session's mu is held.
func (sg *sgroup) outdated(p *call) bool {
	return sg != nil && (sg.id != p.group() || p.req.Term < sg.resumedTerm)
}
