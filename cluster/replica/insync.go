package replica

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/takeover"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// change is a proposal about a group's set whose outcome is not known yet. Until it is, a commit
// needs the old set and the new (R9).
type change struct {
	state.SetChange
	term uint64
}

func (c *change) adds(m state.Member) bool { return isMember(c.Add, m) }

// resigned says that we have asked raft to give the group to another member. mu is held.
func (l *leading) resigned() bool { return l.change != nil && l.change.To != state.NoNode }

// proposer brings wishes of groups before raft: one command at a time, with everything that was
// wished meanwhile.
type proposer struct {
	e      *Engine
	wake   chan struct{}
	ticker *beat.Ticker

	answered atomic.Int64 // when raft last answered, as time since start
	probing  atomic.Bool

	mu       sync.Mutex
	wished   map[*leading]struct{}
	disputes []state.SetChange
}

// healthy says whether raft answered a moment ago. If it did not, healthy asks it something. Writes
// wait while a group is handed over. So a hand-over that has time does not begin while raft may
// need long to decide.
func (p *proposer) healthy() bool {
	if p.e.now()-time.Duration(p.answered.Load()) < time.Second {
		return true
	}
	if p.probing.CompareAndSwap(false, true) {
		p.e.wg.Go(func() {
			defer p.probing.Store(false)
			ctx, cancel := context.WithTimeout(p.e.ctx, 2*time.Second)
			defer cancel()
			cmd := &state.Command{ID: rand.Text(), Time: time.Now(), Sync: &state.SyncChange{By: p.e.self()}}
			if _, err := p.e.cfg.Propose(ctx, cmd); err == nil {
				p.answered.Store(int64(p.e.now()))
			}
		})
	}
	return false
}

const (
	changesMax     = 4096 // in one command
	gatherInterval = 200 * time.Millisecond
)

func (p *proposer) init(e *Engine) {
	p.e, p.wake, p.wished = e, make(chan struct{}, 1), map[*leading]struct{}{}
	p.ticker = beat.NewTicker(gatherInterval)
}

// add has a group's wish proposed now, together with all that were gathered.
func (p *proposer) add(l *leading) {
	p.gather(l)
	p.poke()
}

// gather has a group's wish proposed with the next one that is added, or within gatherInterval.
func (p *proposer) gather(l *leading) {
	p.mu.Lock()
	p.wished[l] = struct{}{}
	p.mu.Unlock()
	p.ticker.Rouse()
}

func (p *proposer) poke() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *proposer) run() {
	for {
		select {
		case <-p.e.ctx.Done():
			return
		case <-p.wake:
		case <-p.ticker.C:
			p.ticker.Next()
		}
		p.proposeDisputes()
		p.round()
	}
}

// round proposes all that is wished now and waits for the outcome to be in use.
func (p *proposer) round() {
	p.mu.Lock()
	wished := p.wished
	p.wished = map[*leading]struct{}{}
	p.mu.Unlock()
	var cmd, rec state.Command
	self := p.e.self()
	cmd.Sync = &state.SyncChange{By: self}
	rec.Recovered = &state.Recovered{By: self}
	asked := map[*leading]*change{}
	for l := range wished {
		if len(cmd.Sync.Changes) == changesMax {
			p.add(l)
			continue
		}
		l.mu.Lock()
		if lsn, ok := l.wantRecovered(); ok {
			rec.Recovered.Groups = append(rec.Recovered.Groups, state.GroupRecovered{Group: l.id, Term: l.term, LSN: lsn})
		}
		if ch := l.wanted(); ch != nil && l.change == nil {
			l.change = ch
			asked[l] = ch
			cmd.Sync.Changes = append(cmd.Sync.Changes, ch.SetChange)
		}
		l.mu.Unlock()
	}
	if len(rec.Recovered.Groups) > 0 {
		p.propose(&rec)
	}
	if len(asked) == 0 {
		return
	}
	p.e.count(cmd.Sync.Changes)
	p.propose(&cmd)
	var b wire.Batch
	for l, ch := range asked { // decided: the map in use holds it, or it was refused
		l.mu.Lock()
		if l.change == ch {
			l.change = nil
			if ch.To != state.NoNode {
				l.handTo, l.noHand = state.NoNode, time.Now().Add(time.Second)
			}
			l.forgetFailedJoiners()
			l.advance(&b)
			l.flushes.setChanged(l, &b)
			l.rerun(&b)
		}
		l.mu.Unlock()
	}
	b.End()
}

// propose returns when the command's outcome is in the map in use. An unknown outcome is asked for
// again, under the same id, until it is known (R9).
func (p *proposer) propose(cmd *state.Command) {
	cmd.ID, cmd.Time = rand.Text(), time.Now()
	for p.e.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(p.e.ctx, 10*time.Second)
		res, err := p.e.cfg.Propose(ctx, cmd)
		if err == nil {
			err = p.e.waitApplied(ctx, res.Index)
		}
		cancel()
		if err == nil {
			p.answered.Store(int64(p.e.now()))
			return
		}
		p.e.log.Warn("a change of in-sync sets is still pending", "error", err,
			"next", "if this repeats, see `sheep status`")
		wait.Sleep(p.e.ctx, 100*time.Millisecond)
	}
}

func (e *Engine) count(list []state.SetChange) {
	for _, c := range list {
		e.Stats.Shrinks.Add(int64(len(c.Remove)))
		e.Stats.Joins.Add(int64(len(c.Add)))
	}
}

// wantSet has the proposer look at the group if it wants another set. mu is held.
func (l *leading) wantSet() {
	if l.change == nil && l.wanted() != nil {
		l.e.proposer.add(l)
	}
}

// wanted says what the group's set should become; nil: what it is. mu is held.
func (l *leading) wanted() *change {
	invariant.Held(&l.mu)
	if l.ended() || l.agree == nil || l.agree.Term != l.term {
		return nil
	}
	ch := &change{term: l.term}
	ch.Group, ch.Term, ch.To = l.id, l.term, state.NoNode
	switch {
	case l.takesOver() && l.takeover.propose(l, ch):
		return ch
	case l.takesOver(), l.disputed():
		return nil
	}
	size := len(l.agree.InSync)
	for _, m := range l.members {
		if m.membership == durable && m.acked >= l.log.commit { // R11, invariant 1
			ch.Add = append(ch.Add, m.Member)
			size++
		}
	}
	agreed := l.e.agreed()
	others, described := l.others(agreed)
	for _, i := range takeover.Leavers(described, size, l.minCopies()) {
		ch.Remove = append(ch.Remove, others[i])
	}
	if len(ch.Add) == 0 && len(ch.Remove) == 0 {
		l.wantRetire(ch)
	}
	if agreed.ShutDown {
		if ch.Awaited = !l.atRest(); !ch.Awaited {
			ch.Remove = nil
		}
	}
	switch {
	case l.local.hasFailed(): // our disk takes nothing any more: any other member does better
		ch.Add, ch.Remove, ch.To = nil, nil, l.otherMember(agreed)
	case l.e.slow.SelfSlow() && l.giveAway(ch, agreed):
	case l.handTo != state.NoNode && len(l.log.tail) == 0 && len(ch.Add)+len(ch.Remove) == 0:
		ch.To = l.handTo
	case l.agree.Lost(): // our drive returned while the node reported that it had none
		ch.To = l.node()
	}
	if len(ch.Add)+len(ch.Remove) == 0 && ch.To == state.NoNode {
		if ch.NoCopy = l.noCopy(); !ch.NoCopy {
			return nil
		}
	}
	return ch
}

// others lists the other members of the agreed set, and describes them as far as takeover.Leavers
// needs it. mu is held.
func (l *leading) others(agreed *state.Map) (list []state.Member, described []takeover.Member) {
	invariant.Held(&l.mu)
	self := l.e.self()
	list = slices.DeleteFunc(slices.Clone(l.agree.InSync), func(who state.Member) bool { return who == self })
	described = make([]takeover.Member, len(list))
	for i, who := range list {
		if m := l.member(who); m != nil {
			described[i] = takeover.Member{Suspected: m.suspected(), Slow: m.peer().signs.Slow()}
		} else {
			described[i] = takeover.Member{Gone: true, Skipped: agreed.Intact(who)}
		}
	}
	return list, described
}

// wantRetire drops copies that are not wanted any more, once all that are wanted are in sync: a
// move never lowers redundancy on its way. If we are one of them, the preferred primary takes over
// first.
func (l *leading) wantRetire(ch *change) {
	for _, t := range l.agree.Target {
		if l.inSyncNode(t) == nil && t != l.node() {
			return
		}
	}
	if !isTarget(l.agree.Target, l.node()) {
		if len(l.agree.Target) > 0 && l.handTo == state.NoNode && time.Now().After(l.noHand) && l.e.proposer.healthy() {
			l.handTo = l.e.agreed().PreferredPrimary(l.agree)
		}
		return
	}
	for _, m := range l.members {
		if m.inSync() && !isTarget(l.agree.Target, m.Node) {
			ch.Remove = append(ch.Remove, m.Member)
		}
	}
}

func (l *leading) inSyncNode(id state.NodeID) *member {
	for _, m := range l.members {
		if m.inSync() && m.Node == id {
			return m
		}
	}
	return nil
}

// preferOther hands the group to its preferred primary when that one is in sync and reachable. mu
// is held.
func (l *leading) preferOther(m *state.Map) bool {
	invariant.Held(&l.mu)
	if time.Now().Before(l.noHand) || !l.serves() || l.change != nil || l.handTo != state.NoNode {
		return false
	}
	for _, m := range l.members { // it would begin anew there
		if !m.inSync() {
			return false
		}
	}
	x := l.inSyncNode(m.PreferredPrimary(l.agree)) // nil if it is this node
	if x == nil || x.suspected() || x.peer().signs.Slow() || !m.InService(x.Member) || x.peer().current() == nil || l.staysFor(x, m) || !l.e.proposer.healthy() {
		return false
	}
	l.handTo = x.Node
	l.wantSet()
	return true
}

// forgetFailedJoiners forgets joiners that failed while their joining was undecided, and now is
// decided against. mu is held.
func (l *leading) forgetFailedJoiners() {
	for i := 0; i < len(l.members); {
		if m := l.members[i]; !m.inSync() && m.joiner.ctx.Err() != nil {
			l.members = append(l.members[:i:i], l.members[i+1:]...)
			continue
		}
		i++
	}
}

// wantRecovered says how far a resumed set recovered, if that is still to be told (R17). mu is
// held.
func (l *leading) wantRecovered() (uint64, bool) {
	invariant.Held(&l.mu)
	if l.takeover == nil || !l.takeover.equal || l.agree.RecoveredAt >= l.agree.Resumes {
		return 0, false
	}
	// Entries of our tail may still be on their way. If we died now, a member that lacks them would
	// take over without another resume, and nobody would send them again.
	for _, m := range l.members {
		if m.acked < l.takeover.recovered {
			return 0, false
		}
	}
	return l.takeover.recovered, true
}
