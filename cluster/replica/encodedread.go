package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A request that meets encoded blocks is treated like one that waits for a drive: a goroutine gets
// the bytes (decode.go), and then all checks are repeated under the group's lock.

const (
	// shardsRetry is the pause before a request tries again to decode a stripe.
	shardsRetry = 250 * time.Millisecond
	// shardsPatience is how long a request from a connection waits here for shards. Then its client
	// has to send it again, which ends the requests of clients that are gone.
	shardsPatience = time.Minute
)

// mustFetch says that a read which must not wait has met a block that needs a drive or a holder.
func mustFetch(err error) bool {
	return errors.Is(err, objstore.ErrWouldBlock) || errors.Is(err, objstore.ErrEncoded)
}

// fetchDecoding is fetch in a group that may have encoded blocks. No lock is held.
func (g *group) fetchDecoding(data *objstore.Group, r *wire.Request, v *view) error {
	first, count := blocksOf(&r.IO)
	key, chain := objstore.Key(r.IO.Key), v.chain(r.IO.Vid)
	if int(r.IO.Len) == count*objstore.BlockSize {
		return g.readBlocks(g.e.ctx, data, key, chain, first, r.Dst[:r.IO.Len], nil)
	}
	buf := wire.GetBuf(count * objstore.BlockSize)
	defer buf.Release()
	if err := g.readBlocks(g.e.ctx, data, key, chain, first, buf.B, nil); err != nil {
		return err
	}
	copy(r.Dst, buf.B[r.IO.Off%objstore.BlockSize:])
	return nil
}

// stillEncoded says that a block is in the place from which it was decoded. A busy group cannot
// tell that from its recent changes, because holders may take longer than it remembers them.
func (e *edge) stillEncoded(data *objstore.Group, key objstore.Key, chain []objstore.VidGen, scratch []byte) bool {
	if len(e.runs) == 0 {
		return false
	}
	now, err := data.ReadAround(key, chain, e.block, 1, scratch, nil, true)
	return err == nil && slices.EqualFunc(now, e.runs, sameRun)
}

// awaitShards pauses after an error for which a request is going to try again.
func (l *leading) awaitShards(err error) {
	if errors.Is(err, errShardsAway) && l.e.rest(shardsRetry) {
		l.e.log.sparsely("requests are waiting for shards", l.node(), l.id, err)
	}
}

// retryDecoding handles a request again that found too few shards. mu is held.
func (l *leading) retryDecoding(r *wire.Request, b *wire.Batch) {
	invariant.Held(&l.mu)
	if l.e.ctx.Err() != nil || r.Crossed && l.e.now()-time.Duration(r.Came) > shardsPatience {
		l.refuse(r, wire.StatusBehind, b)
		return
	}
	switch {
	case !mayWait(r):
		l.refuse(r, wire.StatusBusy, b)
	case r.Kind == wire.KindRead:
		l.handleParked(r, b)
	default:
		l.loadLater(r, l.e.inUse.view(), b)
	}
}

// fetchingFor is what the requests wait for that goroutines are fetching blocks for. mu is held.
func (g *group) fetchingFor() wire.Wait {
	invariant.Held(&g.mu)
	m := g.e.agreed()
	unreadable := g.leading != nil && g.leading.coder != nil && g.leading.coder.Status().Unreadable
	if g.agree == nil || !unreadable && !m.Undecodable(g.agree) {
		return wire.Wait{For: wire.ForDisk}
	}
	down := slices.DeleteFunc(slices.Clone(g.agree.Holders), func(id state.NodeID) bool {
		return id == state.NoNode || m.InService(m.Current(id))
	})
	return wire.Wait{For: wire.ForCopies, Nodes: down}
}
