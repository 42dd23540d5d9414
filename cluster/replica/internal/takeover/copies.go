package takeover

import (
	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Copy is what one node has of the group.
type Copy struct {
	wire.Position
	Incomplete bool // it has lost an object, or has only half of one
	Ahead      bool // its objects may have changes that its log lacks
}

// best returns the eligible member with the best copy, if that beats ours.
func (s *Situation) best(eligible func(Member) bool) int {
	best, found := &s.Copy, Nobody
	for i, m := range s.Members {
		if !m.Gone && eligible(m) && m.Copy.beats(best) {
			best, found = m.Copy, i
		}
	}
	return found
}

// rank orders copies by their worth. A lower one goes first.
type rank int

const (
	// A whole copy is as its log says. If it has lost an object, it fetches that from another
	// member.
	whole rank = iota
	// A mixture was being resynced, and has objects of different times.
	mixture
	// A lost copy went with its drive, or is in doubt. It is never a source.
	lost
)

func (c *Copy) rank() rank {
	switch {
	case c.Lost:
		return lost
	case c.Syncing:
		return mixture
	}
	return whole
}

// beats reports whether a copy goes before another. Of two whole ones, the longer log has every
// entry that may have been acknowledged (R7).
func (c *Copy) beats(other *Copy) bool {
	if c.rank() == whole && other.rank() == whole {
		return numbering.Newer(c.Last, other.Last)
	}
	return c.rank() < other.rank()
}

// equalize chooses how a copy that does not beat ours becomes equal to it.
func (s *Situation) equalize(theirs *Copy) Step {
	ours := &s.Copy
	switch {
	case theirs.Lost && s.mayShrink(): // it needs everything, which must not hold the group up
		return TakeOut
	case theirs.rank() != whole || ours.rank() != whole:
		return MakeEqual
	case theirs.Ahead || ours.Ahead: // the logs do not tell how the objects differ
		return MakeEqual
	case theirs.Last.Term != ours.Last.Term:
		// It may have entries of a term that we have ended. Or the last takeover has skipped it,
		// and that takeover's entry hides that our objects were ahead.
		return MakeEqual
	case theirs.Last.LSN+1 < s.OldestEntry: // we have restarted since the entries that it lacks
		return MakeEqual
	}
	return SendEntries
}

// KnowsCopy reports whether we or a member that has answered has a copy with which the group may
// continue. Until then no member may leave the set, since it may have the only one (D4). A resume
// without some members needs a copy that has all its objects (R39).
func KnowsCopy(s *Situation) bool {
	lacksMember := s.lacksMember()
	enough := s.Loaded && !s.Copy.Incomplete || !lacksMember && !s.lacksDrive()
	if s.Forced || !s.Copy.Lost && enough {
		return true
	}
	return s.has(func(m Member) bool {
		usable := m.Copy != nil && !m.Copy.Lost && !m.Suspected
		return usable && !(lacksMember && m.Copy.Incomplete)
	})
}

// lacksMember reports whether a resume is without a member that may return. One that has just
// crashed is silent, and the cluster map still shows it in service.
func (s *Situation) lacksMember() bool {
	needsSilent := s.Resuming && s.Copy.Incomplete && s.has(Member.silent)
	return s.Phase < Signing && (s.LacksMember || needsSilent)
}

// lacksDrive reports whether a resume has a member that lacks a drive, which may return.
func (s *Situation) lacksDrive() bool {
	return s.Phase < Signing && s.Resuming && s.has(func(m Member) bool { return m.Driveless })
}

// awaitsDrive reports whether that drive may have the only complete copy (R39).
func (s *Situation) awaitsDrive() bool { return s.lacksDrive() && !KnowsCopy(s) }
