package lease

import (
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	// asksMax bounds the askings of one node that wait for the voters' word: there is rarely more
	// than one.
	asksMax = 8
	// The leader itself was stopped when it finds that nothing reached it for this long.
	pauseMax = 750 * time.Millisecond
	// After so long without a majority's word a leader blames its own network for the silence.
	deafAfter = Length / 2
	// Who said nothing for so long before another member's lease ran out may have ended with it.
	togetherMax = Length / 2
	// Who was registered asks for a lease several times a second.
	comingMax = 10 * time.Second
)

// Keeper is the leader's knowledge of who has a lease.
type Keeper struct {
	clock Clock
	self  string // this node's uuid
	wake  func() // there may be news: somebody to bring into service, or to end

	// Stretch is beat.Pulse.Stretch. It may be nil, and is set before Begin.
	Stretch func(time.Duration) time.Duration

	mu      sync.Mutex // guards what follows; no call is made under it but clock's and raft's
	raft    Raft
	lead    uint64 // the term this node leads and has begun; 0: none
	m       *state.Map
	touched time.Duration
	grace   time.Duration // until then leases are assumed, not known
	nodes   map[state.NodeID]*held
	echoes  map[string]echo // by uuid
	coming  map[state.NodeID]coming
}

// coming is a member that was registered and is not in service yet.
type coming struct {
	member state.Member
	since  time.Duration
}

// Raft is what the Keeper needs to know of raft on this node.
type Raft interface {
	Term() uint64     // its current term
	Voters() []string // uuids of the voters in its latest configuration
}

// held is what is known of a member in service.
type held struct {
	member state.Member
	until  time.Duration // it may have a lease until then
	known  bool          // it was heard of under this leadership
	heard  time.Duration // it asked last
	ending bool          // its end is decided, or was proposed: no more grants (R12 c)
	gone   bool          // its process is known to be gone: it has no lease, whatever until says
	index  uint64        // for grants
	asks   []ask
}

type ask struct {
	asked   int64
	arrived time.Duration
}

// echo is a voter's newest word.
type echo struct {
	stamp   time.Duration // it saw this stamp of ours while its term was still ours
	heard   time.Duration
	applied uint64
	writes  uint64       // its write count
	wants   state.Member // registered, not in service: it asks for its first lease
}

// NewKeeper makes a Keeper that leads nothing.
func NewKeeper(clock Clock, self string, wake func()) *Keeper {
	return &Keeper{clock: clock, self: self, wake: wake}
}

// Begin starts a leadership: m is the map once its barrier is applied. Every member in service is
// taken as leased from now on, for one lease and a margin.
func (k *Keeper) Begin(raft Raft, term uint64, m *state.Map) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock()
	k.raft, k.lead, k.m, k.touched = raft, term, m, now
	k.grace = now + Length + margin
	k.nodes, k.echoes = map[state.NodeID]*held{}, map[string]echo{}
	for _, n := range m.Nodes {
		if n.Up {
			k.nodes[n.ID] = &held{member: state.Member{Node: n.ID, Inc: n.Inc}, until: k.grace, index: m.Index}
		}
	}
	k.coming = map[state.NodeID]coming{}
	k.awaited(now)
}

// awaited notes who was registered and is not in service.
func (k *Keeper) awaited(now time.Duration) {
	for _, n := range k.m.Nodes {
		member := state.Member{Node: n.ID, Inc: n.Inc}
		if n.Up || n.Ended || n.Removed || n.Inc == 0 {
			delete(k.coming, n.ID)
		} else if k.coming[n.ID].member != member {
			k.coming[n.ID] = coming{member, now}
		}
	}
}

// End ends the leadership of that term.
func (k *Keeper) End(term uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.lead == term {
		k.lead, k.nodes, k.echoes, k.m = 0, nil, nil, nil
	}
}

// MapChanged follows the map: who came into service, who left it.
func (k *Keeper) MapChanged(m *state.Map) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.lead == 0 || m.Index <= k.m.Index {
		return
	}
	k.follow(m)
}

func (k *Keeper) follow(m *state.Map) {
	now := k.clock()
	k.m = m
	for _, n := range m.Nodes {
		h := k.nodes[n.ID]
		if h != nil && (!n.Up || n.Inc != h.member.Inc) {
			delete(k.nodes, n.ID)
			h = nil
		}
		if h == nil && n.Up {
			// It gets its first lease with its next asking. If it never asks again it is found
			// lapsed like any other.
			k.nodes[n.ID] = &held{member: state.Member{Node: n.ID, Inc: n.Inc}, until: now + Length + margin, known: true, heard: now, index: m.Index}
		}
	}
	k.awaited(now)
}

// touch comes before every look at who has a lease. It notices that this process was stopped for a
// while, or that its network lets nothing in, and gives everybody time to renew: they are silent
// because of this leader. If they were all ended at once, their groups would have nobody left to go
// on with.
func (k *Keeper) touch(now time.Duration) {
	switch {
	case now-k.touched > pauseMax:
		k.grace = now + Length + margin
		k.assume(now)
		for _, h := range k.nodes {
			h.asks = nil
		}
	case k.unheard(now) > deafAfter:
		k.assume(now)
	}
	k.touched = now
	k.excuse()
}

// Patience adds to a limit the time in which this process had no processor.
func (k *Keeper) Patience(limit time.Duration) time.Duration {
	if k.Stretch == nil {
		return limit
	}
	return k.Stretch(limit)
}

// excuse waits longer for renewals while this process is short of processors, since they may have
// arrived and lie unread (R36). To end a node later is always safe. Half a lease with a processor
// is time for several renewals, so a leader that is merely busy notices a dead node as ever.
func (k *Keeper) excuse() {
	patience := k.Patience(Length / 2)
	if patience <= Length {
		return
	}
	for _, h := range k.nodes {
		if !h.ending && h.known {
			h.until = max(h.until, h.heard+patience+margin)
		}
	}
}

// assume takes everybody as leased from now on, for one lease and a margin.
func (k *Keeper) assume(now time.Duration) {
	for _, h := range k.nodes {
		if !h.ending {
			h.until, h.known = max(h.until, now+Length+margin), false
		}
	}
	for id, c := range k.coming {
		k.coming[id] = coming{c.member, now}
	}
}

// Renew takes an asking and answers it.
func (k *Keeper) Renew(r *wire.Renew) (wire.Grant, wire.Status) {
	k.mu.Lock()
	g, status, news := k.renew(r)
	k.mu.Unlock()
	if news {
		k.wake()
	}
	return g, status
}

func (k *Keeper) renew(r *wire.Renew) (g wire.Grant, s wire.Status, news bool) {
	term := k.lead
	if term == 0 || k.raft.Term() != term {
		return g, wire.StatusNotPrimary, false
	}
	now := k.clock()
	k.touch(now)
	g.Term, g.Stamp = term, int64(now)
	n := k.m.Node(state.NodeID(r.Node))
	if n == nil || n.Removed {
		return g, wire.StatusGone, false
	}
	if r.Inc == 0 && r.Former != n.Inc {
		// of an older image of that node's directory, for all that is known
		return g, wire.StatusWrongInc, false
	}
	news = k.hear(n.UUID, r, now)
	member := state.Member{Node: n.ID, Inc: r.Inc}
	if n.Inc != r.Inc || n.Ended {
		return g, wire.StatusWrongInc, news
	}
	h := k.nodes[n.ID]
	if h == nil {
		e := k.echoes[n.UUID]
		news = news || e.wants != member
		e.wants = member
		k.echoes[n.UUID] = e
		return g, wire.StatusOK, news
	}
	if !h.known {
		h.known, news = true, true
	}
	h.heard = now
	if h.ending {
		return g, wire.StatusOK, news
	}
	if len(h.asks) == asksMax {
		h.asks = h.asks[:asksMax-1] // the oldest will be confirmed first: keep those
	}
	h.asks = append(h.asks, ask{r.Asked, now})
	g.Granted, g.Index = k.grant(h, k.confirmed(now)), h.index
	return g, wire.StatusOK, news
}

// hear notes what a node says about itself and, if it votes, about its raft term.
func (k *Keeper) hear(uuid string, r *wire.Renew, now time.Duration) (news bool) {
	e := k.echoes[uuid]
	news = e.applied < r.Applied && e.applied < k.m.Index || e.heard == 0
	e.heard, e.applied, e.writes = now, max(e.applied, r.Applied), r.WriteCount
	if r.Inc == 0 { // it is a new process: what the former one wanted is nothing any more
		e.wants = state.Member{}
	}
	if r.Term == k.lead && r.StampTerm == k.lead {
		e.stamp = max(e.stamp, time.Duration(r.Stamp))
	}
	k.echoes[uuid] = e
	return news
}

// confirmed is the time up to which a majority of voters has been with this leader.
func (k *Keeper) confirmed(now time.Duration) time.Duration {
	voters := k.raft.Voters()
	times := make([]time.Duration, 0, len(voters))
	for _, v := range voters {
		if v == k.self {
			times = append(times, now) // renew read the term after the asking arrived
		} else {
			times = append(times, k.echoes[v].stamp)
		}
	}
	if len(times) == 0 {
		return -1
	}
	slices.Sort(times)
	return times[(len(times)-1)/2] // a majority is at this or later
}

// Unheard is for how long this leader has heard no majority of the voters, so that it gave no
// lease; 0: it has, or leads only since just now.
func (k *Keeper) Unheard() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.unheard(k.clock())
}

func (k *Keeper) unheard(now time.Duration) time.Duration {
	if k.lead == 0 || now < k.grace {
		return 0
	}
	return now - max(k.confirmed(now), k.grace-Length-margin)
}

// grant gives h a lease for its newest asking that is confirmed, and remembers how long that may
// last.
func (k *Keeper) grant(h *held, confirmed time.Duration) (asked int64) {
	i := 0
	for ; i < len(h.asks) && h.asks[i].arrived <= confirmed; i++ {
		asked = h.asks[i].asked
		h.until = max(h.until, h.asks[i].arrived+Length+margin)
	}
	h.asks = h.asks[:copy(h.asks, h.asks[i:])]
	return asked
}
