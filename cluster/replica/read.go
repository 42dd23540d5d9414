package replica

import (
	"errors"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// uncommitted returns the newest entry behind since that changes these blocks and is not committed;
// 0: none. mu is held.
func (l *leading) uncommitted(key objstore.Key, first, count int, since uint64) uint64 {
	return l.log.newest(key, first, count, since, true)
}

// unreadable is uncommitted for readers. They need not wait for a repair, because the block has the
// same bytes before and after it. A repair may take long if a replica does not answer and cannot
// leave the set. mu is held.
func (l *leading) unreadable(key objstore.Key, first, count int, since uint64) uint64 {
	return l.log.newest(key, first, count, since, false)
}

// blocksOf is the range of blocks a request touches.
func blocksOf(io *wire.IO) (first, count int) {
	first = int(io.Off / objstore.BlockSize)
	end := (int(io.Off) + int(io.Len) + objstore.BlockSize - 1) / objstore.BlockSize
	return first, end - first
}

// read answers from the store what is committed. The bytes are fetched without the lock; if an
// entry for the same blocks was numbered meanwhile and is not committed, they may be its: then the
// read waits for it and looks again. mu is held, and released meanwhile.
func (l *leading) read(r *wire.Request, v *view, b *wire.Batch) {
	if r.Flags&wire.FlagProbe != 0 {
		l.answerWithMark(r, b)
		return
	}
	if l.pausesRead(r) {
		l.refuse(r, wire.StatusBehind, b)
		return
	}
	first, count := blocksOf(&r.IO)
	if lsn := l.unreadable(objstore.Key(r.IO.Key), first, count, 0); lsn != 0 {
		l.parkRead(r, lsn, b)
		return
	}
	since, st := l.log.last, l.local.data
	l.mu.Unlock()
	cold, err := tryFetch(st, r, v)
	var small *smallRead
	if errors.Is(err, objstore.ErrEncoded) {
		small = l.findSmallRead(st, r, v)
	}
	l.mu.Lock()
	switch {
	case small != nil:
		done, fetch := l.readLater(r, v, st, since)
		l.mu.Unlock()
		l.awaitShard(small, b, done, fetch)
		l.mu.Lock()
		return
	case mustFetch(err):
		done, fetch := l.readLater(r, v, st, since)
		l.awaitRead(cold, done, fetch)
		return
	}
	l.readDone(r, v, st, err, since, b)
}

// fetch reads the request's bytes into Dst.
func fetch(st *objstore.Group, r *wire.Request, v *view, nowait bool) error {
	first, count := blocksOf(&r.IO)
	key, chain := objstore.Key(r.IO.Key), v.chain(r.IO.Vid)
	if int(r.IO.Len) == count*objstore.BlockSize {
		return st.Read(key, chain, first, count, r.Dst, nil, nowait)
	}
	buf := wire.GetBuf(count * objstore.BlockSize)
	defer buf.Release()
	if err := st.Read(key, chain, first, count, buf.B, nil, nowait); err != nil {
		return err
	}
	copy(r.Dst, buf.B[r.IO.Off%objstore.BlockSize:])
	return nil
}

// readLater registers a read that has to wait, and returns the parts of its pendingRead. mu is
// held.
func (l *leading) readLater(r *wire.Request, v *view, st *objstore.Group, since uint64) (func(error, *wire.Batch), func() error) {
	invariant.Held(&l.mu)
	l.fetch(r)
	done := func(err error, b *wire.Batch) {
		defer l.mu.Unlock()
		l.fetched(r)
		if l.e.cfg.Leased() {
			l.readDone(r, v, st, err, since, b)
		} else {
			l.refuse(r, wire.StatusBehind, b)
		}
	}
	return done, func() error {
		if l.coder != nil {
			err := l.fetchDecoding(st, r, v)
			if errors.Is(err, errShardsAway) && mayWait(r) {
				l.awaitShards(err)
			}
			return err
		}
		defer l.e.awaitReader(st, v.chain(r.IO.Vid))()
		return fetch(st, r, v, false)
	}
}

// readDone answers a read whose bytes are there. mu is held.
func (l *leading) readDone(r *wire.Request, v *view, st *objstore.Group, err error, since uint64, b *wire.Batch) {
	invariant.Held(&l.mu)
	first, count := blocksOf(&r.IO)
	var bad *objstore.BlockError
	switch lsn := l.unreadable(objstore.Key(r.IO.Key), first, count, since); {
	case !l.serves():
		l.refuse(r, wire.StatusNotPrimary, b)
	case l.local.data != st: // moved to another disk meanwhile
		l.handleParked(r, b)
	case lsn != 0:
		l.parkRead(r, lsn, b)
	case v.m != l.e.agreed() && l.collectible(r):
		// what it had may have moved up while the disk was waited for
		l.handleParked(r, b)
	case errors.As(err, &bad):
		l.repair(r, v, bad)
	case errors.Is(err, errShardsAway):
		l.retryDecoding(r, b)
	case err != nil:
		l.fail(r, err, b)
	default:
		l.answerRead(r, b)
	}
}

// answerRead answers a read with the bytes in Dst. mu is held.
func (l *leading) answerRead(r *wire.Request, b *wire.Batch) {
	l.e.Stats.Reads.Add(1)
	l.e.Stats.ReadBytes.Add(int64(r.IO.Len))
	l.e.Stats.PrimaryReadBytes.Add(int64(r.IO.Len))
	b.Read(int(r.IO.Len))
	l.answerWithMark(r, b)
}

// answerWithMark completes a read, with a mark if its client wants one (R26). mu is held.
func (l *leading) answerWithMark(r *wire.Request, b *wire.Batch) {
	r.Status = wire.StatusOK
	r.Done = wire.Done{}
	if r.Flags&(wire.FlagMark|wire.FlagProbe) != 0 {
		r.Mark = wire.Mark{Term: l.term, Commit: l.log.commit, Last: l.log.last, Index: l.e.agreed().Index}
	}
	b.Complete(r)
}

// extents answers what kinds of blocks a range is made of. mu is held: it reads tables, not blocks.
func (l *leading) extents(r *wire.Request, v *view, b *wire.Batch) {
	first, count := blocksOf(&r.IO)
	if lsn := l.unreadable(objstore.Key(r.IO.Key), first, count, 0); lsn != 0 {
		l.parkRead(r, lsn, b)
		return
	}
	r.Extents = r.Extents[:0]
	chain, fill := v.chain(r.IO.Vid), v.pendingIn(r.IO.Vid, objstore.Key(r.IO.Key))
	err := l.local.data.Extents(objstore.Key(r.IO.Key), chain, first, count, func(_, n int, s objstore.State, vid objstore.Vid) {
		if fill != nil && v.passes(fill, s, vid) { // F1
			s, vid = objstore.Present, fill.Vid
		}
		r.Extents = append(r.Extents, wire.Extent{Blocks: uint32(n), State: uint8(s), Vid: v.owner(chain, vid)})
	})
	if err != nil {
		l.fail(r, err, b)
		return
	}
	r.Status = wire.StatusOK
	r.Done = wire.Done{}
	b.Complete(r)
}

// isNoSpace is false for a drive that has failed for lack of space: its groups have to move.
func isNoSpace(err error) bool { return vfs.NoRoom(err) && !errors.Is(err, objstore.ErrDiskFailed) }

// collectible says that the collector, or a transfer, may have begun to free the request's vid.
func (g *group) collectible(r *wire.Request) bool {
	m := g.e.agreed()
	d := m.VDI(r.IO.Vid)
	return d == nil || d.Gen != r.IO.Gen || d.Dead() || !g.isHome(m, d)
}
