package replica

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// tryFetch is fetch without waiting. With ErrWouldBlock the store may offer its read queue.
func tryFetch(st *objstore.Group, r *wire.Request, v *view) (*objstore.ColdRead, error) {
	first, count := blocksOf(&r.IO)
	if int(r.IO.Len) != count*objstore.BlockSize {
		return nil, fetch(st, r, v, true)
	}
	return st.TryRead(objstore.Key(r.IO.Key), v.chain(r.IO.Vid), first, count, r.Dst)
}

// pendingRead is a read that waits for a drive.
type pendingRead struct {
	g     *group
	fetch func() error             // blocks until the bytes are there
	done  func(error, *wire.Batch) // is called with g.mu held, and releases it
	began time.Duration
}

// beginRead registers a read that waits. finish has to follow, and then e.wg.Done.
func (g *group) beginRead(done func(error, *wire.Batch), fetch func() error) *pendingRead {
	g.e.wg.Add(1)
	return &pendingRead{g, fetch, done, g.e.pace.Reads().Begin(g.e.now())}
}

// finish is called with g.mu held, and releases it.
func (p *pendingRead) finish(err error, b *wire.Batch) {
	p.g.e.pace.Reads().Record(p.began, p.g.e.now())
	p.done(err, b)
}

// awaitRead completes a read in the background: in the drive's read queue if cold is not nil, and
// otherwise by fetch.
func (g *group) awaitRead(cold *objstore.ColdRead, done func(error, *wire.Batch), fetch func() error) {
	e, p := g.e, g.beginRead(done, fetch)
	if cold == nil || !cold.Start(coldReader{e}, p) {
		go e.blockingRead(p)
	}
}

func (n holderNode) QueueRead(cold *objstore.ColdRead, r *holder.PendingRead) bool {
	n.e.wg.Add(1)
	started := cold.Start(coldReader{n.e}, r)
	if !started {
		n.e.wg.Done()
	}
	return started
}

func (e *Engine) blockingRead(p *pendingRead) {
	growStack(0)
	e.finishRead(p, p.fetch())
}

// finishRead waits for the group's mutex, and answers a read.
func (e *Engine) finishRead(p *pendingRead, err error) {
	defer e.wg.Done()
	var b wire.Batch
	p.g.mu.Lock()
	p.finish(err, &b)
	b.End()
}

// coldReader answers the reads that a drive finished together in one batch, so that they share a
// write to each connection.
type coldReader struct{ e *Engine }

// ColdReadsDone runs in the drive's only collector, so it never waits for a group. Otherwise one
// blocked group would stall all reads of the drive, which would then be taken for hung.
func (c coldReader) ColdReadsDone(reads []*objstore.ColdRead) {
	var b wire.Batch
	direct, answered := 0, 0
	for _, r := range reads {
		if r.OK {
			direct++
		}
		switch p, plain := r.Tag.(*pendingRead); {
		case !plain:
			r.Tag.(*holder.PendingRead).Finish(r.OK, &b)
			answered++
		case !r.OK:
			go c.e.blockingRead(p)
		case p.g.mu.TryLock():
			p.finish(nil, &b)
			answered++
		default:
			go c.e.finishRead(p, nil)
		}
	}
	b.End()
	c.e.Stats.DirectReads.Add(int64(direct))
	c.e.wg.Add(-answered)
}
