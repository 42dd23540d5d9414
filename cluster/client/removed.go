package client

import (
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A pool is removed some seconds after the last VDI has left it (R31). A client that was cut off
// for that long can no longer ask the old groups what became of its writes.

// resumeRemoved is resume for a group whose pool was removed. If the group resumed after the
// session last saw it, nobody knows any more which unflushed writes survived, so all count as lost.
// mu is held, and released.
func (s *session) resumeRemoved(sg *sgroup, m *state.Map, b *wire.Batch) {
	if last := m.ResumesOf(sg.id); last != sg.resumes.Load() {
		s.account(-sg.keep.dropIf(func(it *retainedItem) bool {
			s.lose(it, errSwitched)
			return true
		}))
		s.resumed(sg, last)
		s.c.refollow()
	}
	s.releaseHeld(sg, b)
}

// failRemoved fails an unanswered change of a shared VDI whose group was removed (invariant 7).
func (p *call) failRemoved(b *wire.Batch) {
	p.job.settled(p.errorf(syscall.EIO, "the outcome is unknown: the VDI has moved to another pool meanwhile"), b)
}
