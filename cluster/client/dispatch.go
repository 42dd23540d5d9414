package client

import (
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// dispatch sends a call to the primary of its group, as the newest map has it, or puts it where it
// waits for that to be possible.
func (c *Client) dispatch(p *call, b *wire.Batch) {
	p.forgetOwn()
	p.leave(false, b)
	for {
		if err := p.s.deadErr(); err != nil {
			p.job.settled(err, b)
			return
		}
		m := c.cfg.Maps.Map()
		if !p.s.route(p, m) {
			c.retry(p, 0)
			return
		}
		if p.pinned() && m.GroupRemoved(p.group()) {
			p.failRemoved(b)
			return
		}
		g := m.Group(p.group())
		if g == nil {
			c.park(p, m.Index+1, 0)
			return
		}
		sg := p.job.heldBy(g)
		if sg != nil && sg.id != g.ID && !p.pinned() { // the session has yet to follow a switch
			c.refollow()
			c.retry(p, 0)
			return
		}
		if sg != nil && sg.id == g.ID && sg.resumes.Load() != g.Resumes {
			if p.s.hold(p, sg, b) {
				return
			}
			continue // the map moved on, or what it asked for is done
		}
		if !c.enter(p, m, g.Primary.Node) || !p.job.ready(g, b) {
			return
		}
		if g.Primary.Node == state.NoNode {
			p.inc, p.node = 0, state.NoNode
			c.park(p, m.Index+1, 0)
			return
		}
		c.sendTo(p, m, g, b)
		return
	}
}

// sendTo fills in what depends on the moment of sending.
func (c *Client) sendTo(p *call, m *state.Map, g *state.Group, b *wire.Batch) {
	id := p.s.ident.Load()
	r := &p.req
	r.Term = g.Term
	r.IO.Vid, r.IO.Gen, r.IO.SessGen, r.IO.Index = id.vid, id.gen, id.sessGen, max(id.index, p.s.barrier.Load())
	p.markWorking(id)
	r.Status, r.Done, r.Message, r.Came = 0, wire.Done{}, "", 0
	r.Extents, r.Mark = r.Extents[:0], wire.Mark{}
	p.node, p.inc, p.resumes = g.Primary.Node, g.Primary.Inc, g.Resumes
	if c.cfg.Local != nil && p.node == c.cfg.LocalNode {
		c.cfg.Local.Submit(r, b)
		return
	}
	if !c.readOwn(p, m, g, b) {
		c.peer(p.node, p.lane()).send(p, m, b)
	}
}
