package replica

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/takeover"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/internal/load"
)

// load.Judge decides which nodes are slow (R36). This file carries out its orders, and decides
// whether an in-sync set can do without such a node.

const slowTicks = 5 // of tickInterval between two looks

// slowness is what an Engine knows of slow nodes.
type slowness struct {
	load.Judge
	busy atomic.Bool // data was exchanged since the last look
	link load.LinkMeter
}

// exchange notes that data is exchanged.
func (s *slowness) exchange() {
	if !s.busy.Load() {
		s.busy.Store(true)
	}
}

// lookForSlow is the ticker's.
func (e *Engine) lookForSlow(all []*peer, now time.Time, b *wire.Batch) {
	o := e.slow.Look(now, e.seen(all), load.Own{Exchanged: e.slow.busy.Swap(false),
		BusyDrive: e.hasBusyDrive(), Lost: e.cfg.Pulse.Shortage(replicaSilenceMax)})
	for _, i := range o.Dial {
		if n := e.agreed().Node(all[i].node); n != nil && n.Up {
			all[i].ensure()
		}
	}
	for _, i := range o.Back {
		e.log.Info("a slow node has recovered", "node", all[i].node)
		e.resyncer.poke()
	}
	if o.SelfSlow {
		e.log.Warn("this node's network is much slower than that of the others; moving its primaries to them",
			"next", "check this node's network and load")
	}
	if o.Cede && e.cfg.GiveWay != nil {
		e.wg.Go(e.cfg.GiveWay)
	}
	for _, i := range o.Out {
		e.log.Warn("a node is much slower than the others; removing it from in-sync sets that have enough other copies", "node", all[i].node,
			"next", "check that node's network and load")
		e.dropJoiners(all[i])
	}
	for _, i := range o.Tell {
		all[i].tellSlow(b)
	}
	for _, i := range o.AskRate {
		all[i].askForRate(b)
	}
	for _, i := range o.AskSign {
		all[i].askForSign(now, b)
	}
	for _, i := range o.Trial {
		e.wg.Go(all[i].runTrial)
	}
}

// seen describes the nodes for the judge.
func (e *Engine) seen(all []*peer) []load.Seen {
	var detours []string
	if e.cfg.Detours != nil {
		detours = e.cfg.Detours()
	}
	m, list := e.agreed(), make([]load.Seen, len(all))
	for i, p := range all {
		n := m.Node(p.node)
		list[i] = load.Seen{Peer: &p.signs, Connected: p.connected(), Heard: p.lastHeard(),
			Detour: n != nil && slices.Contains(detours, n.Addr)}
	}
	return list
}

// keepsUp says whether a node may be brought up to date: it holds clients up if it is slow, or if
// it keeps failing (R38). It is asked for a sign of life if it gave none lately.
func (p *peer) keepsUp() bool {
	if p.signs.Slow() {
		return false
	}
	now := time.Now()
	ok, ask := p.e.slow.KeepsUp(&p.signs, now, p.restarted.Swap(false))
	if !ok {
		p.e.slow.exchange()
	}
	if ask {
		var b wire.Batch
		p.askForSign(now, &b)
		b.End()
	}
	return ok
}

// dropJoiners ends the resyncs of a slow node.
func (e *Engine) dropJoiners(p *peer) {
	e.eachMember(p, func(l *leading, m *member) {
		if !m.inSync() && !(l.change != nil && l.change.adds(m.Member)) && l.enough() {
			m.joiner.fail(fmt.Errorf("node %d is too slow", m.Node))
		}
	})
}

// giveAway makes ch give a group of this slow node to another member, and says whether there is
// one. If enough copies stay, this node leaves at once, and clients send what is under way to the
// other one. If not, it leaves when nothing is under way. mu is held.
func (l *leading) giveAway(ch *change, agreed *state.Map) bool {
	invariant.Held(&l.mu)
	to := l.otherMember(agreed)
	if to == state.NoNode {
		return false
	}
	if len(l.agree.InSync) > max(l.minCopies(), takeover.SlowCopies) {
		ch.Add, ch.Remove, ch.To = nil, []state.Member{l.e.self()}, to
	} else if l.handTo = to; len(l.log.tail) == 0 && len(ch.Add)+len(ch.Remove) == 0 {
		ch.To = to
	}
	return true
}

// enough says that the group has copies enough to do without those of slow nodes. Members that the
// set only names, because they may return (R10), are no copies. mu is held.
func (l *leading) enough() bool {
	copies := 1
	for _, m := range l.members {
		if m.membership == inSync {
			copies++
		}
	}
	return copies >= max(l.minCopies(), takeover.SlowCopies) && !l.low()
}

// HasOnlySlowPartner reports whether some set would consist of slow nodes alone without this one.
func (e *Engine) HasOnlySlowPartner() bool {
	slow, self := e.Slow(), e.self()
	return len(slow) > 0 && slices.ContainsFunc(e.agreed().Groups, func(g *state.Group) bool {
		return len(g.InSync) > 1 && isMember(g.InSync, self) &&
			!slices.ContainsFunc(g.InSync, func(m state.Member) bool { return m != self && !slices.Contains(slow, m.Node) })
	})
}

// Slow are the nodes that this one keeps out of its sets since they are slow.
func (e *Engine) Slow() (list []state.NodeID) {
	for _, p := range e.peers.all() {
		if p.signs.Slow() {
			list = append(list, p.node)
		}
	}
	return list
}
