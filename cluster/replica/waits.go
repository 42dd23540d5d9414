package replica

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// reasons are what the verdicts say that park a request.
var reasons = map[verdict]wire.Reason{
	parkActivating: wire.ForTakeover, parkResigned: wire.ForHandover, parkClosing: wire.ForSnapshot, parkLow: wire.ForCopies, parkStalled: wire.ForReplicas,
	parkHanding: wire.ForHandover, parkFull: wire.ForReplicas, parkCopying: wire.ForResync, parkMoving: wire.ForDisk,
	parkSealed: wire.ForHandover,
}

// Waits says what requests to this node's primaries have been waiting for longer than
// wire.LongWait.
func (e *Engine) Waits() []*wire.Wait {
	var w wire.Waits
	if d := e.Stuck(); d >= wire.LongWait {
		w.Add(&wire.Request{}, d, wire.Wait{For: wire.ForDisk, Detail: "the node is too busy to serve its placement groups"})
	}
	now := e.now()
	e.eachWaiting(func(g *group, r *wire.Request, why wire.Wait) {
		if r.IO.Vid != 0 { // those of the node itself name no disk, and are nobody's
			w.Add(r, now-time.Duration(r.Came), why)
		}
	})
	return w.All()
}

// waitsTicks is how often the log may learn of requests that wait for long, and sayAgain after how
// long it is told again.
const (
	waitsTicks = 100
	sayAgain   = time.Minute
)

// sayWaits logs how the group is whose request has waited the longest, if that is worth it. It
// returns when it was said last.
func (e *Engine) sayWaits(said, now time.Time) time.Time {
	if now.Sub(said) < sayAgain {
		return said
	}
	longest, line, at := wire.LongWait, "", e.now()
	e.eachWaiting(func(g *group, r *wire.Request, why wire.Wait) {
		if d := at - time.Duration(r.Came); r.IO.Vid != 0 && d >= longest {
			longest, line = d, g.waitLine(r, why)
		}
	})
	if line == "" {
		return said
	}
	e.log.Warn("a request is waiting", "for", longest.Round(time.Second), "request", line, "next", "see `sheep status --all`")
	return now
}

// waitLine says what a request waits for, and how its group is. mu is held.
func (g *group) waitLine(r *wire.Request, why wire.Wait) string {
	return fmt.Sprintf("%v of object %016x at %d+%d waits for %s %v in %s", r.Kind, r.IO.Key, r.IO.Off, r.IO.Len, why.For, why.Nodes, g.describe())
}

// Find says of the requests that which picks what they wait for, and how their groups are, in a
// line for each group.
func (e *Engine) Find(which func(*wire.Request) bool) (list []string) {
	var last *group
	e.eachWaiting(func(g *group, r *wire.Request, why wire.Wait) {
		if g != last && which(r) {
			last = g
			list = append(list, g.waitLine(r, why))
		}
	})
	return list
}

// eachWaiting calls f for every request that the primaries here have, one group after the other,
// with the group's mu held.
func (e *Engine) eachWaiting(f func(*group, *wire.Request, wire.Wait)) {
	for _, g := range e.groups.all() {
		if g.mu.TryLock() { // who holds it for long is in the hands of a disk: see Stuck
			g.eachWaiting(func(r *wire.Request, why wire.Wait) {
				if r != nil {
					f(g, r, why)
				}
			})
			g.mu.Unlock()
		}
	}
}

// eachWaiting is the engine's, for one group. mu is held.
func (g *group) eachWaiting(f func(*wire.Request, wire.Wait)) {
	if g.leading != nil {
		g.leading.eachWaiting(f)
	}
	for _, r := range g.fetching {
		f(r, g.fetchingFor())
	}
}

// eachWaiting is the group's, for what its primary has not answered.
func (l *leading) eachWaiting(f func(*wire.Request, wire.Wait)) {
	for _, r := range l.parked {
		what, _ := l.judge(r, l.e.inUse.view())
		if why, ok := reasons[what]; ok {
			f(r, wire.Wait{For: why, Nodes: l.missing(why)})
		} else if what == parkHeld {
			f(r, l.heldFor())
		} else if first := l.waitingForFill(r); first != nil {
			f(first, wire.Wait{For: wire.ForFill})
		}
	}
	for _, x := range l.loads {
		f(x.r, l.fetchingFor())
	}
	if len(l.log.tail) > 0 {
		why := l.uncommittedFor()
		for _, en := range l.log.tail {
			f(en.req, why)
		}
		for _, pr := range l.reads {
			f(pr.r, why)
		}
	}
	if rd := l.flushes.round; rd != nil {
		why := wire.Wait{For: wire.ForReplicas, Nodes: nodesOf(rd.members, func(*member) bool { return true })}
		if len(rd.members) == 0 {
			why.For = wire.ForDisk
			if !rd.local {
				why.For = wire.ForLease
			}
		}
		for _, w := range slices.Concat(rd.waiters, l.flushes.next) {
			f(w.r, why)
		}
		return
	}
	for _, w := range l.flushes.next { // the set is low
		f(w.r, wire.Wait{For: wire.ForCopies, Nodes: l.absent()})
	}
}

// fetch notes that a goroutine has a request, for which it waits for disks. mu is held.
func (g *group) fetch(r *wire.Request) { g.fetching = append(g.fetching, r) }

// fetched notes that the request is here again. mu is held.
func (g *group) fetched(r *wire.Request) {
	if i := slices.Index(g.fetching, r); i >= 0 {
		g.fetching = slices.Delete(g.fetching, i, i+1)
	}
}

// missing are the nodes that a parked request waits for. mu is held.
func (l *leading) missing(why wire.Reason) []state.NodeID {
	invariant.Held(&l.mu)
	switch why {
	case wire.ForCopies:
		return l.absent()
	case wire.ForReplicas:
		return nodesOf(l.members, func(m *member) bool { return m.inSync() && (m.suspected() || m.acked < l.log.last) })
	case wire.ForTakeover:
		t := l.takeover
		return nodesOf(l.members, func(m *member) bool { return t != nil && t.positions[m] == nil })
	}
	return nil
}

// absent are the nodes that hold a copy, or are to hold one, and are not in service. mu is held.
func (g *group) absent() (list []state.NodeID) {
	invariant.Held(&g.mu)
	if g.agree == nil { // a primary was quicker than the map
		return nil
	}
	agreed := g.e.agreed()
	for _, m := range g.agree.InSync {
		if !agreed.InService(m) {
			list = append(list, m.Node)
		}
	}
	for _, t := range g.agree.Target {
		if !agreed.InService(agreed.Current(t)) && !namesNode(g.agree.InSync, t) {
			list = append(list, t)
		}
	}
	return list
}

// uncommittedFor is what the oldest entry that is not committed waits for. mu is held.
func (l *leading) uncommittedFor() wire.Wait {
	invariant.Held(&l.mu)
	lsn := l.log.tail[0].Number.LSN
	owing := nodesOf(l.members, func(m *member) bool { return l.required(m) && m.acked < lsn })
	switch {
	case len(owing) > 0:
		return wire.Wait{For: wire.ForReplicas, Nodes: owing}
	case l.log.journaled < lsn:
		return wire.Wait{For: wire.ForDisk}
	case l.leaseOut:
		return wire.Wait{For: wire.ForLease}
	}
	return wire.Wait{For: wire.ForCopies, Nodes: l.absent()}
}

func nodesOf(list []*member, which func(*member) bool) (nodes []state.NodeID) {
	for _, m := range list {
		if which(m) {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// describe is a line with all that this node knows of the group's state, for the log: where its
// requests are, and how far its members. mu is held.
func (g *group) describe() string {
	invariant.Held(&g.mu)
	var b strings.Builder
	fmt.Fprintf(&b, "group %d: %s, term %d, entries up to %d, %d in the journal, %d committed", g.id, g.role(), g.fence, g.log.last, g.log.journaled, g.log.commit)
	if g.local.paused() {
		b.WriteString("; it is moving to another drive")
	}
	if g.local.syncing() {
		b.WriteString("; its copy here is being resynced")
	}
	if g.leading != nil {
		g.leading.describe(&b)
	}
	return b.String()
}

// describe is the group's, for its primary.
func (l *leading) describe(b *strings.Builder) {
	fmt.Fprintf(b, "; its grant is of term %d, its set of %d; %d durable; %d requests parked, %d reads", l.granted, l.term, l.durable, len(l.parked), len(l.reads))
	if rd := l.flushes.round; rd != nil {
		fmt.Fprintf(b, "; a flush of %d waits for this node %v and for %v", len(rd.waiters), rd.local, nodesOf(rd.members, func(*member) bool { return true }))
	}
	for _, x := range []struct {
		is   bool
		what string
	}{
		{l.change != nil, "a change of its in-sync set is pending"},
		{l.handTo != state.NoNode, "a handover is pending"},
		{l.leaseOut, "no lease"},
		{l.namesGone, "its in-sync set has a member that stopped, or whose drive failed"},
		{len(l.pauses) > 0, "objects are being copied"},
	} {
		if x.is {
			b.WriteString("; " + x.what)
		}
	}
	for _, m := range l.members {
		fmt.Fprintf(b, "; node %d: sent %d, has %d, in sync %v, suspected %v, connected %v", m.Node, m.sent, m.acked, m.inSync(), m.suspected(), m.conn != nil && m.conn == m.peer().current())
	}
}
