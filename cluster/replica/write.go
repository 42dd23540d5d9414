package replica

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// write numbers a client's write: whole blocks as they are, others after merging them onto what is
// there (store rule 13). mu is held.
func (l *leading) write(r *wire.Request, v *view, b *wire.Batch) {
	invariant.Held(&l.mu)
	io := &r.IO
	if len(r.Data) != int(io.Len) {
		r.Message = fmt.Sprintf("%d bytes of data for a write of %d", len(r.Data), io.Len)
		l.refuse(r, wire.StatusInvalid, b)
		return
	}
	var en *entry
	var err error
	if io.Off%objstore.BlockSize == 0 && io.Len%objstore.BlockSize == 0 {
		en, err = wholeBlocks(r)
	} else {
		en, err = l.merged(r, v, r.IO.Off, r.Data)
	}
	if l.fetchEdge(r, v, err, b) {
		return
	}
	// changed on its way: the client sends it again
	if errors.Is(err, objstore.ErrChecksum) && r.Crossed {
		l.e.log.Warn("data from a client was corrupted in transit", "client", r.Client, "group", l.id, "error", err,
			"next", "if this repeats, check the client's memory and network")
		l.refuse(r, wire.StatusBusy, b)
		return
	}
	if err != nil {
		l.fail(r, err, b)
		return
	}
	l.e.Stats.Writes.Add(1)
	l.e.Stats.WriteBytes.Add(int64(io.Len))
	en.change, en.part = io.Once, wire.PartLast
	en.Soon = r.Flags&wire.FlagSoon != 0
	l.number(en, r, b)
}

// wholeBlocks makes an entry of a request whose data is blocks.
func wholeBlocks(r *wire.Request) (*entry, error) {
	io := &r.IO
	n := int(io.Len / objstore.BlockSize)
	if len(io.CRCs) != 4*n {
		return nil, fmt.Errorf("%d bytes of checksums for %d blocks: %w", len(io.CRCs), n, objstore.ErrFormat)
	}
	en := getEntry()
	en.Kind, en.Key, en.Vid, en.Gen = objstore.KindWrite, objstore.Key(io.Key), objstore.Vid(io.Vid), io.Gen
	en.First, en.Count = uint16(io.Off/objstore.BlockSize), uint16(n)
	for i := 0; i < len(io.CRCs); i += 4 {
		en.CRCs = append(en.CRCs, binary.LittleEndian.Uint32(io.CRCs[i:]))
	}
	en.Data = r.Data
	if r.Owner != nil {
		en.owner = r.Owner
		r.Owner.Retain()
	} else {
		buf := wire.GetBuf(len(r.Data))
		copy(buf.B, r.Data)
		en.Data, en.owner = buf.B, buf
	}
	if r.Crossed {
		if err := en.VerifyData(); err != nil {
			en.free()
			return nil, err
		}
	}
	return en, nil
}

// merged makes an entry of data that begins or ends within a block. The base is what the disk reads
// there after all entries so far.
func (l *leading) merged(r *wire.Request, v *view, off uint32, data []byte) (*entry, error) {
	if r.Crossed && r.Kind == wire.KindWrite && wire.Checksum(r.Data) != r.IO.Sum {
		return nil, fmt.Errorf("write of %d bytes: %w", len(r.Data), objstore.ErrChecksum)
	}
	first := int(off / objstore.BlockSize)
	end := (int(off) + len(data) + objstore.BlockSize - 1) / objstore.BlockSize
	buf := wire.GetBuf((end - first) * objstore.BlockSize)
	head, tail := off%objstore.BlockSize != 0, (int(off)+len(data))%objstore.BlockSize != 0
	var err error
	if head {
		err = l.readEdge(r, v, first, buf.B[:objstore.BlockSize])
	}
	if err == nil && tail && (!head || end-first > 1) {
		err = l.readEdge(r, v, end-1, buf.B[len(buf.B)-objstore.BlockSize:])
	}
	if err != nil {
		buf.Release()
		return nil, err
	}
	copy(buf.B[int(off)-first*objstore.BlockSize:], data)
	en := getEntry()
	en.Kind, en.Key, en.Vid, en.Gen = objstore.KindWrite, objstore.Key(r.IO.Key), objstore.Vid(r.IO.Vid), r.IO.Gen
	en.First, en.Count = uint16(first), uint16(end-first)
	en.Data, en.owner = buf.B, buf
	en.SumData()
	return en, nil
}

// fetchEdge takes over a request for which merged failed, if the block has to come from the drive,
// a stripe or another replica. The request is handled again afterwards. mu is held.
func (l *leading) fetchEdge(r *wire.Request, v *view, err error, b *wire.Batch) bool {
	invariant.Held(&l.mu)
	if bad, ok := errors.AsType[*objstore.BlockError](err); ok {
		l.repair(r, v, bad)
		return true
	}
	if mustFetch(err) {
		l.loadLater(r, v, b)
		return true
	}
	if errors.Is(err, errShardsAway) {
		l.retryDecoding(r, b)
		return true
	}
	return false
}

var zeros [objstore.BlockSize]byte

// zero numbers a trim or a write of zeros: whole blocks become a state, the edges of a write of
// zeros are merged. mu is held.
func (l *leading) zero(r *wire.Request, v *view, b *wire.Batch) {
	invariant.Held(&l.mu)
	off, end := r.IO.Off, r.IO.Off+r.IO.Len
	lo := (off + objstore.BlockSize - 1) &^ (objstore.BlockSize - 1)
	hi := end &^ (objstore.BlockSize - 1)
	if r.Kind == wire.KindTrim { // rounded inward
		off, end = lo, max(lo, hi)
	}
	// Recording takes tables, which must not fill a drive or fail the request.
	record := l.mayBeDisputed(v.m, v.m.VDI(r.IO.Vid)) && !l.isShortOfRoom()
	if off == end || !record && l.empty(r, v, off, end) {
		l.changesNothing(r, b)
		return
	}
	var list []*entry
	edge := func(from, to uint32) error {
		if from >= to {
			return nil
		}
		en, err := l.merged(r, v, from, zeros[:to-from])
		if err == nil {
			list = append(list, en)
		}
		return err
	}
	var err error
	if lo > hi { // within one block
		err = edge(off, end)
	} else {
		err = edge(off, lo)
		if err == nil && lo < hi {
			list = append(list, stateEntry(r, v, lo, hi, record))
		}
		if err == nil {
			err = edge(hi, end)
		}
	}
	if err != nil {
		for _, en := range list {
			en.free()
		}
		if !l.fetchEdge(r, v, err, b) {
			l.fail(r, err, b)
		}
		return
	}
	done := l.done.parts(r.IO.Once)
	for i, en := range list {
		en.change, en.part = r.IO.Once, wire.Part(i)
		if i < done { // by an earlier copy of the request, under a primary that got no further
			en.free()
			continue
		}
		if i < len(list)-1 {
			if err := l.tryNumber(en, nil, b); err != nil {
				for _, rest := range list[i+1:] {
					rest.free()
				}
				l.fail(r, err, b)
				return
			}
			continue
		}
		en.part |= wire.PartLast
		l.number(en, r, b)
	}
}

// empty says that a trim or a write of zeros would change nothing, since its blocks read as zeros.
// mu is held.
func (l *leading) empty(r *wire.Request, v *view, off, end uint32) bool {
	invariant.Held(&l.mu)
	key := objstore.Key(r.IO.Key)
	first, count := blocksOf(&wire.IO{Off: off, Len: end - off})
	// the rest of what an earlier copy of the request began has to follow
	if l.uncommitted(key, first, count, 0) != 0 || l.done.parts(r.IO.Once) > 0 || l.mayBeUnfilled(r, v, first, count) {
		return false
	}
	empty, err := l.local.data.Empty(key, v.chain(r.IO.Vid), first, count)
	return err == nil && empty // an error is the store's to say again
}

// changesNothing answers a trim or a write of zeros that has no effect: no replica makes a file or
// a table for it. Its number is the commit point's. If a power cut takes an earlier entry back that
// made these zeros, the client sends both again (R17). mu is held.
func (l *leading) changesNothing(r *wire.Request, b *wire.Batch) {
	invariant.Held(&l.mu)
	if r.IO.Once.Sess == 0 {
		l.answer(r, objstore.Number{Term: l.term, LSN: l.log.commit}, b)
		return
	}
	en := getEntry() // all replicas have to know that it is done (invariant 7)
	en.Kind = objstore.KindNoop
	en.change, en.part = r.IO.Once, wire.PartLast
	l.number(en, r, b)
}

// stateEntry makes the entry that empties blocks: with an ancestor they must hide it, without one
// they may go (store rule 13), unless they have to record their age.
func stateEntry(r *wire.Request, v *view, lo, hi uint32, record bool) *entry {
	en := getEntry()
	en.Kind = objstore.KindTrim
	if len(v.chain(r.IO.Vid)) > 1 || record {
		en.Kind = objstore.KindZero
	}
	en.Key, en.Vid, en.Gen = objstore.Key(r.IO.Key), objstore.Vid(r.IO.Vid), r.IO.Gen
	en.First, en.Count = uint16(lo/objstore.BlockSize), uint16((hi-lo)/objstore.BlockSize)
	return en
}

// number gives the entry the group's next number, puts it into our journal and on its way to every
// replica, and answers r when it is committed. An entry that cannot be taken by all gets no number
// (R4). mu is held.
func (l *leading) number(en *entry, r *wire.Request, b *wire.Batch) bool {
	err := l.tryNumber(en, r, b)
	if err != nil && r != nil {
		l.fail(r, err, b)
	}
	return err == nil
}

var errPaused = errors.New("the group is moving to another drive")

// tryNumber is number, but leaves the answer to its caller if the entry gets no number. mu is held.
func (l *leading) tryNumber(en *entry, r *wire.Request, b *wire.Batch) error {
	invariant.Held(&l.mu)
	if invariant.On {
		l.checkNumbering(en)
	}
	en.Number = objstore.Number{Term: l.term, LSN: l.log.last + 1}
	err := errPaused // clients' requests are parked before they get here
	if !l.local.paused() {
		err = l.hasRoom(en)
	}
	if err == nil && r != nil {
		err = l.keepsReserve(en)
	}
	if err == nil {
		en.SecondSum = objstore.SecondSumOf(en.Data) // once for all replicas (store rule 9)
		err = l.local.data.Stage(&en.Entry)
	}
	if err != nil {
		en.free()
		return err
	}
	en.req = r
	if en.Kind != objstore.KindNoop {
		en.basis = l.e.inUse.view().basis(en.Vid)
	}
	if r != nil && en.Number.LSN%paceSample == 0 {
		en.gauge = l.e.pace.Writes(l.receivers())
		en.began = en.gauge.Begin(l.e.now())
	}
	l.stir()
	for _, m := range l.members {
		l.steer(m, en)
	}
	l.log.add(en)
	l.done.note(en.change, en.part, l.log.last)
	if l.watcher != nil {
		l.watcher(&en.Entry)
	}
	l.healer.repairs.note(en)
	if l.coder != nil {
		l.coder.Note(&en.Entry)
	}
	ahead := r != nil && r.Flags&wire.FlagFUA != 0 && l.flushes.mayGoAhead(l)
	for _, m := range l.members {
		l.pump(m, b)
	}
	if ahead {
		l.flushes.begin(l, l.log.last, b)
	}
	l.journal(l.log.last, b)
	if l.local.store.Large(len(en.Data)) {
		b.Behind(l.local.store)
	}
	return nil
}

// fail refuses a request for what the store said.
func (l *leading) fail(r *wire.Request, err error, b *wire.Batch) {
	if errors.Is(err, errAsked) {
		l.park(r, b)
		return
	}
	s := statusOf(err)
	if s == wire.StatusFailed && l.local.store.Err() != nil {
		l.e.log.sparsely("requests are waiting: this node's drive has failed", l.node(), l.id, err)
		// the group goes to another, if there is one; the client asks there. Else it waits for one,
		// as for a node that is down
		l.wantSet()
		l.refuse(r, wire.StatusBehind, b)
		return
	}
	if s == wire.StatusFailed && passes(err) {
		l.e.log.sparsely("transient store error; retrying requests", l.node(), l.id, err)
		l.refuse(r, wire.StatusBusy, b)
		return
	}
	if s == wire.StatusNoSpace && l.roomMayCome(r) || err == errRoomComes {
		l.refuse(r, wire.StatusBusy, b)
		return
	}
	if s == wire.StatusNoSpace {
		l.noteRefusal()
	}
	r.Message = err.Error()
	if s == wire.StatusFailed {
		l.e.log.Error("request failed", "kind", r.Kind.String(), "group", l.id, "key", fmt.Sprintf("%016x", r.IO.Key), "off", r.IO.Off, "error", err,
			"next", "see `sheep node disk list`")
	}
	l.refuse(r, s, b)
}

// passes says that an error says nothing of the disk or the data: the request is to be tried again.
func passes(err error) bool {
	return errors.Is(err, errPaused) || errors.Is(err, objstore.ErrStale) || errors.Is(err, objstore.ErrDropped) || vfs.Shortage(err)
}

// statusOf says what an error of the store means to who asked.
func statusOf(err error) wire.Status {
	var bad *objstore.BlockError
	switch {
	case err == nil:
		return wire.StatusOK
	case errors.Is(err, objstore.ErrDiskFailed):
		return wire.StatusFailed
	case errors.As(err, &bad), errors.Is(err, errStripeLost):
		return wire.StatusBad
	case isNoSpace(err):
		return wire.StatusNoSpace
	case errors.Is(err, objstore.ErrGeneration):
		return wire.StatusGone
	case errors.Is(err, objstore.ErrFormat), errors.Is(err, objstore.ErrChecksum):
		return wire.StatusInvalid
	}
	return wire.StatusFailed
}

// Finish goes on when everything up to upTo is in our journal's file.
func (g *group) Finish(b *wire.Batch, upTo uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.finish(upTo, b)
}

// finish is Finish with mu held.
func (g *group) finish(upTo uint64, b *wire.Batch) {
	if g.local.store == nil || upTo <= g.log.journaled {
		return
	}
	if err := g.local.store.Err(); err != nil {
		g.e.diskFailed(err)
		return // nothing of ours is acknowledged any more; the others will go on without us
	}
	g.log.journaled = min(upTo, g.log.last)
	if g.leading != nil {
		g.leading.advance(b)
		return
	}
	g.ack(b)
}

// everywhere is the last entry that every replica has that counts.
func (l *leading) everywhere() uint64 {
	lsn := l.log.journaled
	for _, m := range l.members {
		if l.required(m) {
			lsn = min(lsn, m.acked)
		}
	}
	return lsn
}

// advance commits what every replica has that counts, and answers whose entries that are. mu is
// held.
func (l *leading) advance(b *wire.Batch) {
	invariant.Held(&l.mu)
	lsn, was := l.everywhere(), l.log.commit
	if lsn <= was {
		l.leaseOut = false
		return
	}
	if l.takesOver() && !l.takeover.equal {
		return
	}
	l.leaseOut = !l.e.cfg.Leased() // invariant 4
	if l.leaseOut {
		return
	}
	n := l.log.commitTo(lsn, !l.low())
	if l.log.commit == was {
		return
	}
	for _, en := range l.log.tail[:n] {
		l.committed(en, b)
	}
	l.log.release(n)
	if invariant.On {
		l.checkState()
	}
	l.tellLater()
	l.rerunReads(b)
	l.wakeWaiters(l.log.commit)
	if l.takesOver() {
		l.takeover.committed(l, b)
	}
	if len(l.log.tail) == 0 && l.handTo != state.NoNode {
		l.wantSet()
	}
}

// committed answers the entry's request.
func (l *leading) committed(en *entry, b *wire.Batch) {
	r := en.req
	if r == nil {
		return
	}
	en.req = nil
	if en.gauge != nil {
		en.gauge.Record(en.began, l.e.now())
		en.gauge = nil
	}
	l.answer(r, en.Number, b)
}

// answer says that a change is done: its entry n is committed. mu is held.
func (l *leading) answer(r *wire.Request, n objstore.Number, b *wire.Batch) {
	r.Done = wire.Done{Term: n.Term, LSN: n.LSN, Index: l.e.agreed().Index}
	if r.Flags&wire.FlagFUA != 0 {
		l.flushes.add(l, r, n.LSN, b)
		return
	}
	r.Status = wire.StatusOK
	b.Complete(r)
}

// tellCommit tells the replicas how far the group is committed, so that they can let go of what
// they hold for a takeover.
func (l *leading) tellCommit(b *wire.Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lazy = false
	if !l.serves() || l.told == l.log.commit {
		return
	}
	l.told = l.log.commit
	pos := wire.GroupPos{Group: uint32(l.id), Term: l.term, LSN: l.log.commit}
	meta := pos.Append(nil)
	for _, m := range l.members {
		if m.conn != nil {
			h := wire.Header{Kind: wire.KindCommits, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Inc}
			m.conn.Send(&h, meta, nil, nil)
			b.Flush(m.conn)
		}
	}
}
