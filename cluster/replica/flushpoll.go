package replica

import (
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// pollFlush tells a client which of many groups would answer its flush at once, because all that
// they have committed is durable. It never waits: the client flushes the other groups one by one.
func (e *Engine) pollFlush(r *wire.Request, b *wire.Batch) {
	defer b.Complete(r)
	var poll wire.FlushPoll
	groups := e.agreed().PoolGroups(state.GroupID(r.Group).Pool())
	if poll.Parse(r.IO.CRCs) != nil || len(poll.Groups) != len(wire.NewGroupBits(len(groups))) {
		r.Status, r.Message = wire.StatusInvalid, "malformed poll of groups"
		return
	}
	clean, terms, self := wire.NewGroupBits(len(groups)), uint64(0), e.self()
	flush := wire.Request{Kind: wire.KindFlush, IO: r.IO}
	for i, g := range groups {
		if !poll.Groups.Has(i) {
			continue
		}
		flush.Group, flush.Term, terms = uint32(g.ID), g.Term, wire.WithTerm(terms, g.Term)
		if g.Primary == self && e.group(g.ID).flushed(&flush) {
			clean.Set(i)
		}
	}
	if terms != poll.Terms {
		clear(clean)
	}
	r.Status, r.Dst = wire.StatusOK, clean
}

// flushed reports whether handle would answer a flush at once, and with success.
func (g *group) flushed(r *wire.Request) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.leading
	if l == nil {
		return false
	}
	what, _ := l.judge(r, g.e.inUse.view())
	return what == proceed && l.log.commit <= l.durable
}
