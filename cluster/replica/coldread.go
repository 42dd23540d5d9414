package replica

import (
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
	fetch func() error             // blocks until the bytes are there
	done  func(error, *wire.Batch) // is called without locks
}

// awaitRead completes a read in the background: in the drive's read queue if cold is not nil, and
// otherwise by fetch.
func (e *Engine) awaitRead(cold *objstore.ColdRead, done func(error, *wire.Batch), fetch func() error) {
	p := &pendingRead{fetch, done}
	e.wg.Add(1)
	if cold == nil || !cold.Start(coldReader{e}, p) {
		go e.blockingRead(p)
	}
}

func (e *Engine) blockingRead(p *pendingRead) {
	defer e.wg.Done()
	var b wire.Batch
	p.done(p.fetch(), &b)
	b.End()
}

// coldReader answers the reads that a drive finished together in one batch, so that they share a
// write to each connection.
type coldReader struct{ e *Engine }

func (c coldReader) ColdReadsDone(reads []*objstore.ColdRead) {
	var b wire.Batch
	answered := 0
	for _, r := range reads {
		if p := r.Tag.(*pendingRead); r.OK {
			p.done(nil, &b)
			answered++
		} else {
			go c.e.blockingRead(p)
		}
	}
	b.End()
	c.e.Stats.DirectReads.Add(int64(answered))
	c.e.wg.Add(-answered)
}
