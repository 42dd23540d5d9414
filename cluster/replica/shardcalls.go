package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

// This file reads shards from holders. A read from this node does not use the network.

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
		done(nil, holder.Down(node), b)
		return
	}
	answered := func(a *wire.Frame, b *wire.Batch) {
		switch {
		case a == nil:
			done(nil, holder.Down(node), b)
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
