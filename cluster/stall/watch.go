package stall

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The map shows neither free space nor a broken link. So the board polls the nodes that its tasks
// wait for, with one request for each node however many tasks there are.

const (
	// PollPeriod is the time between two requests to a node.
	PollPeriod = 2 * time.Second
	// idlePeriod is how often a board without stalls looks for work that is due.
	idlePeriod = 10 * time.Second
	asksMax    = 16 // at once
	// gainMin is how much room a drive has to gain before a task tries again.
	gainMin = 2 << 20
	// wantAfter gives the balancer the time to find a node with room, before any trash is purged.
	wantAfter = 20 * time.Second
)

// answer is the result of the last request to a node.
type answer struct {
	room   []int64
	silent bool
}

// Run watches the causes of the stalls until ctx ends.
func (b *Board) Run(ctx context.Context) {
	for {
		b.findDue(b.cfg.Map(), b.cfg.Self().Node)
		period, added := idlePeriod, b.added
		if b.poll(ctx) {
			period, added = PollPeriod, nil
		}
		select {
		case <-beat.After(period):
		case <-added:
		case <-ctx.Done():
			return
		}
	}
}

// poll asks the nodes that tasks wait for, and reports whether any task is stalled.
func (b *Board) poll(ctx context.Context) bool {
	asked, stalled := b.awaited()
	var all errgroup.Group
	all.SetLimit(asksMax)
	for node, wants := range asked {
		all.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, PollPeriod)
			defer cancel()
			room, err := b.cfg.Ask(ctx, node, Query{b.cfg.Self().Node, wants})
			b.take(node, answer{room, err != nil})
			return nil
		})
	}
	all.Wait()
	return stalled
}

// awaited lists the nodes to ask, each with the room that tasks want of it.
func (b *Board) awaited() (nodes map[state.NodeID][]Want, some bool) {
	m, self := b.cfg.Map(), b.cfg.Self()
	b.mu.Lock()
	defer b.mu.Unlock()
	nodes, stalled := map[state.NodeID][]Want{}, b.stalled(m, self)
	for _, e := range stalled {
		for _, id := range e.nodes {
			remote := id != self.Node
			if !m.InService(m.Current(id)) || !remote && e.For != health.ForSpace {
				continue
			}
			wants := nodes[id]
			if e.For == health.ForSpace && e.want.Bytes > 0 && len(wants) < wantsMax && time.Since(e.Since) >= wantAfter {
				wants = append(wants, e.want)
			}
			nodes[id] = wants
		}
	}
	for id := range b.nodes {
		if _, ok := nodes[id]; !ok {
			delete(b.nodes, id)
		}
	}
	return nodes, len(stalled) > 0
}

// take wakes the tasks for which a node's answer is good news.
func (b *Board) take(node state.NodeID, a answer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	returned := b.nodes[node].silent
	if b.nodes[node] = a; a.silent {
		return
	}
	for _, e := range b.entries {
		if slices.Contains(e.nodes, node) {
			gained := e.gains(node, a.room)
			e.woken = e.woken || gained && e.For == health.ForSpace || returned && e.For != health.ForSpace
		}
	}
}

// gains reports whether a drive has more room than at its lowest.
//
// A transfer that fails deletes what it has copied, and must not wake itself for ever. So its mark
// does not fall. It rises at the second gain: the room of the first may have gone to others.
func (e *entry) gains(node state.NodeID, room []int64) (gained bool) {
	from, known := e.room[node]
	if len(from) != len(room) {
		e.room[node] = slices.Clone(room)
		return known
	}
	transfer := e.Job == health.Transfer
	if transfer && (e.woken || !e.ready.IsZero()) {
		return false
	}
	for i, now := range room {
		more := now-from[i] >= gainMin
		if gained = gained || more; more && (!transfer || e.tried) || !transfer && now < from[i] {
			from[i] = now
		}
	}
	e.tried = e.tried != gained
	return gained
}

// measureFromNow has gains counted from the nodes' last answers. mu is held.
func (b *Board) measureFromNow(e *entry) {
	for _, id := range e.nodes {
		if room := b.nodes[id].room; room != nil {
			e.room[id] = slices.Clone(room)
		}
	}
}

// fullest returns the node whose best drive has the least room. mu is held.
func (b *Board) fullest(nodes []state.NodeID) state.NodeID {
	best := func(id state.NodeID) int64 {
		if room := b.nodes[id].room; len(room) > 0 {
			return slices.Max(room)
		}
		return math.MaxInt64
	}
	return slices.MinFunc(nodes, func(x, y state.NodeID) int { return cmp.Compare(best(x), best(y)) })
}
