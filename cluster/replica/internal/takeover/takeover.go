// Package takeover decides who leads a placement group after its primary has changed, and what that
// node does before it serves (R7, R19). [Decide] is the whole decision. It does no I/O and keeps no
// state: package replica describes the [Situation], carries out the [Action], and asks again.
//
// Raft makes any member of the in-sync set the primary, without knowing who has what. That node
// tells all members its term, which keeps earlier primaries out, and learns where their logs end.
// Then:
//
//  1. The best copy leads. If another member has it, that member gets the group.
//  2. The primary makes the members equal, one at a time. It sends the entries that they lack, or
//     compares and copies objects if it does not have those entries any more.
//  3. After a resume, it tells the clients through raft how much of the log has survived (R17).
//  4. It numbers an entry of its own term. When all members have that, it serves.
//
// Any node may crash at any point, and the next primary begins again. Two facts make that safe:
//
//   - No member's log claims an entry that its objects lack. A member rewinds its log before a resync
//     takes its objects back, and so does a primary before it fetches an older object in place of
//     one that it has lost. So the node that leads in the end may report its log as recovered.
//   - A crash can leave half of an object on the node that was receiving it. The resume ends only
//     when all members are equal, and until then such a copy waits for absent members ([KnowsCopy]).
package takeover

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Copy is what one node has of the group.
type Copy struct {
	wire.Position
	Incomplete bool // it has lost an object, or has only half of one
	Ahead      bool // its objects may have changes that its log lacks
}

// Member is another node of the in-sync set, whose process runs.
type Member struct {
	Copy      *Copy // nil: it has not answered yet
	InService bool  // it has a lease, so it could lead
	Suspected bool  // its removal from the set is wanted
	Equal     bool  // it has our log, or is being sent the rest
}

// Situation is all that the primary knows.
type Situation struct {
	Copy    Copy // ours
	Members []Member

	OldestEntry uint64 // the LSN from which we can send entries; one beyond our last if we have none
	DriveFailed bool   // ours
	Ending      bool   // a resync of our own copy is about to end
	Loaded      bool   // our store has loaded the objects with unflushed writes, and so knows if it lost any

	MayShrink    bool // the set has more than min-copies
	Forced       bool // a person has said to continue with what there is
	ReportedLost bool // the cluster map says that no member has a copy
	LacksMember  bool // the set is resuming, and a member that may return is absent
	LacksDrive   bool // the set is resuming, and a member lacks a drive that may return
	Skips        bool // the set names a member whose drive has failed, and that we cannot make equal
}

// Step is what the primary does next.
type Step uint8

const (
	Wait          Step = iota
	HandOver           // give the group to the member
	NewTerm            // take a new term, which ends the report that no member has a copy
	ReportLost         // say through raft that no member has a copy, and wait
	ContinueEmpty      // let our lost copy count, with what is left of it
	TakeOut            // have the member removed from the set
	SendEntries        // send the member the entries after its last one
	MakeEqual          // resync the member
	MakeWhole          // take the mark of a mixture off our copy
	Sign               // report Recovered if the set has resumed, and number our first entry
)

// Action is a step with its details.
type Action struct {
	Step      Step
	Member    int    // an index of Situation.Members, or Nobody
	Why       string // of Wait: what for
	Recovered uint64 // of Sign: the LSN up to which clients need not send their writes again
}

// Nobody is the member of an action that concerns none.
const Nobody = -1

func do(step Step, member int) Action    { return Action{Step: step, Member: member} }
func wait(member int, why string) Action { return Action{Step: Wait, Member: member, Why: why} }

// Decide returns the next action of a primary that does not serve yet. The first case that applies
// counts.
func Decide(s *Situation) Action {
	if s.DriveFailed { // we remember entries that the drive may have lost (D3)
		return wait(Nobody, "another member to take over, because our drive has failed")
	}
	if i := slices.IndexFunc(s.Members, func(m Member) bool { return m.Copy == nil }); i >= 0 {
		return wait(i, "the member's position")
	}
	if s.Ending {
		return wait(Nobody, "the end of our own resync")
	}
	if i := s.best(func(m Member) bool { return m.InService && !m.Suspected }); i != Nobody {
		return do(HandOver, i)
	}
	switch {
	case s.Copy.Lost && s.Forced:
		return do(ContinueEmpty, Nobody)
	case s.Copy.Lost: // whatever there is of the group, absent members have it (invariant 3)
		return do(ReportLost, Nobody)
	case s.ReportedLost: // our drive has returned
		return do(NewTerm, Nobody)
	case !KnowsCopy(s):
		return wait(Nobody, "a copy that has all its objects")
	}
	// A node answers as soon as it runs, which may be before it has a lease.
	if i := s.best(func(m Member) bool { return !m.Equal }); i != Nobody {
		return wait(i, "the member with a better copy to come into service, or to leave the set")
	}
	if i := slices.IndexFunc(s.Members, func(m Member) bool { return !m.Equal }); i >= 0 {
		return do(s.equalize(s.Members[i].Copy), i)
	}
	// We were being made equal when the last primary died. Each object is as it was at our last
	// entry, or as that primary had it. Its further entries were never flushed, so any of them may
	// stay.
	if s.Copy.Syncing {
		return do(MakeWhole, Nobody)
	}
	// A skipped member may take over without another resume, and we do not know what it has.
	if s.Skips {
		return do(Sign, Nobody)
	}
	return Action{Step: Sign, Member: Nobody, Recovered: s.Copy.Last.LSN}
}

// best returns the eligible member with the best copy, if that beats ours.
func (s *Situation) best(eligible func(Member) bool) int {
	best, found := &s.Copy, Nobody
	for i, m := range s.Members {
		if eligible(m) && m.Copy.beats(best) {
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
	case theirs.Lost && s.MayShrink: // it needs everything, which must not hold the group up
		return TakeOut
	case theirs.rank() != whole || ours.rank() != whole:
		return MakeEqual
	case theirs.Ahead || ours.Ahead: // the logs do not tell how the objects differ
		return MakeEqual
	case theirs.Last.LSN > 0 && !numbering.Has(&numbering.History{Last: ours.Last, Terms: ours.Terms}, theirs.Last):
		return MakeEqual // it has entries of a term that we have ended
	case theirs.Last.LSN+1 < s.OldestEntry: // we have restarted since the entries that it lacks
		return MakeEqual
	}
	return SendEntries
}

// KnowsCopy reports whether we or a member that has answered has a copy with which the group may
// continue. Until then no member may leave the set, since it may have the only one (D4). A resume
// without some members needs a copy that has all its objects (R39).
func KnowsCopy(s *Situation) bool {
	complete := s.Loaded && !s.Copy.Incomplete
	if s.Forced || !s.Copy.Lost && (complete || !s.LacksMember && !s.LacksDrive) {
		return true
	}
	return slices.ContainsFunc(s.Members, func(m Member) bool {
		return m.Copy != nil && !m.Copy.Lost && !m.Suspected && !(s.LacksMember && m.Copy.Incomplete)
	})
}
