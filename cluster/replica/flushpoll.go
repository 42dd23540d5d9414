package replica

import (
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// flushPoll is a client's request to flush many groups. It is answered when all flushes that could
// begin at once have ended, and confirms the groups that are durable. The client flushes the other
// groups one by one, and so learns why they wait.
type flushPoll struct {
	r       *connRequest
	durable wire.GroupBits
	flushes []*wire.Request // of the groups that had something to flush
	left    atomic.Int32    // of these, and one while they are begun
}

func (e *Engine) pollFlush(r *connRequest, b *wire.Batch) {
	var poll wire.FlushPoll
	groups := e.agreed().PoolGroups(state.GroupID(r.Group).Pool())
	if poll.Parse(r.IO.CRCs) != nil || len(poll.Groups) != len(wire.NewGroupBits(len(groups))) {
		r.Status, r.Message = wire.StatusInvalid, "malformed poll of groups"
		b.Complete(&r.Request)
		return
	}
	// This is usual for a first flush: the command that opened the session is only moments old.
	if r.IO.Index > e.inUse.view().m.Index || !e.cfg.Leased() {
		r.Status, r.Done.Index = wire.StatusBehind, e.agreed().Index
		b.Complete(&r.Request)
		return
	}
	p := &flushPoll{r: r, durable: wire.NewGroupBits(len(groups))}
	p.left.Store(1)
	defer p.Answered(nil, b)
	var terms uint64
	for i, g := range groups {
		if poll.Groups.Has(i) {
			terms = wire.WithTerm(terms, g.Term)
		}
	}
	if terms != poll.Terms {
		return
	}
	self := e.self()
	flush := wire.Request{Kind: wire.KindFlush, IO: r.IO, Client: r.Client, Came: e.due.looked.Load(), To: p}
	for i, g := range groups {
		if poll.Groups.Has(i) && g.Primary == self {
			flush.Group, flush.Term = uint32(g.ID), g.Term
			p.begin(e.group(g.ID), &flush, b)
		}
	}
}

// begin flushes a group as handle would, unless handle would refuse or park the flush.
func (p *flushPoll) begin(g *group, flush *wire.Request, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.leading
	if l == nil {
		return
	}
	switch what, _ := l.judge(flush, g.e.inUse.view()); {
	case what != proceed:
	case l.log.commit <= l.durable:
		p.durable.Set(g.id.Index())
	case p.r.conn.Charge(p.r.IO.Vid, requestBytes) == nil:
		p.r.cost += requestBytes
		p.left.Add(1)
		r := new(*flush)
		p.flushes = append(p.flushes, r)
		l.flush(r, b)
	}
}

// Answered counts the end of a flush, and answers the poll after the last.
func (p *flushPoll) Answered(_ *wire.Request, b *wire.Batch) {
	if p.left.Add(-1) > 0 {
		return
	}
	for _, r := range p.flushes {
		if r.Status == wire.StatusOK {
			p.durable.Set(state.GroupID(r.Group).Index())
		}
	}
	p.r.Status, p.r.Dst = wire.StatusOK, p.durable
	b.Complete(&p.r.Request)
}
