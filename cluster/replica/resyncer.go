package replica

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	// resyncsMax is how many groups a primary compares at once. Most missed little or nothing, and
	// share what they wait for: syncs of the replica's disk.
	resyncsMax = 512
	// resyncsReserved of them are for groups whose writes wait, or that have one copy left.
	resyncsReserved = 64
	// copiersMax is how many of them copy objects. Writes to an object wait while the last of it
	// follows.
	copiersMax = 2

	scanPause    = 10 * time.Millisecond  // between two looks at all groups
	scanInterval = 200 * time.Millisecond // between two looks when nothing has happened

	// movesMax is how many groups are handed to their preferred primaries at one look, and
	// movesBeside the same in each scanInterval while others are brought up to date. That is not
	// pressing, and each costs clients and voters something.
	movesMax    = 32
	movesBeside = 1
)

// resyncer starts resyncs of what this node is primary of.
type resyncer struct {
	e       *Engine
	wake    chan struct{}
	slots   chan struct{}
	copiers turns
	avoided sync.Map    // the slow drives, by *objstore.Store
	starved atomic.Bool // a group found no slot
	log     resyncLog

	whole   *state.Map // in which no group of wholeOf lacks anything; run's
	wholeOf state.Member
}

func (s *resyncer) init(e *Engine) {
	s.e, s.wake, s.slots = e, make(chan struct{}, 1), make(chan struct{}, resyncsMax)
}

// Resyncing reports whether this node is bringing a copy on another node up to date.
func (e *Engine) Resyncing() bool { return len(e.resyncer.slots) > 0 }

func (s *resyncer) poke() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *resyncer) run() {
	t := beat.NewTicker(scanInterval)
	for {
		moves := movesMax
		select {
		case <-s.e.ctx.Done():
			return
		case <-s.wake: // hundreds of resyncs may end at once: one look does for all
			select {
			case <-s.e.ctx.Done():
				return
			case <-time.After(scanPause):
			}
			if len(s.slots) > 0 {
				moves = 0
			}
		case <-t.C:
			t.Next()
			if len(s.slots) > 0 {
				moves = movesBeside
			}
		}
		s.scan(moves)
		s.log.write(s.e.log.Logger, s.e.agreed(), s.e.self())
		if s.whole != s.e.agreed() {
			t.Rouse()
			s.e.due.ticker.Rouse()
		}
	}
}

// scan starts what can be started and hands at most so many groups to their preferred primaries.
func (s *resyncer) scan(moves int) {
	m := s.e.agreed()
	self := s.e.self()
	avoids := s.avoids()
	if m == s.whole && self == s.wholeOf && !avoids {
		return
	}
	var todo []*state.Group
	for _, sg := range m.Groups {
		if sg.Primary == self && (avoids || lacking(m, sg)) {
			todo = append(todo, sg)
		}
	}
	slices.SortStableFunc(todo, func(a, b *state.Group) int { return urgency(m, a) - urgency(m, b) })
	for _, sg := range todo {
		s.look(s.e.group(sg.ID), m, &moves)
	}
	if len(todo) == 0 {
		s.whole, s.wholeOf = m, self
	}
}

// lacking says that a group is not as it should be: a target is out of sync, or is to be its
// primary instead of who is.
func lacking(m *state.Map, sg *state.Group) bool {
	for _, t := range sg.Target {
		if n := m.Node(t); n != nil && !isMember(sg.InSync, state.Member{Node: t, Inc: n.Inc}) {
			return true
		}
	}
	return len(sg.Target) > 0 && m.PreferredPrimary(sg) != sg.Primary.Node
}

// look starts what one group needs, as it is now.
func (s *resyncer) look(g *group, m *state.Map, moves *int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.leading
	if !l.serves() || g.local.store.Err() != nil { // a disk that failed is nobody's source
		return
	}
	for _, t := range g.agree.Target {
		s.consider(l, m, t)
	}
	if *moves > 0 && (l.preferOther(m) || l.leaveSlowDrive(m)) {
		*moves--
	}
}

// consider begins to bring target t up to date if it is in service, not in sync and not being
// brought. mu of the group is held.
func (s *resyncer) consider(l *leading, m *state.Map, t state.NodeID) {
	invariant.Held(&l.mu)
	n := m.Node(t)
	if n == nil || !n.Up || t == l.node() || l.inSyncNode(t) != nil || isMember(l.agree.InSync, state.Member{Node: t, Inc: n.Inc}) {
		return
	}
	for _, x := range l.members {
		if x.Node == t {
			return
		}
	}
	if slices.Contains(l.agree.Disputed, t) || !s.e.board.Ready(resyncTask(l.id, t)) || s.waitsForSlow(l, t) {
		return
	}
	limit := resyncsMax
	if urgency(m, m.Group(l.id)) > 1 {
		limit -= resyncsReserved
	}
	if len(s.slots) >= limit {
		s.starved.Store(true)
		return
	}
	s.slots <- struct{}{} // only scan fills them
	x := l.newMember(state.Member{Node: t, Inc: n.Inc}, true)
	j := newJoiner(s.e.ctx)
	x.joiner = j
	l.members = append(l.members, x)
	s.log.begin(t)
	s.e.wg.Go(func() {
		err := s.bring(l, x, j, false, nil)
		<-s.slots // what is left is raft's, and many groups share one command
		if s.starved.Swap(false) {
			s.poke()
		}
		if err == nil {
			err = s.join(l, x, j)
		}
		s.ended(l, x, err)
	})
}

// resyncTask is the resync of one node's copy.
func resyncTask(id state.GroupID, node state.NodeID) stall.Task {
	return stall.Task{Job: health.Resync, Group: id, Part: strconv.Itoa(int(node))}
}

var errSlowTarget = stall.For(health.ForNode, errors.New("the node does not keep up, and would delay guests"))

// waitsForSlow reports whether a target is left out because it is slow, and tells the board. The
// test costs nothing and needs a fresh sign of life, so it does not rest. mu of the group is held.
func (s *resyncer) waitsForSlow(l *leading, t state.NodeID) bool {
	invariant.Held(&l.mu)
	task := resyncTask(l.id, t)
	task.Part += " is slow"
	waits := l.enough() && !s.e.peer(t).keepsUp()
	if !waits {
		s.e.board.Done(task, nil)
	} else if s.e.board.Ready(task) {
		s.e.board.Done(task, stall.On(errSlowTarget, t))
	}
	return waits
}

// blame attributes the failure of an exchange to the other node, unless its cause is here.
func blame(err error, node state.NodeID) error {
	switch {
	case errors.Is(err, errLater), errors.Is(err, errNotPrimary), errors.Is(err, errLow), errors.Is(err, objstore.ErrDamaged), errors.Is(err, errNoCopy):
		return err
	case errors.Is(err, errMapsDiffer):
		return stall.On(err, node)
	}
	return stall.On(stall.For(health.ForNode, err), node)
}

// ended cleans up after a resync.
func (s *resyncer) ended(l *leading, x *member, err error) {
	task := resyncTask(l.id, x.Node)
	joined := err == nil || errors.Is(err, errJoined)
	s.log.end(x.Node, joined)
	if joined {
		s.e.board.Done(task, nil)
		return
	}
	what, want := "resyncs were interrupted; retrying", stall.Want{Job: health.Resync, Group: l.id}
	if now := l.tenure.State(); isNoSpace(err) && now.Data != nil {
		what, want.Bytes, want.Urgent = "resyncs wait for space", bytesOf(now.Data), now.Low
	}
	s.e.board.Done(task, stall.Needs(blame(err, x.Node), want))
	if s.e.ctx.Err() == nil {
		s.e.log.sparsely(what, x.Node, l.id, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// R9: while its joining is undecided, it counts
	if x.inSync() || l.change != nil && l.change.adds(x.Member) {
		return
	}
	x.drop()
	for i, m := range l.members {
		if m == x {
			l.members = append(l.members[:i:i], l.members[i+1:]...)
			break
		}
	}
}

// join sees x, which has been brought up to date, into the in-sync set: at once if somebody waits
// for it or it is the last one, else with others that are ready by the next tick. A command costs
// every voter two syncs of its disk, and everybody who follows the map something.
func (s *resyncer) join(l *leading, x *member, j *joiner) error {
	l.mu.Lock()
	if !l.serves() {
		l.mu.Unlock()
		return errNotPrimary
	}
	if len(s.slots) > 0 && !l.low() && !l.stalled() {
		s.e.proposer.gather(l)
	} else {
		l.wantSet()
	}
	l.mu.Unlock()
	<-j.ctx.Done() // setMembers ends it when x is a member; whatever fails before ends it too
	return context.Cause(j.ctx)
}

// repair makes a member of the set equal during a takeover.
func (s *resyncer) repair(l *leading, x *member, pos *wire.Position) {
	t := l.takeover
	j := newJoiner(s.e.ctx)
	x.joiner = j
	s.e.wg.Go(func() {
		err := s.bring(l, x, j, true, pos)
		var b wire.Batch
		l.mu.Lock()
		if x.joiner == j {
			x.joiner = nil
			j.end()
		}
		t.repaired(l, x, err, &b)
		l.mu.Unlock()
		b.End()
	})
}
