package replica

import (
	"errors"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// healer repairs a group's bad blocks and lost objects during one tenure: from in-sync replicas
// (this file), from older copies (R34), or by writing an object off (R35).
type healer struct {
	worker

	// Guarded by the group's lock, which Tenure.Inspect and Tenure.Append take.
	repairs  repairs
	repaired uint64            // the last entry that repaired a block
	offers   map[uint32]*offer // by node: the last one that needed an examination
}

// What a repair that did not happen says of the block.
var (
	errNoCopy = errors.New("no replica has a good copy") // all in-sync replicas said so
	// nothing, like every other error: another is primary, or does not answer, or the set is just
	// changing
	errLater  = stall.For(health.ForTurn, errors.New("not now"))
	errNoRoom = errors.New("no space to rewrite a good copy") // there is a good copy
	// readAround's: the bytes are there
	errRead = errors.New("read from good copies")
)

// blockID names a block of an object, as one VDI wrote it.
type blockID struct {
	key   objstore.Key
	vid   objstore.Vid
	block uint32
}

func blockIDOf(m *wire.Block) blockID {
	return blockID{objstore.Key(m.Key), objstore.Vid(m.Vid), m.Index}
}

// repairs are the bad blocks for which good bytes are being fetched. true says that a client has
// written the block since. Its checksum may be the same as before, and cannot tell.
type repairs map[*objstore.BlockError]bool

// note marks the blocks that an entry writes.
func (r repairs) note(en *entry) {
	for bad := range r {
		writes := en.Kind == objstore.KindMergeDown || int(en.First) <= bad.Block && bad.Block < int(en.First)+int(en.Count)
		// The encoder renews what clients read, but not the records.
		if (!en.renews || en.Vid == objstore.RecordVid) && en.Key == bad.Key && en.Vid == bad.Vid && writes {
			r[bad] = true
		}
	}
}

// beginRepair has writes to a block noted, until end is called.
func (h *healer) beginRepair(bad *objstore.BlockError) (end func()) {
	h.t.Inspect(func(View) {
		if h.repairs == nil {
			h.repairs = repairs{}
		}
		h.repairs[bad] = false
	})
	return func() { h.t.Inspect(func(View) { delete(h.repairs, bad) }) }
}

// heal gets a good copy of a bad block and numbers it as an entry. nil says that the block is worth
// another look.
func (h *healer) heal(bad *objstore.BlockError) (err error) {
	defer func() { h.e.noteDamage(h.id, bad, err) }()
	if errors.Is(bad, objstore.ErrNoRecord) {
		return errNoCopy
	}
	defer h.beginRepair(bad)()
	data, was, err := h.goodCopy(bad)
	switch {
	case errors.Is(err, objstore.ErrDamaged):
		return h.replaceLost(bad.Key, nil, forRead)
	case err != nil || data == nil:
		return err
	}
	return h.rewrite(bad, was, data)
}

// goodCopy asks the in-sync replicas for the bytes that a block of ours should have. With them it
// returns the block as it was before they were asked. No bytes and no error: the block was written
// meanwhile.
func (h *healer) goodCopy(bad *objstore.BlockError) (data []byte, was objstore.UnitBlock, err error) {
	here, there, err := h.t.object(h.e.ctx, bad.Key)
	if err != nil {
		return nil, was, err
	}
	var ready bool
	h.t.Inspect(func(v View) { ready = v.Serves && !v.isChanging(bad.Key, bad.Block, 1) })
	if !ready { // they may not have it yet (R16)
		return nil, was, errLater
	}
	was, err = here.data.Block(bad.Key, bad.Vid, bad.Block)
	if err != nil || was.State == objstore.Absent || was.Encoded != 0 {
		return nil, was, err
	}
	block, crc := make([]byte, objstore.BlockSize), make([]uint32, 1)
	var silent error
	for _, o := range there {
		err := o.Read(bad.Vid, bad.Block, block, crc)
		if err == nil && (was.State == objstore.Bad || crc[0] == was.CRC) {
			return block, was, nil
		}
		if err != nil && !isBad(err) {
			silent = err
		}
		h.e.log.Warn("another replica cannot supply a bad block", "group", h.id, "node", o.m.Node, "error", err,
			"next", "run `sheep cluster check`")
	}
	if silent != nil {
		return nil, was, fmt.Errorf("a replica did not report whether it has a good copy: %w", silent)
	}
	// written meanwhile: they have what is newer than ours was
	if is, err := here.data.Block(bad.Key, bad.Vid, bad.Block); err != nil || is != was {
		return nil, was, err
	}
	return nil, was, errNoCopy
}

// readAround reads what is good here from here and the rest from other replicas, for disks that
// have no room for repairs. errRead: the bytes are there.
func (h *healer) readAround(r *wire.Request, v *view) error {
	first, count := blocksOf(&r.IO)
	key, chain := objstore.Key(r.IO.Key), v.chain(r.IO.Vid)
	var began State
	var ready bool
	h.t.Inspect(func(now View) { began, ready = now.State, now.Serves && !now.isChanging(key, first, count) })
	if !ready {
		return nil
	}
	buf := wire.GetBuf(count * objstore.BlockSize)
	defer buf.Release()
	for i := range count {
		block := buf.B[i*objstore.BlockSize:][:objstore.BlockSize]
		err := h.t.readChain(began.Data, key, chain, first+i, block)
		var bad *objstore.BlockError
		if errors.As(err, &bad) && bad.Vid != objstore.RecordVid {
			var data []byte
			if data, _, err = h.goodCopy(bad); err == nil && data == nil {
				return nil
			}
			copy(block, data)
		}
		if err != nil {
			return err
		}
	}
	var result error
	h.t.Inspect(func(now View) {
		if now.mayAnswer(r, began.Data, began.Last) {
			copy(r.Dst, buf.B[r.IO.Off%objstore.BlockSize:])
			result = errRead
		}
	})
	return result
}

// rewrite numbers the block's bytes as an entry, unless they are not those that it should have, or
// it is not what it was any more.
func (h *healer) rewrite(bad *objstore.BlockError, was objstore.UnitBlock, data []byte) error {
	return h.replaceBlock(bad, was, objstore.Entry{Kind: objstore.KindWrite, Data: data})
}

// replaceBlock is rewrite for an entry of any kind. Only a block that is marked as bad may become
// one without bytes.
func (h *healer) replaceBlock(bad *objstore.BlockError, was objstore.UnitBlock, en objstore.Entry) error {
	var gen uint64 // records have none
	if d := h.e.agreed().VDI(uint32(bad.Vid)); d != nil {
		gen = d.Gen
	} else if bad.Vid != objstore.RecordVid {
		return fmt.Errorf("vid %06x is not in the directory", bad.Vid)
	}
	en.Key, en.Vid, en.Gen, en.First, en.Count = bad.Key, bad.Vid, gen, uint16(bad.Block), 1
	en.SumData()
	err := h.t.Append(h.e.ctx, Change{Job: repair, Key: bad.Key, Number: func(tx Tx) error {
		is, err := tx.Data.Block(bad.Key, bad.Vid, bad.Block)
		changed := tx.isChanging(bad.Key, bad.Block, 1) || h.repairs[bad] || is != was
		fits := is.State == objstore.Bad || slices.Contains(en.CRCs, is.CRC)
		if err != nil || changed || !fits {
			return err // it changed meanwhile: the read looks again
		}
		lsn, err := tx.Number(en)
		if isNoSpace(err) {
			return errNoRoom
		} else if err != nil {
			return err
		}
		h.repaired = lsn
		h.e.Stats.Repaired.Add(1)
		return nil
	}})
	if err == errLater || err == errNotPrimary {
		return fmt.Errorf("the group changed meanwhile: %w", errLater)
	}
	return err
}

// healObject copies an object whose tables are lost here from an in-sync replica, at a moment when
// nothing of it is under way. If ours is at another version by then, another node is primary, and
// we have taken an entry for the object from it.
// If no replica has its tables, the object is written off (R35).
func (h *healer) healObject(key objstore.Key) error { return h.replaceLost(key, nil, forChange) }

// replaceLost is healObject. old is one more source if it has the same version, and may be nil.
func (h *healer) replaceLost(key objstore.Key, old *olderObject, why purpose) error {
	resume, err := h.t.pause(h.e.ctx, key)
	if err != nil {
		return err
	}
	defer resume()
	here, there, err := h.t.object(h.e.ctx, key)
	if err != nil {
		return err
	}
	var was objstore.Number
	var ready bool
	var sources []source
	h.t.Inspect(func(v View) {
		was = here.data.VersionOf(key)
		// A takeover commits nothing before the members are equal, which may need this object.
		ready = !v.ended() && (v.takesOver() || !v.isChanging(key, 0, objstore.BlocksPerObject))
		sources, err = v.sources(there, was.LSN)
	})
	if !ready || err != nil { // a set that is too small commits nothing: they may not have it
		return errLater
	}
	// A source with bad blocks comes second, but costs less than the whole object.
	for _, whole := range []bool{true, false} {
		if err = h.fetchObject(here, was, sources, whole); err != errNoCopy {
			return err
		}
	}
	if old != nil && old.common != 0 && old.unit.Version == was {
		if err := h.copyOver(here, was, old, false); !isBad(err) {
			return err
		}
	}
	if !here.data.ObjectDamaged(key) { // another caller was faster
		return errLater
	}
	return h.writeOff(here, was, why)
}

// copyOver makes an object of ours, which is at version was, what another is.
func (h *healer) copyOver(here *objectHere, was objstore.Number, from object, whole bool) error {
	to := &objectHere{key: here.key, store: here.store, data: here.data, was: &was}
	defer to.discard()
	c := copier.New(copier.Config{Source: from, Target: to, Layers: h.e.copiedLayers(), Whole: whole})
	if err := c.Finish(); err != nil {
		return err
	}
	h.e.Stats.Repaired.Add(1)
	return nil
}

// fetchObject tries the sources in their order. whole is as in copier.Config.
func (h *healer) fetchObject(here *objectHere, was objstore.Number, sources []source, whole bool) error {
	key, result := here.key, errNoCopy
	kept := uint64(0) // some member keeps the object this far: an older one would differ from it
	for _, o := range sources {
		if o.upTo < kept {
			break
		}
		if o.upTo < was.LSN {
			if err := h.t.rewindBefore(key, was.LSN, o.upTo); err != nil {
				return err
			}
		}
		err := h.copyOver(here, was, o, whole)
		if err == nil {
			return nil
		}
		h.e.log.Warn("cannot fetch a damaged object from another replica", "group", h.id, "object", key.String(), "node", o.m.Node, "error", err,
			"next", "run `sheep cluster check`")
		if !isBad(err) {
			result = err
		}
		if !errors.Is(err, objstore.ErrDamaged) {
			kept = o.upTo
		}
	}
	return result
}

// fetchBlock gives a primary our copy of a block, if it is good.
func (g *group) fetchBlock(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	o, s := g.admitReader(f, b)
	st := o.data
	g.mu.Unlock()
	var m wire.Block
	if err := m.Parse(f.Meta); s == wire.StatusOK && err != nil {
		s = wire.StatusInvalid
	}
	if s != wire.StatusOK {
		g.lockAndDeny(c, f, s, nil, b)
		return
	}
	h := f.Header
	id := blockIDOf(&m)
	g.e.wg.Go(func() {
		h.Kind |= wire.KindAnswer
		buf := wire.GetBuf(objstore.BlockSize)
		defer buf.Release()
		var data, meta []byte
		err := fmt.Errorf("block %d: %w", id.block, objstore.ErrFormat)
		if id.block < objstore.BlocksPerObject {
			err = st.ReadSlotOf(id.key, id.vid, int(id.block), buf.B)
		}
		switch h.Status = statusOf(err); {
		case err == nil:
			data = buf.B
		case copier.NotPlain(err):
			// an in-sync replica without the block: no copy either
			h.Status = wire.StatusBad
			fallthrough
		default:
			meta = []byte(err.Error())
		}
		c.Send(&h, meta, data, buf)
		c.Flush()
	})
}
