package replica

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

// A primary learns of restarts and lost drives from the cluster map. Other reasons for a survey
// reach it as notices: a node has a corrupt shard, a read suspects one, or a node has shards of a
// group of which it is no holder.

const (
	// suspectsMax bounds the suspected shards of a group. Reads report the others again.
	suspectsMax = 64
	// strayPause is the longest time between two looks for shards that do not belong here.
	strayPause = 30 * time.Second
	// noticesMax is how many notices are under way at once.
	noticesMax = 8
)

// notices are those that no primary has acknowledged yet.
type notices struct {
	mu      sync.Mutex
	waiting map[state.GroupID][]shard.ID // with the suspects
}

func (n *notices) add(group state.GroupID, suspects ...shard.ID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waiting == nil {
		n.waiting = map[state.GroupID][]shard.ID{}
	}
	n.waiting[group] = addSuspects(n.waiting[group], suspects)
}

func (n *notices) take() map[state.GroupID][]shard.ID {
	n.mu.Lock()
	defer n.mu.Unlock()
	waiting := n.waiting
	n.waiting = nil
	return waiting
}

func addSuspects(list, more []shard.ID) []shard.ID {
	for _, id := range more {
		if len(list) < suspectsMax && !slices.Contains(list, id) {
			list = append(list, id)
		}
	}
	return list
}

// suspectShard has the primary verify a shard, and rebuild it if necessary.
func (g *group) suspectShard(id shard.ID) { g.e.shards.notices.add(g.id, id) }

// sendNotices is the goroutine that finds stray shards, and delivers notices.
func (e *Engine) sendNotices() {
	var seen *state.Map
	var looked time.Time
	var strays map[state.GroupID]strayAt
	for e.rest(beat.Until(beat.Rest)) {
		m := e.agreed()
		if m != seen || time.Since(looked) >= strayPause {
			e.deleteShardsOf(m.GroupRemoved) // R31
			seen, looked, strays = m, time.Now(), e.findStrays(m, strays)
		}
		var senders errgroup.Group
		senders.SetLimit(noticesMax)
		for id, suspects := range e.shards.notices.take() {
			if sg := m.Group(id); sg != nil {
				senders.Go(func() error {
					if !e.notify(sg, suspects) {
						e.shards.notices.add(id, suspects...)
					}
					return nil
				})
			}
		}
		senders.Wait()
	}
}

// strayAt is the state of a group and of this node in which the primary was told of stray shards.
type strayAt struct{ term, holdersAt, inc uint64 }

// findStrays adds notices for the groups of which this node has shards, but is neither a holder nor
// a successor. It keeps those shards until the primary deletes them: after a rescue or a forced
// recovery they may be the only ones.
func (e *Engine) findStrays(m *state.Map, told map[state.GroupID]strayAt) map[state.GroupID]strayAt {
	strays := map[state.GroupID]strayAt{}
	for _, s := range e.workingStores() {
		for id := range s.Shards().Usage() {
			sg := m.Group(state.GroupID(id))
			if sg == nil || sg.HoldsShards(e.self().Node) {
				continue
			}
			if strays[sg.ID] = (strayAt{sg.Term, sg.HoldersAt, e.self().Inc}); strays[sg.ID] != told[sg.ID] {
				e.shards.notices.add(sg.ID)
			}
		}
	}
	return strays
}

// notify reports whether the group's primary has taken a notice.
func (e *Engine) notify(sg *state.Group, suspects []shard.ID) bool {
	self := e.self()
	if sg.Primary == self {
		return e.group(sg.ID).takeNotice(self.Node, sg.HoldersAt, suspects)
	}
	if !e.agreed().InService(sg.Primary) {
		return false
	}
	m := wire.ShardNotice{Node: uint32(self.Node), HoldersAt: sg.HoldersAt}
	for _, id := range suspects {
		m.Suspects = append(m.Suspects, wireShard(id))
	}
	ctx, cancel := context.WithTimeout(e.ctx, replicaSilenceMax)
	defer cancel()
	p := e.peer(sg.Primary.Node)
	if p.ensure(); !p.awaitDial(ctx) {
		return false
	}
	var b wire.Batch
	q := p.ask(wire.Header{Kind: wire.KindShardNotice, Group: uint32(sg.ID)}, m.Append(nil), nil, nil, &b)
	b.End()
	_, err := q.answer(ctx)
	return err == nil
}

// answerNotice is the primary's end of notify. A notice only causes a survey, so it needs no term.
func (e *Engine) answerNotice(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var m wire.ShardNotice
	if err := m.Parse(f.Meta); err != nil {
		e.refuse(c, f, wire.StatusInvalid, err, b)
		return
	}
	var suspects []shard.ID
	for _, s := range m.Suspects {
		suspects = addSuspects(suspects, []shard.ID{idOnWire(f.Group, s)})
	}
	agreed, id, node := e.agreed(), state.GroupID(f.Group), state.NodeID(m.Node)
	if agreed.Group(id) == nil || agreed.Node(node) == nil || !e.group(id).takeNotice(node, m.HoldersAt, suspects) {
		e.answer(c, f, wire.StatusNotPrimary, nil, b)
		return
	}
	e.answer(c, f, wire.StatusOK, nil, b)
}

// takeNotice returns false if this node is not the group's primary, or its map is behind.
func (g *group) takeNotice(from state.NodeID, holdersAt uint64, suspects []shard.ID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.leading
	if !l.serves() || l.agree.HoldersAt < holdersAt {
		return false
	}
	s := &l.shards
	s.suspects, s.again = addSuspects(s.suspects, suspects), true
	switch holds := l.agree.HoldsShards(from); {
	case holds && len(suspects) == 0: // it has a corrupt shard
		s.doubt()
	case !holds && !slices.Contains(s.strays, from):
		s.strays = append(slices.Clone(s.strays), from)
	}
	return true
}
