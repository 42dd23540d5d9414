package client

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// piece is the part of an Op that concerns one object.
//
//	submit ─▶ overlap table, waiting (R15) ─▶ dispatch … settled ─▶ Op
//	  ▲
//	  └─ throttled list, while too much is retained
//
// Changes stay in the overlap table until they are settled.
type piece struct {
	call
	op *Op

	// In the overlap table.
	chain    *piece // the next younger one of the bucket
	blockers int    // older ones that overlap

	parts    []*piece // of a merged write (merge.go); nil: it is none
	unmerged bool     // it was part of a merged write that failed
}

var piecePool = sync.Pool{New: func() any { return new(piece) }}

func getPiece() *piece { return piecePool.Get().(*piece) }

// putPiece gives a piece of which nothing is in use any more back.
func putPiece(p *piece) {
	p.disown()
	*p = piece{call: call{crcs: p.crcs[:0], req: wire.Request{Extents: p.req.Extents[:0]}}}
	piecePool.Put(p)
}

// prepare makes p the part of op that concerns one object.
func (p *piece) prepare(op *Op, index, off, n uint32) {
	s := op.s
	p.begin(s, p)
	p.op, p.unmerged = op, false
	r := &p.req
	r.Kind, r.Flags = op.Kind, 0
	if op.Provision && op.Kind == wire.KindZero {
		r.Kind = wire.KindWrite
	}
	if op.FUA {
		r.Flags = wire.FlagFUA
	}
	if op.Bulk && op.Kind == wire.KindRead {
		r.Flags = wire.FlagBulk
	}
	if s.fills {
		if r.Flags = wire.FlagFill; p.changes() {
			r.Flags |= wire.FlagFUA // F3
		}
	}
	r.Group = uint32(state.GroupOf(s.pool, s.root, index))
	if r.Kind == wire.KindExtents {
		// the disk's last block may be partly beyond its end
		n = (n + blockSize - 1) &^ (blockSize - 1)
	}
	r.IO = wire.IO{Key: uint64(s.root)<<32 | uint64(index), Off: off, Len: n}
	r.Data, r.Owner, r.Dst, r.Extents, r.Message = nil, nil, nil, r.Extents[:0], ""
	at := uint64(index)*objectSize + uint64(off) - op.Off
	switch {
	case r.Kind == wire.KindRead:
		r.Dst = op.Data[at : at+uint64(n) : at+uint64(n)]
	case r.Kind != op.Kind:
		r.Data, r.Owner = zeros()[:n:n], forever{}
		p.sum()
	case r.Kind == wire.KindWrite:
		r.Data, r.Owner = op.Data[at:at+uint64(n):at+uint64(n)], op.Owner
		p.own()
		p.sum()
	}
}

// zeros are as many as a piece can have.
var zeros = sync.OnceValue(func() []byte { return make([]byte, objectSize) })

// forever is the Owner of bytes that are never given back.
type forever struct{}

func (forever) Retain()  {}
func (forever) Release() {}

func appendSums(sums, data []byte) []byte {
	for at := 0; at < len(data); at += blockSize {
		sums = binary.LittleEndian.AppendUint32(sums, wire.Checksum(data[at:at+blockSize]))
	}
	return sums
}

func wholeBlocks(off, n uint32) bool { return (off|n)%blockSize == 0 }

// index is the object's within its disk.
func (p *piece) index() uint32 { return uint32(p.req.IO.Key) }

// blocks are the first and the one past the last 4 KiB block that p touches, within its object.
func (p *piece) blocks() (first, end uint32) {
	io := &p.req.IO
	return io.Off / blockSize, (io.Off + io.Len + blockSize - 1) / blockSize
}

func (p *piece) waitedBy(gone *atomic.Bool) bool { return p.op.Gone == gone }

// heldBy is what the session knows of the piece's group. Before the first change goes there it
// begins to.
func (p *piece) heldBy(g *state.Group) *sgroup {
	s := p.s
	sg := s.sgroup(g.ID.Index())
	if sg == nil && p.changes() {
		s.mu.Lock()
		sg = s.getGroup(g)
		s.mu.Unlock()
	}
	return sg
}

func (p *piece) ready(g *state.Group, b *wire.Batch) bool {
	err := p.s.numberChange(p, g)
	if p.s.losses.any.Load() && p.req.Kind == wire.KindRead && p.s.isLost(p) {
		err = p.errorf(syscall.EIO, "acknowledged writes to this range were lost and have not been rewritten")
	}
	if err != nil {
		p.settled(err, b)
	}
	return err == nil
}

func (p *piece) acknowledged(b *wire.Batch) {
	if !p.changes() {
		p.settled(nil, b)
		return
	}
	s := p.s
	s.mu.Lock()
	sg := s.sgroup(p.group().Index())
	// Nothing is kept for a former home, so its answer has to say that the change is durable.
	former := p.pinned() && sg.id != p.group()
	if former && p.req.Flags&wire.FlagFUA != 0 {
		s.losses.heal(p)
		s.mu.Unlock()
		p.settled(nil, b)
		return
	}
	if former {
		p.req.Flags |= wire.FlagFUA
	}
	if sg.outdated(&p.call) {
		s.mu.Unlock()
		s.c.repeat(&p.call, b)
		return
	}
	if s.deadErr() == nil {
		s.remember(sg, p)
	}
	free := s.changed(p)
	s.mu.Unlock()
	p.finish(nil, free, b)
}

func (p *piece) settled(err error, b *wire.Batch) {
	p.leave(false, b)
	var free callList
	if p.parts != nil && err != nil {
		free = p.split()
	} else if p.changes() {
		p.s.mu.Lock()
		free = p.s.changed(p)
		p.s.mu.Unlock()
	}
	p.finish(err, free, b)
}

// finish tells the Op, and lets go what waited behind p (R15). After a failure, changes whose
// callers have gone are not sent: each would wait as long as p did, one after the other.
func (p *piece) finish(err error, free callList, b *wire.Batch) {
	c := p.s.c
	p.done(err, b)
	for q := free.pop(); q != nil; q = free.pop() {
		if err != nil && q.gone() {
			q.cancel(b)
		} else {
			c.dispatch(q.job.(*piece).merged(), b)
		}
	}
}

// done gives the outcome to the Op. A merged write gives it to its parts, unless it has failed.
func (p *piece) done(err error, b *wire.Batch) {
	p.disown()
	if p.parts == nil {
		p.op.pieceDone(p, err, b)
		return
	}
	if err == nil {
		for _, q := range p.parts {
			q.done(nil, b)
		}
	}
	putPiece(p)
}
