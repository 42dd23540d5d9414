package client

import (
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// When a VDI gets another number of copies, its objects change their groups (R25). The group's
// index stays, and the map says which pool's group of that index is the home. All that the old
// group had at the switch is durable in the new one. So a session forgets what it kept for the old
// group, and begins afresh with the new one.

// A switch waits until sessions have sent again what a group lost, but not for lapsed sessions.
var errSwitched = errors.New("the VDI's number of copies changed while the session was expired")

// home is the group that serves the session's objects in place of id. ok is false if the map does
// not have the session's vid: one of the two is behind.
func (s *session) home(m *state.Map, id state.GroupID) (home state.GroupID, ok bool) {
	if len(m.Pools) == 1 {
		return id, true
	}
	ident := s.ident.Load()
	v := m.VDI(ident.vid)
	if v == nil || v.Gen != ident.gen {
		return id, false
	}
	return m.Home(v, id.Index()), true
}

// route addresses a call to the home that m names; false: the call has to wait.
func (s *session) route(p *call, m *state.Map) bool {
	if p.pinned() {
		return true
	}
	home, ok := s.home(m, p.group())
	if g := m.Group(home); g != nil && home != p.group() {
		p.req.Group, p.resumes = uint32(home), g.Resumes
	}
	return ok
}

// pinned says that a call stays with its group: it is a change of a shared VDI, and only that group
// knows whether it was done (invariant 7).
func (p *call) pinned() bool {
	return p.req.IO.Once.Seq != 0 && p.req.Status != wire.StatusElsewhere
}

// followSwitch replaces the entry of a group that is not the home any more. It says whether the
// entry is the home's afterwards. A group that resumed is dealt with first (R17). It runs in the
// tender only.
func (s *session) followSwitch(sg *sgroup, m *state.Map) bool {
	if home, ok := s.home(m, sg.id); home == sg.id {
		return ok
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	m = s.c.Map() // the entry may have been made by a newer map than the tender's
	home, ok := s.home(m, sg.id)
	if home == sg.id {
		return ok
	}
	if sg.resending != nil || m.ResumesOf(sg.id) != sg.resumes.Load() {
		return false
	}
	g := m.Group(home)
	next := &sgroup{id: home, resumedTerm: g.Term, sent: sg.sent}
	next.resumes.Store(g.Resumes)
	if s.coversOthers() && g.ResumedAt > s.groups.followed { // it may have lost writes of others
		next.resumes.Store(g.Resumes - 1)
		s.c.refollow()
	}
	s.account(-sg.keep.drop())
	s.groups.all = slices.Clone(s.groups.all)
	s.groups.all[slices.Index(s.groups.all, sg)] = next
	s.groups.at[home.Index()].Store(next)
	return true
}
