package replica

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Reads go to the primary, so a group avoids a slow drive by having its primary elsewhere. The
// drive stays in the in-sync set: leaving it would lower the redundancy, and writes still wait for
// it. A secondary reports a slow drive with flagSlowDrive, so that the group is not handed back.

// slowDriveRecheck is how often a preferred primary is asked whether its drive is still slow, if
// no writes bring the answer.
const slowDriveRecheck = 10 * time.Second

// AvoidDrive has primaries and reads leave a drive of this node, or return to it.
func (e *Engine) AvoidDrive(s *objstore.Store, avoid bool) {
	s.SetSlow(avoid)
	if avoid {
		e.resyncer.avoided.Store(s, true)
	} else {
		e.resyncer.avoided.Delete(s)
	}
	e.resyncer.poke()
}

// avoids reports that this node has a slow drive that is still in use.
func (s *resyncer) avoids() (some bool) {
	s.avoided.Range(func(store, _ any) bool {
		if store.(*objstore.Store).Err() != nil {
			s.avoided.Delete(store)
		} else {
			some = true
		}
		return true
	})
	return some
}

// leaveSlowDrive hands the group to a member with a better drive if ours is slow, and reports
// whether it did. mu is held.
func (l *leading) leaveSlowDrive(m *state.Map) bool {
	invariant.Held(&l.mu)
	if !l.local.store.Slow() || l.change != nil || l.handTo != state.NoNode || time.Now().Before(l.noHand) {
		return false
	}
	for _, x := range l.members {
		if !x.inSync() { // its resync would begin again
			return false
		}
	}
	for _, t := range l.agree.Target {
		x := l.inSyncNode(t)
		if x == nil || x.suspected() || x.peer().signs.Slow() || !m.InService(x.Member) || m.InMaintenance(t) || l.onSlowDrive(x) {
			continue
		}
		if !l.e.proposer.healthy() {
			return false
		}
		l.handTo = t
		l.wantSet()
		return true
	}
	return false
}

// staysFor reports that the group is not to be handed to its preferred primary x, whose drive is
// slow. Maintenance goes first: this node is about to stop. mu is held.
func (l *leading) staysFor(x *member, m *state.Map) bool {
	return l.onSlowDrive(x) && !m.InMaintenance(l.node())
}

// onSlowDrive reports that a member keeps the group on a slow drive. mu is held.
func (l *leading) onSlowDrive(x *member) bool {
	if x.room == nil || !x.room.slow.Load() {
		return false
	}
	if time.Since(x.asked) > slowDriveRecheck {
		l.askRoom(x)
	}
	return true
}
