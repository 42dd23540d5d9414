package replica

import (
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// An object whose tables are lost on all in-sync replicas is written off (R35): the primary gives
// it new tables in which every block is bad. From then on it is like any object with bad blocks. It
// can be copied and freed, a write or a discard heals a block, and an older copy may repair it.

// isWrittenOff reports whether an object was written off, and has not changed since. Its version
// has the LSN of its last entry, so that ages stay true, and no term, so that it equals no other.
func isWrittenOff(version wire.Number) bool { return version.Term == 0 && version.LSN != 0 }

// purpose says what a lost object is needed for.
type purpose uint8

const (
	forRead   purpose = iota // or for the scrub
	forChange                // or for a transfer
	forCheck                 // a person's
	forResync                // of a copy that cannot repair it
	forCopy                  // an older copy is there to repair it
)

// mayWriteOff says why an object cannot be written off now.
func (h *healer) mayWriteOff(v View, key objstore.Key, why purpose) error {
	overwrites := why == forChange || why == forResync
	meetsOtherCopy := why == forCopy || why == forResync
	switch {
	case v.ended() || !h.e.cfg.Leased() || !v.Store.Listed():
		return errLater
	// The read fails either way, and files or copies that return need no repair block by block.
	case why == forRead && v.Store.MissesMany() && h.e.agreed().FamilyLives(key.Root()):
		return errNoCopy
	// The files may be put back, and the resync would overwrite what an older copy has.
	case overwrites && v.expectsFiles() && h.e.agreed().FamilyLives(key.Root()):
		return errNoCopy
	case why == forCheck && v.expectsFiles(): // it ends that wait, also in a pool with a code
	// Without records its shards would not be rebuilt, and an older copy may bring those back.
	case h.t.Coder() != nil && len(v.Group.Old) > 0 && !meetsOtherCopy:
		return errNoCopy
	case v.mayHaveSent(key): // that replica may be about to join with the same version
		return errLater
	}
	return nil
}

// writeOff replaces an object of ours at version was. Writes to it are paused.
func (h *healer) writeOff(here *objectHere, was objstore.Number, why purpose) error {
	var err error
	h.t.Inspect(func(v View) { err = h.mayWriteOff(v, here.key, why) })
	if err != nil {
		return err
	}
	to := &objectHere{key: here.key, store: here.store, data: here.data, was: &was}
	defer to.discard()
	if err := to.Install(allBad(h.e.inUse.view(), here.data, here.key, was.LSN)); err != nil {
		return fmt.Errorf("write off object %v: %w", here.key, err)
	}
	h.e.log.Error("the tables of an object are lost on all replicas; its blocks are marked as bad", "group", h.id, "object", here.key.String(),
		"next", "run `sheep cluster check`, and overwrite or restore the blocks")
	h.spreadWriteOff(here.key)
	return nil
}

// spreadWriteOff gives the other members the new tables. Their scrubs ask again if that fails. A
// takeover numbers an entry anyway.
func (h *healer) spreadWriteOff(key objstore.Key) {
	// A copy that returns has missed an entry then, so its objects are compared.
	for _, m := range h.t.numberEmpty() {
		if err := h.t.restore(m, key); err != nil {
			h.e.log.sparsely("cannot restore objects that were written off; retrying", m.Node, h.id, err)
		}
	}
}

// allBad describes an object that is written off. nil: no VDI has it.
//
// It has each layer that may have had a table, so that no backup takes the object for unchanged. It
// also has the lowest living layer of each chain, so that no read finds zeros.
func allBad(v *view, data *objstore.Group, key objstore.Key, lsn uint64) *objstore.Unit {
	blocks := make([]objstore.UnitBlock, objstore.BlocksPerObject)
	for b := range blocks {
		blocks[b] = objstore.UnitBlock{Block: uint16(b), State: objstore.Bad}
	}
	u := &objstore.Unit{Key: key, Version: objstore.Number{LSN: lsn}}
	start := uint64(key.Index()) * objstore.ObjectSize
	for _, d := range v.m.VDIs {
		if d.Root != key.Root() || d.Size <= start || data.Used(d.Vid).Objects == 0 && !isLowestLiving(v.m, d, start) {
			continue
		}
		n := min((d.Size-start+objstore.BlockSize-1)/objstore.BlockSize, objstore.BlocksPerObject)
		u.Versions = append(u.Versions, objstore.UnitVersion{Vid: d.Vid, Gen: d.Gen, Blocks: blocks[:n]})
	}
	if len(u.Versions) == 0 {
		return nil
	}
	slices.SortFunc(u.Versions, func(a, b objstore.UnitVersion) int { return int(a.Vid) - int(b.Vid) })
	return u
}

// isLowestLiving reports whether d lives, and no living ancestor reaches beyond an offset.
func isLowestLiving(m *state.Map, d *state.VDI, offset uint64) bool {
	for p := m.VDI(d.Parent); p != nil; p = m.VDI(p.Parent) {
		if !p.Dead() && p.Size > offset {
			return false
		}
	}
	return !d.Dead()
}
