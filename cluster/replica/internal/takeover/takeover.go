// Package takeover decides who leads a placement group after its primary has changed, and what that
// node does before it serves (R7, R19). [Decide] is the whole decision. It does no I/O and keeps no
// state: package replica describes the [Situation], carries out the [Decision], and asks again.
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
// Meanwhile its [Proposal] asks raft to remove the members that hold it up. A member whose drive
// has failed is skipped if it cannot be removed.
//
// Any node may crash at any point, and the next primary begins again. Two facts make that safe:
//
//   - No member's log claims an entry that its objects lack. A member rewinds its log before a resync
//     takes its objects back, and so does a primary before it fetches an older object in place of
//     one that it has lost. So the node that leads in the end may report its log as recovered.
//   - A crash can leave half of an object on the node that was receiving it. The resume ends only
//     when all members are equal, and until then such a copy waits for absent members ([KnowsCopy]).
package takeover

import "slices"

// Member is another node of the in-sync set.
type Member struct {
	// Gone says that it has ended, or was skipped. Of the other fields only Skipped and Chosen
	// count then.
	Gone    bool
	Skipped bool

	Copy      *Copy // nil: it has not told its position
	Failed    bool  // it has answered that its drive has failed
	Driveless bool  // by its last answer, its drive has failed or is missing

	InService bool // it has a lease, so it could lead
	Suspected bool // its removal from the set is wanted
	Slow      bool // its network is (R36)
	Rank      int  // placement prefers a lower one as the primary

	Equal        bool // it has our log, or is being sent the rest
	ResyncFailed bool // just now, for example because its drive is full
	Chosen       bool // by the step HandOver
}

// silent reports whether a member in service does not answer, and may have a copy.
func (m Member) silent() bool {
	hasNone := m.Failed || m.Copy != nil && m.Copy.Lost
	return m.Suspected && m.InService && !hasNone
}

// Phase says how far a takeover is.
//
//	          MakeEqual
//	Resyncing ◀───────▶ Choosing ──Sign──▶ Signing ──all have our entry──▶ Serving
//	                       ▲                  │                               │
//	                       └───────────── BeginAgain ─────────────────────────┘
type Phase uint8

const (
	Choosing  Phase = iota // the next step
	Resyncing              // a member is being made equal, object by object
	Signing                // all members are equal, or are being sent the rest
	Serving
)

// Situation is all that the primary knows. In the phase Serving, only Changing and Returned count.
type Situation struct {
	Phase   Phase
	Copy    Copy // ours
	Members []Member

	OldestEntry uint64 // the LSN from which we can send entries; one beyond our last if we have none
	DriveFailed bool   // ours
	Ending      bool   // a resync of our own copy is about to end
	Loaded      bool   // our store has loaded the objects with unflushed writes, and so knows if it lost any
	Chosen      bool   // by the step NewTerm
	Listens     bool   // the takeover has just begun, and no member has told its position yet
	Changing    bool   // a change of the set is undecided (R9), or a node is about to join
	Returned    bool   // a skipped member has told its position after all

	MinCopies    int
	Forced       bool // a person has said to continue with what there is
	Disputed     bool // the whole group waits because of a dispute (R40)
	ReportedLost bool // the cluster map says that no member has a copy
	Resuming     bool // a resume has not ended, and no force has chosen the copy
	LacksMember  bool // the set is resuming, and a member that may return is not in service
}

// find returns the first member that matches and is not gone, or Nobody.
func (s *Situation) find(matches func(Member) bool) int {
	return slices.IndexFunc(s.Members, func(m Member) bool { return !m.Gone && matches(m) })
}

func (s *Situation) has(matches func(Member) bool) bool { return s.find(matches) != Nobody }

// mayShrink reports whether the set has more than min-copies (R10).
func (s *Situation) mayShrink() bool { return 1+len(s.Members) > max(s.MinCopies, 1) }

// chosen returns who is to get the group: a member, Self or Nobody.
func (s *Situation) chosen() int {
	if s.Chosen {
		return Self
	}
	return slices.IndexFunc(s.Members, func(m Member) bool { return m.Chosen })
}

// Step is what the primary does next.
type Step uint8

const (
	Wait          Step = iota
	BeginAgain         // forget all answers, and begin another takeover under the same term
	AskAgain           // forget the member's position, and ask for it again
	Skip               // continue without the member, which stays in the set
	HandOver           // choose the member as the next primary, and propose that
	NewTerm            // choose ourselves: a new term ends the report that no member has a copy
	ReportLost         // make the proposal now, and wait
	ContinueEmpty      // let our lost copy count, with what is left of it
	TakeOut            // suspect the member, so that it is removed from the set
	SendEntries        // send the member the entries after its last one
	MakeEqual          // resync the member
	MakeWhole          // take the mark of a mixture off our copy
	Sign               // remember Recovered, and enter the phase Signing
	Commit             // report that if the set has resumed, and then number our first entry, once
)

// Action is a step with its details.
type Action struct {
	Step      Step
	Member    int    // an index of Situation.Members, or Nobody
	Why       string // of Wait: what for
	Recovered uint64 // of Sign: the LSN up to which clients need not send their writes again
}

// Indexes that name no member.
const (
	Nobody = -1
	Self   = -2
)

func do(step Step, member int) Action    { return Action{Step: step, Member: member} }
func wait(member int, why string) Action { return Action{Step: Wait, Member: member, Why: why} }

// Decision is what the primary does now. Raft takes its time, so the proposal stands beside the
// action.
type Decision struct {
	Action
	Proposal

	Loads       bool // the store has to find out whether it has lost objects (Situation.Loaded)
	AwaitsDrive bool // a member's drive may have the only complete copy (R39)
	// SeeksDrives says to ask the members without a copy or a drive again from time to time, also
	// the skipped ones. The cluster map does not show when a drive returns.
	SeeksDrives bool
}

// Decide returns what a new primary does.
func Decide(s *Situation) Decision {
	d := Decision{Action: s.action(), Proposal: s.proposal(), AwaitsDrive: s.awaitsDrive()}
	d.SeeksDrives = s.Phase < Signing && s.ReportedLost || s.Phase == Choosing && d.AwaitsDrive
	if s.chooses() && d.Step != Skip {
		unknown := !s.Loaded && !s.DriveFailed && !s.Copy.Lost
		d.Loads = unknown && (s.LacksMember || s.lacksDrive())
	}
	return d
}

// chooses reports whether nothing keeps us from choosing a step.
func (s *Situation) chooses() bool {
	return s.Phase == Choosing && s.chosen() == Nobody && !s.Disputed
}

// action returns the first case that applies.
func (s *Situation) action() Action {
	// The member stays in the set even if its drive is full. It may have the only good copy of an
	// object whose damage we have not met yet.
	if i := s.find(func(m Member) bool { return m.ResyncFailed }); i != Nobody {
		return do(AskAgain, i)
	}
	switch {
	case s.isOutdated() && !s.Changing: // a new takeover would forget the change (R9)
		return do(BeginAgain, Nobody)
	case s.Phase == Signing:
		return do(Commit, Nobody)
	case !s.chooses():
		return wait(Nobody, "the end of a resync, a hand-over or a dispute")
	}
	if i := s.find(func(m Member) bool { return m.Failed }); i != Nobody && s.maySkip() {
		return do(Skip, i)
	}
	return s.choose()
}

// isOutdated reports whether something has happened that only the phase Choosing can deal with.
func (s *Situation) isOutdated() bool {
	switch s.Phase {
	case Signing:
		// A member whose drive has failed would never acknowledge our entries. Or an earlier report
		// that no member has a copy has overtaken us.
		return s.has(func(m Member) bool { return m.Failed }) || s.ReportedLost
	case Serving:
		return s.Returned
	}
	return false
}

// maySkip reports whether we continue without members whose drives have failed, because the set is
// too small to take them out (R10). Like members that have ended they take nothing any more, and no
// client was told of what they had beyond us. They stay named, so writes wait for others.
func (s *Situation) maySkip() bool {
	return !s.mayShrink() && !s.Changing && !s.awaitsDrive()
}

// choose returns the next step towards equal members. The first case that applies counts.
func (s *Situation) choose() Action {
	if s.DriveFailed { // we remember entries that the drive may have lost (D3)
		return wait(Nobody, "another member to take over, because our drive has failed")
	}
	if i := s.find(func(m Member) bool { return m.Copy == nil }); i != Nobody {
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
	if i := s.find(func(m Member) bool { return !m.Equal }); i != Nobody {
		return do(s.equalize(s.Members[i].Copy), i)
	}
	// We were being made equal when the last primary died. Each object is as it was at our last
	// entry, or as that primary had it. Its further entries were never flushed, so any of them may
	// stay.
	if s.Copy.Syncing {
		return do(MakeWhole, Nobody)
	}
	// A skipped member may take over without another resume, and we do not know what it has.
	if slices.ContainsFunc(s.Members, func(m Member) bool { return m.Skipped }) {
		return do(Sign, Nobody)
	}
	return Action{Step: Sign, Member: Nobody, Recovered: s.Copy.Last.LSN}
}
