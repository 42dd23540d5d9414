package client

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A VM whose requests wait sees a pause and nothing else. So the log of its client says that they
// wait, for whom, and when they go on.
const (
	waitWorthSaying = 5 * time.Second
	waitSaidAgain   = time.Minute
)

// waits is what was said of requests that wait. Only the tender has it.
type waits struct {
	said  int64 // tick; 0: nothing, since all was well
	since int64 // tick of the oldest that was said
}

// sayWaits looks for requests that have waited for long.
func (c *Client) sayWaits(m *state.Map) {
	now := c.now.Load()
	oldest, why := c.oldestWait(m, now)
	w := &c.waits
	switch {
	case why == "" && w.said != 0:
		c.log.Info("requests resumed", "waited", time.Duration(now-w.since)*tick)
		*w = waits{}
	case why != "" && (w.said == 0 || now-w.said >= ticks(waitSaidAgain)):
		if w.said == 0 {
			w.since = oldest
		}
		w.said = now
		next := "see `sheep status`"
		if err := c.refusal(); err != nil {
			why, next = err.Error(), afterRefusal
		}
		c.log.Warn("requests wait", "for", time.Duration(now-oldest)*tick, "why", why, "next", next)
	}
}

// oldestWait finds the request that has waited the longest, if that is worth a word, and why it
// does.
func (c *Client) oldestWait(m *state.Map, now int64) (oldest int64, why string) {
	oldest = now - ticks(waitWorthSaying) + 1
	c.eachWaiting(func(p *call, what wire.Reason) {
		c.rouse()
		if p.born < oldest {
			oldest, why = p.born, p.words(m, what)
		}
	})
	return oldest, why
}

// Waits says what requests have been waiting for longer than wire.LongWait; those that a primary in
// this process has, it knows (replica.Engine.Waits).
func (c *Client) Waits() []*wire.Wait {
	var list wire.Waits
	now, m := c.now.Load(), c.Map()
	c.eachWaiting(func(p *call, what wire.Reason) {
		r := p.req
		r.IO.Vid = p.s.ident.Load().vid
		list.Add(&r, time.Duration(now-p.born)*tick, p.wait(m, what))
	})
	return list.All()
}

// waiting is Disk.Waiting, of all disks.
func (c *Client) waiting(gone *atomic.Bool) (list []string) {
	m, now := c.Map(), c.now.Load()
	c.eachWaiting(func(p *call, what wire.Reason) {
		if p.job.waitedBy(gone) {
			list = append(list, fmt.Sprintf("%v of object %016x at %d+%d, group %d, for %v: %s", p.req.Kind, p.req.IO.Key, p.req.IO.Off, p.req.IO.Len, p.group(),
				time.Duration(now-p.born)*tick, p.words(m, what)))
		}
	})
	for _, s := range c.books.sessions() {
		s.mu.Lock()
		for _, p := range s.changes.under.buckets {
			for ; p != nil; p = p.chain {
				if p.blockers > 0 && p.waitedBy(gone) {
					list = append(list, fmt.Sprintf("%v of object %016x at %d+%d: behind %d earlier changes of these blocks", p.req.Kind, p.req.IO.Key, p.req.IO.Off, p.req.IO.Len, p.blockers))
				}
			}
		}
		s.mu.Unlock()
	}
	if local, ok := c.cfg.Local.(wire.Finder); ok {
		list = append(list, local.Find(func(r *wire.Request) bool {
			j, ok := r.To.(job)
			return ok && j.waitedBy(gone)
		})...)
	}
	return list
}

// eachWaiting calls f for every request that is under way and not with a primary in this process. f
// takes no lock.
func (c *Client) eachWaiting(f func(p *call, what wire.Reason)) {
	each := func(l *callList, what wire.Reason) {
		for p := l.first; p != nil; p = p.next {
			f(p, what)
		}
	}
	c.parked.mu.Lock()
	each(&c.parked.calls, wire.ForService)
	c.parked.mu.Unlock()
	c.windows.mu.Lock()
	for _, w := range c.windows.all {
		each(&w.waiting, wire.ForAnswer)
	}
	c.windows.mu.Unlock()
	c.eachPeer(func(x *peer) {
		x.mu.Lock()
		defer x.mu.Unlock()
		each(&x.waiting, wire.ForAnswer)
		for p := range x.sent.All() {
			f(p, wire.ForAnswer)
		}
	})
	for _, s := range c.books.sessions() {
		s.mu.Lock()
		each(&s.lapsed.waiting, wire.ForSession)
		each(&s.changes.throttled, wire.ForMemory)
		for i := 0; s.groups.holds > 0 && i < len(s.groups.all); i++ {
			each(&s.groups.all[i].held, wire.ForResent)
		}
		s.mu.Unlock()
	}
}

// wait is what a request waits for, in facts.
func (p *call) wait(m *state.Map, what wire.Reason) wire.Wait {
	w := wire.Wait{For: what}
	switch g := m.Group(p.group()); {
	case what == wire.ForAnswer:
		w.Nodes = []state.NodeID{p.node}
	case what != wire.ForService:
	case g == nil || g.Primary.Node == state.NoNode:
		w.For = wire.ForPrimary
		if g != nil {
			for _, b := range g.InSync {
				w.Nodes = append(w.Nodes, b.Node)
			}
		}
	default:
		w.Nodes, w.Detail = []state.NodeID{p.node}, p.req.Status.String()
	}
	return w
}

// words are what a request waits for, in the log of a program that has no other way to say it.
func (p *call) words(m *state.Map, what wire.Reason) string {
	switch what {
	case wire.ForAnswer:
		return p.s.c.whyUnanswered(m, p.node)
	case wire.ForService:
		return p.whyParked(m)
	case wire.ForSession:
		return fmt.Sprintf("the session for %s has expired, and the cluster has not renewed it yet", p.s.name)
	case wire.ForMemory:
		return "unflushed writes have reached their memory limit, and the flush has not finished"
	}
	return fmt.Sprintf("acknowledged writes to group %d were lost in a power failure and are being resent", p.group())
}

// whyParked is what the map and the last answer say of a request that can't be sent, or was sent
// back.
func (p *call) whyParked(m *state.Map) string {
	g := m.Group(p.group())
	switch {
	case g == nil:
		return fmt.Sprintf("group %d is not known yet", p.group())
	case g.Primary.Node == state.NoNode:
		var names []string
		for _, b := range g.InSync {
			names = append(names, nameOf(m, b.Node))
		}
		return fmt.Sprintf("no node with a complete copy of group %d is in service: start %s", g.ID, strings.Join(names, " or "))
	}
	if p.groupIsBusy() && p.changes() && lacksCopies(m, g) {
		return p.s.c.whyUnanswered(m, g.Primary.Node)
	}
	said := p.req.Status.String()
	if p.req.Message != "" {
		said += ", " + p.req.Message
	}
	return fmt.Sprintf("%s, the primary of group %d, is not serving it (%s): it or its replicas may be down or unreachable; see `sheep status`", nameOf(m, p.node), g.ID, said)
}

// whyUnanswered is what the map and the connections say of a node that owes an answer.
func (c *Client) whyUnanswered(m *state.Map, node state.NodeID) string {
	short, example := 0, (*state.Group)(nil)
	for _, g := range m.Groups {
		if g.Primary.Node == node && lacksCopies(m, g) {
			short, example = short+1, g
		}
	}
	if short == 0 && c.answersOthers(node) {
		return nameOf(m, node) + " answers other requests, so these may be in a queue"
	} else if short == 0 {
		return nameOf(m, node) + " does not answer"
	}
	return fmt.Sprintf("writes to %d groups of %s wait until %d copies are in sync (group %d has %d): see `sheep status` for the nodes that are down",
		short, nameOf(m, node), m.Pool(example.ID.Pool()).MinCopies, example.ID, len(example.InSync))
}

// answersOthers reports whether requests to a node have made progress during the wait.
func (c *Client) answersOthers(node state.NodeID) (moves bool) {
	since := max(c.now.Load()-ticks(waitWorthSaying/2), 0)
	c.eachPeer(func(p *peer) { moves = moves || p.node == node && p.moved.Load() > since })
	return moves
}

func nameOf(m *state.Map, id state.NodeID) string {
	if n := m.Node(id); n != nil {
		return fmt.Sprintf("node %s (%s)", m.NodeName(id), n.Addr)
	}
	return fmt.Sprintf("node %d", id)
}
