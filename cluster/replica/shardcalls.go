package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// This file has the calls to holders. A call to this node does not use the network.

// busyPause is the pause before a shard is sent again to a holder that has too many waiting.
const busyPause = 10 * time.Millisecond

var errHolderDown = errors.New("the holder is down or does not answer")

func stripeOfShard(id shard.ID) stripe.Name { return stripe.Name{Key: id.Key, Term: id.Term, N: id.N} }

func holderDown(node state.NodeID) error { return fmt.Errorf("node %d: %w", node, errHolderDown) }

// readShard reads n bytes of a shard from a node, without blocking. done is called once, possibly
// before readShard returns or in a connection's reader, and data is valid only until it returns.
// The errors shard.ErrMissing and shard.ErrCorrupt are the holder's answers. mu is not held.
func (e *Engine) readShard(node state.NodeID, id shard.ID, off, n int, b *wire.Batch, done func(data []byte, err error, b *wire.Batch)) {
	if node == e.self().Node {
		e.holder.Read(id, off, n, b, func(buf *wire.Buf, err error, b *wire.Batch) {
			if err != nil {
				done(nil, err, b)
				return
			}
			done(buf.B, nil, b)
		})
		return
	}
	if m := e.agreed(); !m.InService(m.Current(node)) {
		done(nil, holderDown(node), b)
		return
	}
	answered := func(a *wire.Frame, b *wire.Batch) {
		switch {
		case a == nil:
			done(nil, holderDown(node), b)
		case a.Status != wire.StatusOK:
			done(nil, holder.ErrorOf(node, a.Status, a.Meta), b)
		case len(a.Data) != n:
			done(nil, fmt.Errorf("node %d sent %d bytes of shard %v instead of %d", node, len(a.Data), id, n), b)
		default:
			done(a.Data, nil, b)
		}
	}
	p := e.peer(node).lane(state.GroupID(id.Group), n >= wire.BulkBytes)
	m := wire.ShardRead{Shard: holder.ToWire(id), Off: uint32(off), Len: uint32(n)}
	send := func(b *wire.Batch) bool {
		return p.call(&wire.Header{Kind: wire.KindShardRead, Group: id.Group}, m.Append(make([]byte, 0, 40)), nil, nil, syncSilenceMax, answered, b)
	}
	if send(b) {
		return
	}
	e.wg.Go(func() {
		var b wire.Batch
		if !p.awaitDial(e.ctx) || !send(&b) {
			answered(nil, &b)
		}
		b.End()
	})
}

// awaitDial waits for the outcome of the dial that is under way, if there is one. Unlike connect,
// it does not try again: a reader has other holders to ask.
func (p *peer) awaitDial(ctx context.Context) bool {
	for pause := 200 * time.Microsecond; ; pause = min(2*pause, 20*time.Millisecond) {
		p.mu.Lock()
		connected, dialing := p.conn != nil, p.dialing
		p.mu.Unlock()
		if connected || !dialing || wait.Sleep(ctx, pause) != nil {
			return connected
		}
	}
}

// ReadShard reads a range of a shard from any node. The errors shard.ErrMissing and
// shard.ErrCorrupt are the holder's answers. It does not write to dst after it has returned.
func (rt *Runtime) ReadShard(ctx context.Context, node state.NodeID, id shard.ID, off int, dst []byte) error {
	var claimed atomic.Bool // dst, by the answer or by the caller that leaves
	done := make(chan error, 1)
	var b wire.Batch
	rt.e.readShard(node, id, off, len(dst), &b, func(data []byte, err error, _ *wire.Batch) {
		if claimed.CompareAndSwap(false, true) {
			copy(dst, data)
			done <- err
		}
	})
	b.End()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		if claimed.CompareAndSwap(false, true) {
			return context.Cause(ctx)
		}
		return <-done
	}
}

// order is a primary's message to a holder.
type order struct {
	to    state.Member
	kind  wire.Kind
	flags uint8
	hash  uint64
	ids   []shard.ID
	data  []byte
}

// order sends an order that is valid for the holders of sg, and returns the answer's meta.
func (l *leading) order(ctx context.Context, sg *state.Group, o order) ([]byte, error) {
	l.mu.Lock()
	h := wire.Header{Kind: o.kind, Flags: o.flags, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: o.to.Inc}
	serves := l.serves()
	l.mu.Unlock()
	agreed := l.e.agreed()
	switch {
	case !serves:
		return nil, errNotPrimary
	case !agreed.InService(o.to):
		return nil, holderDown(o.to.Node)
	}
	m := wire.ShardOrder{Index: agreed.Index, HoldersAt: sg.HoldersAt, Hash: o.hash}
	for _, id := range o.ids {
		m.Shards = append(m.Shards, holder.ToWire(id))
	}
	if o.to.Node == l.node() {
		status, meta := l.e.holder.Obey(&h, &m, o.data)
		return meta, holder.ErrorOf(o.to.Node, status, meta)
	}
	l.e.due.ticker.Rouse()
	p := l.e.peer(o.to.Node).lane(l.id, len(o.data) > 0)
	for limit := time.Now().Add(callLimit); ; {
		if err := p.connect(ctx); err != nil {
			return nil, cmp.Or(context.Cause(ctx), holderDown(o.to.Node))
		}
		var b wire.Batch
		q := p.ask(h, m.Append(nil), o.data, nil, &b)
		b.End()
		a, err := q.answer(ctx)
		switch {
		case err != nil && a.Status == wire.StatusOK: // no answer
			return nil, cmp.Or(context.Cause(ctx), holderDown(o.to.Node))
		case a.Status != wire.StatusBusy || time.Now().After(limit):
			return a.Meta, holder.ErrorOf(o.to.Node, a.Status, a.Meta)
		}
		if err := wait.Sleep(ctx, busyPause); err != nil {
			return nil, err
		}
	}
}

// putShard stores a shard of a new stripe on a holder. It is durable if the error is nil.
func (l *leading) putShard(ctx context.Context, node state.NodeID, id shard.ID, data []byte) error {
	l.mu.Lock()
	sg := l.agree
	l.mu.Unlock()
	_, err := l.order(ctx, sg, order{to: l.e.agreed().Current(node), kind: wire.KindShardPut, hash: stripe.Hash(data), ids: []shard.ID{id}, data: data})
	if err != nil {
		return fmt.Errorf("store shard %v: %w", id, err)
	}
	return nil
}
