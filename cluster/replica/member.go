package replica

import (
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// member is another node as its primary sees it: one of the in-sync set, or one that is to join it.
type member struct {
	state.Member
	lane       atomic.Pointer[peer] // changed under the group's mu (lanes.go)
	keepsLane  bool                 // a copied object may be on its way, also one whose answer was given up
	membership membership
	joiner     *joiner // not nil: it is being brought up to date
	readyIn    uint64  // the term in which it became ready
	stream
	question question // to a member that is suspected, or owes entries in a takeover

	mapIndex atomic.Uint64 // its map is known to have reached this (mapcheck.go)

	room   *peerDrive // what its disk can still take; nil: not heard of
	asked  time.Time  // when it last answered a question for that
	asking time.Time  // since when such a question is under way; zero: none is
}

// membership says what part a member has in the in-sync set.
//
//	         has all          has it durable          the set names it
//	joining ────────▶ ready ────────────────▶ durable ─────────────────▶ inSync
//	                                                                     │    ▲
//	                                                   owes an answer    ▼    │ gives it
//	                                                                   suspected
//
// A joiner is dropped when its resync fails. A member of the set is dropped when the set does not
// name it any more.
type membership uint8

const (
	joining   membership = iota
	ready                // flushes wait for it, too (R11)
	durable              // it may join
	inSync               // commits wait for it
	suspected            // in sync, and its removal is wanted (suspect.go)
)

// inSync says that the agreed set names the member.
func (m *member) inSync() bool { return m.membership >= inSync }

// suspected says that its removal from the set is wanted.
func (m *member) suspected() bool { return m.membership == suspected }

// trust ends a suspicion. The member is not asked any more then, so entries that it has refused
// are sent again: the acknowledgement of an earlier entry may follow their refusal.
func (m *member) trust() {
	if m.membership == suspected {
		m.membership = inSync
	}
	if m.dropped {
		m.rewind()
	}
}

// drop ends what runs for a member.
func (m *member) drop() {
	if m.joiner != nil {
		m.joiner.end()
		m.joiner = nil
	}
}
