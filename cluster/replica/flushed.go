package replica

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Only a primary knows that a flush has reached all members. It tells them, so that each copy can
// refuse a history without that flush (dispute.go). One message covers all groups of a connection.

const (
	// flagFlushed in KindCommits says that the positions are entries that all members have flushed.
	flagFlushed = 1
	// flushedTicks is how many ticks lie between two such messages.
	flushedTicks = 5
	// flushedMetaMax bounds one of them.
	flushedMetaMax = 16 << 10
)

// tellFlushedLater is called when more is durable, or the set has changed. mu is held.
func (l *leading) tellFlushedLater() {
	invariant.Held(&l.mu)
	if l.flushedDue {
		return
	}
	l.flushedDue = true
	d := &l.e.due
	d.mu.Lock()
	d.flushed = append(d.flushed, l)
	d.mu.Unlock()
}

// knowsNoFlush reports whether our copy has data, and no record of a flush. Releases before 0.7
// kept none, so R40 would not guard what they wrote until a guest flushes the group. mu is held.
func (l *leading) knowsNoFlush() bool {
	for _, u := range l.local.data.UsedAll {
		if u.Present > 0 {
			return l.local.data.Flushed().IsZero()
		}
	}
	return false
}

// flushUnguarded flushes once after a takeover that found such a copy. mu is held.
func (l *leading) flushUnguarded(b *wire.Batch) {
	if l.unguarded && !l.low() {
		l.unguarded = false
		l.flushes.add(l, &wire.Request{Kind: wire.KindFlush, Group: uint32(l.id), To: flushFunc(func(bool) {})}, l.log.commit, b)
	}
}

// AwaitLastFlushes lets primaries and members exchange these messages once more when the whole
// cluster shuts down.
func (e *Engine) AwaitLastFlushes(ctx context.Context) {
	if e.agreed().ShutDown {
		wait.Sleep(ctx, 2*flushedTicks*tickInterval)
	}
}

// tellFlushed sends what is due.
func (e *Engine) tellFlushed(b *wire.Batch) {
	e.due.mu.Lock()
	list := e.due.flushed
	e.due.flushed = nil
	e.due.mu.Unlock()
	if len(list) == 0 {
		return
	}
	type message struct {
		h    wire.Header
		meta []byte
	}
	messages := map[*wire.Conn]*message{}
	send := func(c *wire.Conn) {
		c.Send(&messages[c].h, messages[c].meta, nil, nil)
		b.Flush(c)
		delete(messages, c)
	}
	for _, l := range list {
		l.mu.Lock()
		pos := l.noteFlushed()
		for _, m := range l.members {
			if pos.LSN == 0 || m.conn == nil {
				continue
			}
			if messages[m.conn] == nil {
				messages[m.conn] = &message{h: wire.Header{Kind: wire.KindCommits, Flags: flagFlushed, Group: pos.Group, Term: l.term, From: e.self().Inc, To: m.Inc}}
			}
			x := messages[m.conn]
			if x.meta = pos.Append(x.meta); len(x.meta) >= flushedMetaMax {
				send(m.conn)
			}
		}
		l.mu.Unlock()
	}
	for c := range messages {
		send(c)
	}
}

// noteFlushed records in our own copy what is durable on all, and returns that entry. mu is held.
func (l *leading) noteFlushed() wire.GroupPos {
	invariant.Held(&l.mu)
	if l.flushedDue = false; !l.serves() {
		return wire.GroupPos{}
	}
	data := l.local.data
	if term := numbering.TermAt(historyOf(data).Terms, l.durable); term != 0 {
		data.NoteFlushed(objstore.Number{Term: term, LSN: l.durable})
	}
	n := data.Flushed()
	return wire.GroupPos{Group: uint32(l.id), Term: n.Term, LSN: n.LSN}
}

// takeFlushed records such an entry if our copy has it. The news is true however late it comes.
func (e *Engine) takeFlushed(pos wire.GroupPos) {
	if e.agreed().Group(state.GroupID(pos.Group)) == nil {
		return
	}
	g, n := e.group(state.GroupID(pos.Group)), objstore.Number{Term: pos.Term, LSN: pos.LSN}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.local.data != nil && g.local.state == whole && includes(historyOf(g.local.data), n) {
		g.local.data.NoteFlushed(n)
	}
}
