package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"syscall"
	"unicode"
	"unicode/utf8"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

var errNotPrimary = stall.For(health.ForTurn, errors.New("no longer the primary"))

// asked is a question to a node whose answer somebody waits for.
type asked struct {
	p    *peer
	kind wire.Kind
	ch   chan *wire.Frame
}

// ask is call for who waits for the answer. What is retained through owner need not be copied.
func (p *peer) ask(h wire.Header, meta, data []byte, owner wire.Holder, b *wire.Batch) *asked {
	q := &asked{p, h.Kind, make(chan *wire.Frame, 1)}
	if !p.call(&h, meta, data, owner, callLimit, func(a *wire.Frame, _ *wire.Batch) { q.ch <- a.Clone() }, b) {
		q.ch <- nil
	}
	return q
}

// reasonIn returns ": " and the text of a refusal. Some refusals carry numbers instead.
func reasonIn(meta []byte) string {
	binary := func(r rune) bool { return unicode.IsControl(r) && r != '\n' }
	if len(meta) == 0 || !utf8.Valid(meta) || bytes.ContainsFunc(meta, binary) {
		return ""
	}
	return ": " + string(meta)
}

// answer waits for the answer. A status other than OK is an error. nil: nothing was asked.
func (q *asked) answer(ctx context.Context) (a wire.Frame, err error) {
	if q == nil {
		return a, nil
	}
	select {
	case f := <-q.ch:
		switch {
		case f == nil:
			return a, fmt.Errorf("%v: no connection to node %d, or it was lost", q.kind, q.p.node)
		case f.Status == wire.StatusNoSpace:
			err = fmt.Errorf("%v: node %d answered %w%s", q.kind, q.p.node, syscall.ENOSPC, reasonIn(f.Meta))
		case f.Status != wire.StatusOK:
			err = fmt.Errorf("%v: node %d answered %v%s", q.kind, q.p.node, f.Status, reasonIn(f.Meta))
		}
		return *f, err
	case <-ctx.Done():
		return a, context.Cause(ctx)
	}
}

// ask asks a replica, as the group's primary, and waits for its answer.
func (l *leading) ask(ctx context.Context, m *member, kind wire.Kind, flags uint8, meta, data []byte, owner wire.Holder) (a wire.Frame, err error) {
	l.mu.Lock()
	h := wire.Header{Kind: kind, Flags: flags, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Inc}
	ended := l.ended()
	l.mu.Unlock()
	if ended {
		return a, errNotPrimary
	}
	var b wire.Batch
	q := m.peer().ask(h, meta, data, owner, &b)
	b.End()
	return q.answer(ctx)
}

// under says that we are still the primary under a term.
func (l *leading) under(term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.ended() && l.term == term
}
