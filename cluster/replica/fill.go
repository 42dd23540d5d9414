package replica

import (
	"errors"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A block is unfilled if a read of it would pass through a fill in which its object is pending: no
// layer down to that fill has it. No request sees such a block (F1, docs/design/fills.md).
//
//	a read, or a change of part of the block   waits, and the object is wanted (wanted.go)
//	a change of the whole block                proceeds, since it hides the block
//	block status                               reports data that belongs to the fill

const (
	// fillParkedMax leaves most of a group's parked requests to VDIs that do not wait for a source.
	fillParkedMax = parkedMax / 8
	// fillPatience is after how long a request goes back to its client, which sends it again if
	// anyone still waits. That may last days, and clients drop a connection that owes an answer.
	fillPatience = 10 * time.Second
)

// fillsUnder returns the fills that a VDI reads through, the nearest first.
func (v *view) fillsUnder(vid uint32) []*state.VDI {
	if v.fills == nil {
		return nil
	}
	list, ok := v.fills.Load(vid)
	if !ok {
		list, _ = v.fills.LoadOrStore(vid, v.m.FillsUnder(v.m.VDI(vid)))
	}
	return list.([]*state.VDI)
}

// pendingIn returns the nearest fill under a VDI in which an object is pending, or nil. Those
// beneath it do not matter: a block that gets past this one is unfilled already.
func (v *view) pendingIn(vid uint32, key objstore.Key) *state.VDI {
	for _, f := range v.fillsUnder(vid) {
		if f.Fill.Pending.Has(key.Index()) {
			return f
		}
	}
	return nil
}

// passes reports whether a block that was found in a layer, or in none, has passed through a fill.
func (v *view) passes(fill *state.VDI, s objstore.State, layer objstore.Vid) bool {
	d := v.m.VDI(layer)
	return s == objstore.Absent || d != nil && d.Gen < fill.Gen
}

// mayBeUnfilled reports whether a range of the request's object cannot count as empty. mu is held.
func (l *leading) mayBeUnfilled(r *wire.Request, v *view, first, count int) bool {
	fill := v.pendingIn(r.IO.Vid, objstore.Key(r.IO.Key))
	if fill == nil {
		return false
	}
	some, err := l.unfilled(r, v, fill, first, count)
	return some || err != nil
}

// unfilled reports whether a range of the request's object has an unfilled block. mu is held.
func (l *leading) unfilled(r *wire.Request, v *view, fill *state.VDI, first, count int) (some bool, err error) {
	invariant.Held(&l.mu)
	key, damaged := objstore.Key(r.IO.Key), false
	err = l.local.data.Extents(key, v.chain(r.IO.Vid), first, count, func(_, _ int, s objstore.State, layer objstore.Vid) {
		some = some || v.passes(fill, s, layer)
		damaged = damaged || s == objstore.Bad && layer == 0
	})
	if damaged { // what it lacks is known only after its repair
		err = &objstore.BlockError{Group: objstore.GroupID(l.id), Key: key, Vid: r.IO.Vid, Block: first, Err: objstore.ErrDamaged}
	}
	return some, err
}

// needsUnfilled reports whether a request has to read an unfilled block. mu is held.
func (l *leading) needsUnfilled(r *wire.Request, v *view, fill *state.VDI) (some bool, err error) {
	invariant.Held(&l.mu)
	if r.Kind == wire.KindRead {
		first, count := blocksOf(&r.IO)
		return l.unfilled(r, v, fill, first, count)
	}
	for _, at := range []uint32{r.IO.Off, r.IO.Off + r.IO.Len} {
		if at%objstore.BlockSize != 0 && !some && err == nil {
			some, err = l.unfilled(r, v, fill, int(at/objstore.BlockSize), 1)
		}
	}
	return some, err
}

// readsBlocks reports whether a request depends on what some of its blocks hold.
func readsBlocks(r *wire.Request) bool {
	switch r.Kind {
	case wire.KindRead:
		return r.Flags&wire.FlagProbe == 0
	case wire.KindWrite, wire.KindZero:
		return (r.IO.Off|r.IO.Len)%objstore.BlockSize != 0
	}
	return false
}

// awaitsFill takes over a request that needs an unfilled block, or the tables to find that out. mu
// is held.
func (l *leading) awaitsFill(r *wire.Request, v *view, b *wire.Batch) bool {
	invariant.Held(&l.mu)
	if !readsBlocks(r) {
		return false
	}
	key := objstore.Key(r.IO.Key)
	fill := v.pendingIn(r.IO.Vid, key)
	if fill == nil {
		return false
	}
	if !l.hasTables(r, v, b) {
		return true
	}
	switch some, err := l.needsUnfilled(r, v, fill); {
	case err != nil:
		l.failOrRepair(r, v, err, b)
	case !some:
		return false
	case r.Flags&wire.FlagFill != 0 || fill.Fill.Lost.Has(key.Index()):
		r.Message = "the data has not been restored or imported, and its source is damaged or was given up"
		l.refuse(r, wire.StatusBad, b)
	case r.Kind == wire.KindRead && r.Flags&wire.FlagBulk != 0 && l.refusesCopy(r, v, fill, b):
	default:
		l.e.wanted.add(wantedOf(r, fill), l.e.now())
		l.parkForFill(r, b)
	}
	return true
}

// refusesCopy takes over the read of a backup or a mirror if the object would take the room of
// guests, or may not come for long (F9). mu is held.
func (l *leading) refusesCopy(r *wire.Request, v *view, fill *state.VDI, b *wire.Batch) bool {
	invariant.Held(&l.mu)
	switch full, err := l.filled(false); {
	case len(full) > 0 || v.m.Session(fill.Fill.Filler) == nil || fill.Fill.Problem != "":
		l.refuse(r, wire.StatusNoSpace, b)
	case err != nil:
		l.refuse(r, wire.StatusBusy, b) // room may be coming
	default:
		return false
	}
	return true
}

// failOrRepair takes over a request for whose object the store has returned an error. mu is held.
func (l *leading) failOrRepair(r *wire.Request, v *view, err error, b *wire.Batch) {
	if !l.fetchEdge(r, v, err, b) {
		l.fail(r, err, b)
	}
}

func wantedOf(r *wire.Request, fill *state.VDI) wire.Wanted {
	return wire.Wanted{Gen: fill.Gen, Vid: fill.Vid, Index: objstore.Key(r.IO.Key).Index()}
}

// waitingForFill returns a copy of a parked request that came when its object was first wanted, or
// nil if it waits for no fill. mu is held.
func (l *leading) waitingForFill(r *wire.Request) *wire.Request {
	invariant.Held(&l.mu)
	fill := l.e.inUse.view().pendingIn(r.IO.Vid, objstore.Key(r.IO.Key))
	if fill == nil {
		return nil
	}
	since, wanted := l.e.wanted.since(wantedOf(r, fill), l.e.now())
	if !wanted {
		return nil
	}
	first := *r
	first.Came = int64(since)
	return &first
}

// parkForFill has a request wait here if there is room, and otherwise at its client. mu is held.
func (l *leading) parkForFill(r *wire.Request, b *wire.Batch) {
	invariant.Held(&l.mu)
	if len(l.parked) < fillParkedMax && l.e.now()-time.Duration(r.Came) < fillPatience && mayWait(r) {
		r.EndTurn(b) // the filler's write needs a turn of the same tenant
		l.park(r, b)
	} else {
		l.refuse(r, wire.StatusBusy, b)
	}
}

// admitFiller is admit for a request with FlagFill (F2).
func (v *view) admitFiller(r *wire.Request) wire.Status {
	io := &r.IO
	switch d, s := v.m.VDI(io.Vid), v.m.Session(io.SessGen); {
	case d == nil || d.Gen != io.Gen || s == nil || !s.Fills || s.Vid != d.Vid:
		return wire.StatusFenced
	case objstore.Key(io.Key).Root() != d.Root || (io.Off|io.Len)%objstore.BlockSize != 0 || r.Kind == wire.KindTrim || io.Once.Sess != 0:
		r.Message = "a filler reads, writes and zeroes only whole blocks of its own layer"
		return wire.StatusInvalid
	}
	return wire.StatusOK
}

// fills takes over a filler's change. mu is held.
func (l *leading) fills(r *wire.Request, v *view, b *wire.Batch) bool {
	filler := r.Flags&wire.FlagFill != 0
	if filler {
		l.fill(r, v, b)
	}
	return filler
}

// fill numbers a filler's change for the blocks that the fill lacks (F2). If it lacks none, an
// empty entry takes the change's place, so that the answer still waits for a sync. mu is held.
func (l *leading) fill(r *wire.Request, v *view, b *wire.Batch) {
	invariant.Held(&l.mu)
	bytes := len(r.Data)
	list, err := l.fillEntries(r, v)
	if err == nil && len(list) == 0 {
		list = append(list, getEntry())
		list[0].Kind = objstore.KindNoop
	}
	for i, en := range list {
		switch {
		case err != nil:
			en.free()
		case i < len(list)-1:
			err = l.tryNumber(en, nil, b)
		default:
			err = l.tryNumber(en, r, b)
		}
	}
	switch {
	case err == errLater || errors.Is(err, objstore.ErrChecksum) && r.Crossed:
		l.refuse(r, wire.StatusBusy, b) // room is coming, or the data was corrupted in transit
	case err == errFillLimit:
		l.refuse(r, wire.StatusNoSpace, b)
	case err != nil:
		l.failOrRepair(r, v, err, b)
	default:
		l.e.Stats.Writes.Add(1)
		l.e.Stats.WriteBytes.Add(int64(bytes))
		l.rerun(b)
	}
}

// fillEntries makes an entry for each run of the request's blocks that the fill lacks. mu is held.
func (l *leading) fillEntries(r *wire.Request, v *view) (list []*entry, err error) {
	invariant.Held(&l.mu)
	fill, key := v.m.VDI(r.IO.Vid), objstore.Key(r.IO.Key)
	first, count := blocksOf(&r.IO)
	if r.Kind == wire.KindWrite && (len(r.Data) != int(r.IO.Len) || len(r.IO.CRCs) != 4*count) {
		return nil, objstore.ErrFormat
	}
	if !fill.Fill.Pending.Has(key.Index()) {
		return nil, nil
	}
	if some, err := l.unfilled(r, v, fill, first, count); !some || err != nil {
		return nil, err
	}
	if err := l.roomToFill(r, fill); err != nil {
		return nil, err
	}
	var absent [][2]int
	err = l.local.data.Extents(key, v.chain(fill.Vid)[:1], first, count, func(at, n int, s objstore.State, _ objstore.Vid) {
		if s == objstore.Absent {
			absent = append(absent, [2]int{at, n})
		}
	})
	for _, run := range absent {
		var en *entry
		if err == nil {
			en, err = partOf(r, run[0]-first, run[1])
		}
		if err == nil {
			list = append(list, en)
		}
	}
	return list, err
}

// partOf makes the entry for count blocks of a filler's change, after skip others.
func partOf(r *wire.Request, skip, count int) (*entry, error) {
	part := wire.Request{IO: r.IO, Crossed: r.Crossed, Owner: r.Owner}
	part.IO.Off, part.IO.Len = r.IO.Off+uint32(skip*objstore.BlockSize), uint32(count*objstore.BlockSize)
	if r.Kind == wire.KindWrite {
		part.Data, part.IO.CRCs = r.Data[skip*objstore.BlockSize:][:part.IO.Len], r.IO.CRCs[4*skip:][:4*count]
		return wholeBlocks(&part)
	}
	en := getEntry()
	en.Kind, en.Key, en.Vid, en.Gen = objstore.KindZero, objstore.Key(r.IO.Key), r.IO.Vid, r.IO.Gen
	en.First, en.Count = uint16(part.IO.Off/objstore.BlockSize), uint16(count)
	return en, nil
}

// roomToFill stops a fill at the fill limit (R33), except for objects that are wanted. mu is held.
func (l *leading) roomToFill(r *wire.Request, fill *state.VDI) error {
	invariant.Held(&l.mu)
	if _, wanted := l.e.wanted.since(wantedOf(r, fill), l.e.now()); wanted || r.Kind != wire.KindWrite {
		return nil
	}
	full, err := l.filled(false)
	if len(full) > 0 {
		return errFillLimit
	}
	return err
}
