package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// object is one copy of an object: on a disk of ours (objectHere) or on a replica (objectThere).
type object = copier.Object

// copyPart is how many blocks of an object are described at once: those of 64 whole layers. Tests
// have shorter parts.
var copyPart = 64 << 10

// objectHere is an object on a disk of ours. Blocks may be put by several goroutines: entries on
// the connection that brings them do not wait.
type objectHere struct {
	key   objstore.Key
	store *objstore.Store
	data  *objstore.Group
	was   *objstore.Number // it must be at this version still when it is installed; nil: at any

	mu   sync.Mutex // after group.mu; not held over a sync
	cp   *objstore.Copy
	came map[versionBlock]struct{} // blocks that were put
	over bool
}

// versionBlock names a block of one version of an object.
type versionBlock struct {
	vid   objstore.Vid
	block uint16
}

// eachPresent calls f for the blocks whose bytes the replicas hold: not for encoded ones.
func eachPresent(u *objstore.Unit, f func(versionBlock, uint32)) {
	for _, v := range u.Versions {
		for _, bl := range v.Blocks {
			if bl.Plain() {
				f(versionBlock{v.Vid, bl.Block}, bl.CRC)
			}
		}
	}
}

// isBad says that there is no good copy of a block, or of the object's tables, where it was asked
// for.
func isBad(err error) bool {
	var bad *objstore.BlockError
	return errors.As(err, &bad)
}

// layers is a range of all layers of an object, to be described in parts of so many blocks.
func (e *Engine) layers(blocks int) objstore.Range {
	if most := e.cfg.PartBlocksMax; most > 0 {
		blocks = min(blocks, most)
	}
	return objstore.Range{To: math.MaxUint32, Blocks: blocks}
}

// copiedLayers is layers for the source of a copy.
func (e *Engine) copiedLayers() objstore.Range {
	r := e.layers(copyPart)
	r.Ages = true
	return r
}

func (o *objectHere) Part(r objstore.Range) (*objstore.Unit, bool, error) {
	if err := o.store.Commit(); err != nil {
		return nil, false, err
	}
	u, more, err := o.data.Part(o.key, r)
	if u != nil && len(u.Versions) == 0 && r.After == 0 {
		u = nil
	}
	return u, more, err
}

func (o *objectHere) Read(vid objstore.Vid, first int, dst []byte, crcs []uint32) error {
	return o.data.ReadSlotsOf(o.key, vid, first, len(crcs), dst, crcs)
}

func (o *objectHere) ChangedSince(lsn uint64) *objstore.Blocks {
	return o.data.ChangedSince(o.key, lsn)
}

func (o *objectHere) LastEntry() uint64 { return o.data.Last().LSN }

var errCopyOver = errors.New("another copy has begun")

// begin makes the store's copy at first use. mu is held.
func (o *objectHere) begin() (err error) {
	invariant.Held(&o.mu)
	if o.over {
		return errCopyOver
	}
	if o.cp == nil {
		o.came = map[versionBlock]struct{}{}
		o.cp, err = o.data.NewCopy(o.key)
	}
	return err
}

func (o *objectHere) Put(items []wire.CopyItem, data []byte, _ wire.Holder, settle bool) error {
	cp, err := o.putBlocks(items, data)
	if err != nil || !settle {
		return err
	}
	return cp.Sync() // no flush has to wait for it then
}

// putBlocks puts blocks to free slots, neighbours at once.
func (o *objectHere) putBlocks(items []wire.CopyItem, data []byte) (*objstore.Copy, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.begin(); err != nil {
		return nil, err
	}
	if len(data) != len(items)*objstore.BlockSize {
		return nil, objstore.ErrFormat
	}
	var crcs []uint32
	for len(items) > 0 {
		n := 0
		crcs = crcs[:0]
		for n < len(items) && items[n].Vid == items[0].Vid && int(items[n].Block) == int(items[0].Block)+n {
			crcs = append(crcs, items[n].CRC)
			n++
		}
		if err := o.cp.Put(objstore.Vid(items[0].Vid), int(items[0].Block), crcs, data[:n*objstore.BlockSize]); err != nil {
			return nil, err
		}
		for _, it := range items[:n] {
			o.came[versionBlock{objstore.Vid(it.Vid), it.Block}] = struct{}{}
		}
		items, data = items[n:], data[n*objstore.BlockSize:]
	}
	return o.cp, nil
}

func (o *objectHere) Lay(part *objstore.Unit) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	err := o.begin()
	if err != nil {
		return err
	}
	o.keep(part)
	if o.was != nil {
		err = o.cp.LayOver(part, *o.was)
	} else {
		err = o.cp.Lay(part)
	}
	if err != nil {
		return err
	}
	clear(o.came)
	return o.store.Commit()
}

// keep names the blocks of u that did not come: they are there. mu is held.
func (o *objectHere) keep(u *objstore.Unit) {
	invariant.Held(&o.mu)
	eachPresent(u, func(vb versionBlock, _ uint32) {
		if _, ok := o.came[vb]; !ok {
			o.cp.Keep(vb.vid, int(vb.block))
		}
	})
}

func (o *objectHere) Install(u *objstore.Unit) error {
	if u == nil {
		o.discard()
		if o.was != nil {
			return o.data.DeleteObjectAt(o.key, *o.was)
		}
		return o.data.DeleteObject(o.key)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	err := o.begin()
	if err != nil {
		return err
	}
	o.keep(u)
	if o.was != nil {
		err = o.cp.InstallOver(u, *o.was)
	} else {
		err = o.cp.Install(u)
	}
	if err != nil {
		return err
	}
	return o.store.Commit()
}

// discard gives up what was not installed.
func (o *objectHere) discard() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.over = true
	if o.cp != nil {
		o.cp.Abort()
	}
}

// check is Part, reads every block of it, and lists those that are bad.
func (o *objectHere) check(r objstore.Range) (bad []blockID, u *objstore.Unit, more bool, err error) {
	if u, more, err = o.Part(r); err != nil || u == nil {
		return nil, nil, false, err
	}
	var block [objstore.BlockSize]byte
	for _, v := range u.Versions {
		for _, bl := range v.Blocks {
			m := blockID{o.key, v.Vid, uint32(bl.Block)}
			switch {
			case bl.State == objstore.Bad:
				bad = append(bad, m)
			case bl.Plain():
				err := o.data.ReadSlotOf(o.key, v.Vid, int(bl.Block), block[:])
				var be *objstore.BlockError
				if errors.Is(err, objstore.ErrDamaged) {
					return nil, nil, false, err
				} else if errors.As(err, &be) {
					bad = append(bad, m)
				} else if err != nil && !copier.NotPlain(err) {
					return bad, u, more, err
				}
			}
		}
	}
	return bad, u, more, nil
}

// verify is check, and also reads the blocks from the drive. hidden are those among the bad ones
// that the page cache still has intact: no read would notice them.
func (o *objectHere) verify(r objstore.Range) (bad, hidden []blockID, u *objstore.Unit, more bool, err error) {
	bad, u, more, err = o.check(r)
	if err != nil || u == nil || len(u.Versions) == 0 {
		return bad, nil, u, more, err
	}
	known := make(map[blockID]bool, len(bad))
	for _, id := range bad {
		known[id] = true
	}
	for _, e := range o.data.CheckDrive(o.key, u.Versions[0].Vid, u.Versions[len(u.Versions)-1].Vid) {
		if id := (blockID{o.key, e.Vid, uint32(e.Block)}); !known[id] {
			hidden = append(hidden, id)
		}
	}
	if _, _, err := o.data.Part(o.key, r); err != nil { // the file or the drive turned out to be lost
		return nil, nil, nil, false, err
	}
	return append(bad, hidden...), hidden, u, more, nil
}

// objectThere is an object on a replica, which we ask as the group's primary.
type objectThere struct {
	ctx   context.Context
	l     *leading
	m     *member
	key   objstore.Key
	flags uint8  // with every question
	term  uint64 // answers count only under this one; 0: under any
}

// object is one of the group's objects, here and on the other members of the set. What they say
// counts only while the set is the same: who leaves it may give its copy up (R21).
func (t *Tenure) object(ctx context.Context, key objstore.Key) (here *objectHere, there []*objectThere, err error) {
	l := t.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended() || l.local.data == nil {
		return nil, nil, errNotPrimary
	}
	for _, m := range l.inSyncMembers() {
		there = append(there, &objectThere{ctx: ctx, l: l, m: m, key: key, term: l.term})
	}
	return &objectHere{key: key, store: l.local.store, data: l.local.data}, there, nil
}

func (o *objectThere) Part(r objstore.Range) (*objstore.Unit, bool, error) {
	a, err := o.ask(wire.KindUnitGet, 0, o.rangeOf(r), nil, nil)
	if a.Status == wire.StatusGone {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, o.bad(a, 0, 0, objstore.ErrDamaged, err)
	}
	u, err := objstore.ParseUnit(a.Meta)
	return u, a.Flags&wire.FlagMore != 0, err
}

// rangeOf is how a range of the object's layers is asked for.
func (o *objectThere) rangeOf(r objstore.Range) []byte {
	m := wire.UnitPart{Key: uint64(o.key), After: r.After, To: r.To, Since: r.Since, Blocks: uint32(r.Blocks)}
	if r.Unfinished {
		m.Flags = 1
	}
	if r.Ages {
		m.Flags |= 2
	}
	return m.Append(nil)
}

func (o *objectThere) Read(vid objstore.Vid, first int, dst []byte, crcs []uint32) error {
	for i := range crcs {
		m := wire.Block{Key: uint64(o.key), Vid: uint32(vid), Index: uint32(first + i)}
		a, err := o.ask(wire.KindFetch, 0, m.Append(nil), nil, nil)
		if err != nil {
			return o.bad(a, vid, first+i, objstore.ErrChecksum, err)
		}
		if len(a.Data) != objstore.BlockSize {
			return fmt.Errorf("node %d: a block of %d bytes", o.m.Node, len(a.Data))
		}
		copy(dst[i*objstore.BlockSize:], a.Data)
		crcs[i] = objstore.Checksum(a.Data)
	}
	return nil
}

func (o *objectThere) ChangedSince(uint64) *objstore.Blocks { return nil }

func (o *objectThere) LastEntry() uint64 { return 0 }

// bad says in the store's words that the replica has no good copy, if that is what it answered.
func (o *objectThere) bad(a wire.Frame, vid objstore.Vid, block int, what, err error) error {
	if a.Status != wire.StatusBad {
		return err
	}
	return &objstore.BlockError{Group: objstore.GroupID(o.l.id), Key: o.key, Vid: vid, Block: block, Err: fmt.Errorf("%w: %w", what, err)}
}

func (o *objectThere) Put(items []wire.CopyItem, data []byte, owner wire.Holder, settle bool) error {
	meta := wire.AppendCopyData(nil, uint64(o.key))
	for i := range items {
		meta = items[i].Append(meta)
	}
	flags := uint8(0)
	if settle {
		flags = flagSettle
	}
	_, err := o.ask(wire.KindCopyData, flags, meta, data, owner)
	o.l.e.Stats.ResyncBlocks.Add(int64(len(items)))
	o.l.e.Stats.ResyncBytes.Add(int64(len(data)))
	return err
}

func (o *objectThere) Install(u *objstore.Unit) (err error) {
	if u == nil {
		_, err = o.ask(wire.KindCopyDrop, 0, wireKey(o.key), o.l.e.mapIndex(), nil)
	} else {
		_, err = o.ask(wire.KindCopyEnd, 0, u.Append(nil), nil, nil)
	}
	return err
}

func (o *objectThere) Lay(part *objstore.Unit) error {
	_, err := o.ask(wire.KindCopyEnd, flagPart, part.Append(nil), nil, nil)
	return err
}

// check is Part, and has the replica read every block of it. It says how many are bad.
func (o *objectThere) check(r objstore.Range) (bad int, u *objstore.Unit, more bool, err error) {
	a, err := o.ask(wire.KindVerify, 0, o.rangeOf(r), nil, nil)
	if err != nil {
		return 0, nil, false, o.bad(a, 0, 0, objstore.ErrDamaged, err)
	}
	if len(a.Meta) < 4 {
		return 0, nil, false, fmt.Errorf("node %d: short answer", o.m.Node)
	}
	if len(a.Meta) > 4 {
		u, err = objstore.ParseUnit(a.Meta[4:])
	}
	return int(binary.LittleEndian.Uint32(a.Meta)), u, a.Flags&wire.FlagMore != 0, err
}

func (o *objectThere) ask(kind wire.Kind, flags uint8, meta, data []byte, owner wire.Holder) (a wire.Frame, err error) {
	a, err = o.l.ask(o.ctx, o.m, kind, flags|o.flags, meta, data, owner)
	if o.term != 0 && !o.l.under(o.term) {
		return wire.Frame{}, errors.New("the in-sync set changed meanwhile")
	}
	return a, err
}
