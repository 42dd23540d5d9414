package replica

import (
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// Most small reads of encoded blocks need one range of one shard. They take no goroutine: the
// request to the holder joins the caller's batch, and the holder's answer completes the read. So
// reads that arrive together share their messages (bench coded-read). Whatever fails here is
// repeated by the general path in decode.go.

// smallReadMax is how many blocks a connection's reader decompresses for one read.
const smallReadMax = 8

// smallRead is a read of blocks that lie together in one shard.
type smallRead struct {
	run  objstore.EncodedRun
	part stripe.Range
	node state.NodeID // the holder of part
	dst  []byte
}

// findSmallRead returns nil unless the request is such a read. It does not wait for the drive.
func (g *group) findSmallRead(data *objstore.Group, r *wire.Request, v *view) *smallRead {
	first, count := blocksOf(&r.IO)
	if count > smallReadMax || int(r.IO.Len) != count*objstore.BlockSize {
		return nil
	}
	dst := r.Dst[:r.IO.Len]
	runs, err := data.ReadAround(objstore.Key(r.IO.Key), v.chain(r.IO.Vid), first, count, dst, nil, true)
	if err != nil || len(runs) != 1 || len(runs[0].CRCs) != count {
		return nil
	}
	d := decoder{g: g, sg: v.m.Group(g.id), rec: runs[0].Record}
	ranges := d.rec.Ranges(runs[0].Place, count)
	if len(ranges) != 1 || d.sg == nil || len(d.sg.Holders) != d.rec.Code.Shards() {
		return nil
	}
	part := ranges[0]
	part.Shard = d.order(part.Shard)[0]
	node := d.holder(part.Shard)
	if node == state.NoNode {
		return nil
	}
	return &smallRead{run: runs[0], part: part, node: node, dst: dst}
}

// awaitShard is awaitRead for a small read. done may be called before it returns. mu is not held.
func (g *group) awaitShard(s *smallRead, b *wire.Batch, done func(error, *wire.Batch), fetch func() error) {
	e, p, rec := g.e, &pendingRead{g, fetch, done}, s.run.Record
	e.wg.Add(1)
	var claimed atomic.Bool // the read, by the answer or by the timer
	silence := time.AfterFunc(hedgeAfter, func() {
		if claimed.CompareAndSwap(false, true) {
			e.blockingRead(p)
		}
	})
	e.readShard(s.node, holder.ShardID(g.id, rec, s.part.Shard), s.part.Off, s.part.Len, b, func(packed []byte, err error, b *wire.Batch) {
		if !claimed.CompareAndSwap(false, true) {
			return
		}
		silence.Stop()
		if err != nil || rec.Unpack(s.run.Place, packed, s.dst, s.run.CRCs) != nil {
			go e.blockingRead(p)
			return
		}
		e.Stats.EncodedReads.Add(1)
		if !g.mu.TryLock() { // its holder may wait for the drive
			go e.finishRead(p, nil)
			return
		}
		p.done(nil, b)
		e.wg.Done()
	})
}
