package replica

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

// Holders and readers send notices to a primary when its shards need a survey (cluster/holder).
// This file carries them.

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
		m.Suspects = append(m.Suspects, holder.ToWire(id))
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
		suspects = holder.AddSuspects(suspects, []shard.ID{holder.FromWire(f.Group, s)})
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
	if l.coder != nil {
		l.coder.Notice(l.agree, from, suspects)
	}
	return true
}
