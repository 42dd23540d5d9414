package replica

import (
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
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

// mayWriteOff says why an object cannot be written off now. mu is held.
func (l *leading) mayWriteOff(key objstore.Key, why purpose) error {
	invariant.Held(&l.mu)
	switch {
	case l.ended() || !l.e.cfg.Leased() || !l.local.store.Listed():
		return errLater
	// The read fails either way, and files or copies that return need no repair block by block.
	case why == forRead && l.local.store.MissesMany() && l.e.agreed().FamilyLives(key.Root()):
		return errNoCopy
	// The files may be put back, and the resync would overwrite what an older copy has.
	case (why == forChange || why == forResync) && l.expectsFiles() && l.e.agreed().FamilyLives(key.Root()):
		return errNoCopy
	case why == forCheck && l.expectsFiles(): // it ends that wait, also in a pool with a code
	// Without records its shards would not be rebuilt, and an older copy may bring those back.
	case l.coder != nil && len(l.agree.Old) > 0 && why != forCopy && why != forResync:
		return errNoCopy
	}
	for _, m := range l.members {
		if m.joiner == nil {
			continue
		}
		if _, pending := m.joiner.pending[key]; !m.joiner.listed || !pending {
			return errLater // it may be about to join with the same version
		}
	}
	return nil
}

// writeOff replaces an object of ours at version was. Writes to it are paused.
func (l *leading) writeOff(here *objectHere, was objstore.Number, why purpose) error {
	l.mu.Lock()
	err := l.mayWriteOff(here.key, why)
	l.mu.Unlock()
	if err != nil {
		return err
	}
	to := &objectHere{key: here.key, store: here.store, data: here.data, was: &was}
	defer to.discard()
	if err := to.Install(allBad(l.e.inUse.view(), here.data, here.key, was.LSN)); err != nil {
		return fmt.Errorf("write off object %v: %w", here.key, err)
	}
	l.e.log.Error("the tables of an object are lost on all replicas; its blocks are marked as bad", "group", l.id, "object", here.key.String(),
		"next", "run `sheep cluster check`, and overwrite or restore the blocks")
	l.spreadWriteOff(here.key)
	return nil
}

// spreadWriteOff gives the other members the new tables. Their scrubs ask again if that fails. A
// takeover numbers an entry anyway.
func (l *leading) spreadWriteOff(key objstore.Key) {
	var b wire.Batch
	var members []*member
	l.mu.Lock()
	if l.serves() {
		members = l.inSyncMembers()
		// A copy that returns has missed an entry now, so its objects are compared.
		en := getEntry()
		en.Kind = objstore.KindNoop
		l.number(en, nil, &b)
	}
	l.mu.Unlock()
	b.End()
	for _, m := range members {
		if err := l.restore(m, key); err != nil {
			l.e.log.sparsely("cannot restore objects that were written off; retrying", m.Node, l.id, err)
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
