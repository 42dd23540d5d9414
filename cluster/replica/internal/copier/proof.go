package copier

import (
	"cmp"
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// This file decides which blocks are copied (R20).
//
// Different checksums prove that two blocks differ, but equal checksums prove nothing. All blocks
// that end with their own CRC-32C have the same CRC-32C, and guests write such blocks. So the
// target's block stays only if the checksums are equal and one of four proofs holds as well.
//
// Three of the proofs start from an entry after which both ends had the same blocks, and show that
// nothing has changed since. In the first comparison, that entry is Config.Common. When Finish
// compares again, it is the entry at which Precopy compared: each block that the target has by then
// was either proved equal or sent.

// verdict says why a block is sent, or why it is not.
type verdict uint8

const (
	// The block is sent, because:
	missing       verdict = iota // the target has no such block
	otherChecksum                // the target's block has another checksum
	otherDigest                  // it has the same checksum, but other bytes
	unproved                     // it has the same checksum, and no proof holds

	// The target's block stays, because of one of the proofs:
	layerUnchanged // no entry has changed the layer on either end
	blockUnchanged // no entry has changed the target's layer, or the source's block
	sameDigest     // both blocks have the same digest
	sameAge        // the source cannot read the block, and no entry has changed it on either end

	// The description says all: the block is zero, encoded or bad.
	noBytes
)

// reasons are the verdicts that send a block, as the log words them.
var reasons = [...]string{
	missing:       "missing",
	otherChecksum: "with another checksum",
	otherDigest:   "with another digest",
	unproved:      "with the same checksum but no proof",
}

func (v verdict) sends() bool { return v <= unproved }

// judge decides about one block of the source. The cheap proofs come first: digests make both ends
// read the whole layer.
func (e *evidence) judge(bl *objstore.UnitBlock) (verdict, error) {
	c := e.copier
	held, isHeld := c.held[blockID{e.vid, bl.Block}]
	switch {
	case bl.State == objstore.Bad && isHeld && !c.precopying:
		// The source has marked the block as bad, and has no checksum for it. The target may have
		// the last good copy (R34). Precopy need not know, since it installs nothing.
		if same, err := e.agesUnchanged(bl.Block, c.cfg.Common, true); !same {
			return noBytes, err
		}
		return sameAge, nil
	case !bl.Plain():
		return noBytes, nil
	case !isHeld:
		return missing, nil
	case held.crc != bl.CRC:
		return otherChecksum, nil
	case e.targetUnchanged && e.sourceUnchanged:
		return layerUnchanged, nil
	case e.written != nil && !e.written[bl.Block]:
		return blockUnchanged, nil
	}

	ours, theirs, err := e.digests(bl.Block, held)
	switch {
	case err != nil:
		return unproved, err
	case ours == 0:
		// The source's block is corrupt. The target may have the last good copy, or an older block
		// with the same checksum.
		if same, err := e.agesUnchanged(bl.Block, e.since, !e.targetUnchanged); !same {
			return unproved, err
		}
		return sameAge, nil
	case ours == theirs:
		return sameDigest, nil
	case theirs != 0:
		return otherDigest, nil
	}
	return unproved, nil
}

// blockID names a block of a layer.
type blockID struct {
	vid   objstore.Vid
	block uint16
}

// heldBlock is a block that the target has installed, or has been sent.
type heldBlock struct {
	crc    uint32
	digest Digest // 0 if it is not known
}

// evidence is what is known about one layer.
type evidence struct {
	copier *Copier
	vid    objstore.Vid
	since  uint64 // both ends had the same blocks after this entry; 0 if none is known

	// No entry above since has changed the layer on that end.
	sourceUnchanged, targetUnchanged bool
	// written marks the blocks that such entries may have changed at the source. It is nil if the
	// source does not remember them, or if the target's layer has changed too.
	written *objstore.Blocks

	// Each of these is requested at its first use.
	sourceDigests, targetDigests *Digests
	sourceAges, targetAges       lazyAges
}

// compare gives each block of u a verdict, for send.
func (c *Copier) compare(u *objstore.Unit) error {
	first, since := c.held == nil, c.compared
	c.compared, c.seen = u.Version.LSN, u.Version
	if first {
		since = c.cfg.Common
		if err := c.listHeld(u); err != nil {
			return err
		}
	}
	var atSource, atTarget map[objstore.Vid]bool
	var written *objstore.Blocks
	if len(c.held) > 0 { // otherwise there is nothing to prove
		var err error
		atSource, err = c.unchangedLayers(c.cfg.Source, u, since)
		if err == nil && first { // from then on, only this copy changes the target
			atTarget, err = c.unchangedLayers(c.cfg.Target, u, since)
		}
		if err != nil {
			return err
		}
		written = c.cfg.Source.ChangedSince(since)
	}
	c.verdicts = c.verdicts[:0]
	for _, v := range u.Versions {
		e := evidence{copier: c, vid: v.Vid, since: since, sourceUnchanged: atSource[v.Vid], targetUnchanged: !first || atTarget[v.Vid]}
		if e.targetUnchanged {
			e.written = written
		}
		if invariant.On && !first {
			e.checkEntryProofs(v.Blocks)
		}
		if err := c.compareLayer(&e, v.Blocks); err != nil {
			return err
		}
	}
	return nil
}

// compareLayer records the verdicts of one layer, and their consequences.
func (c *Copier) compareLayer(e *evidence, blocks []objstore.UnitBlock) error {
	c.verdicts = slices.Grow(c.verdicts, len(blocks))
	for i := range blocks {
		bl := &blocks[i]
		v, err := e.judge(bl)
		switch id := (blockID{e.vid, bl.Block}); {
		case err != nil:
			return err
		case v == otherDigest || v == unproved:
			// If the block cannot be sent now, the next comparison must not take it for proved.
			delete(c.held, id)
		case v == sameAge && bl.State == objstore.Bad:
			bl.State, bl.CRC = objstore.Present, c.held[id].crc
		}
		c.verdicts = append(c.verdicts, v)
	}
	return nil
}

// checkEntryProofs tests the two proofs that rest on entries, with the blocks that Precopy has
// read. If they call such a block unchanged, its checksum must be what it was. Few blocks share
// their checksums, so a proof that is wrong would otherwise do no harm in most tests.
func (e *evidence) checkEntryProofs(blocks []objstore.UnitBlock) {
	for _, bl := range blocks {
		held := e.copier.held[blockID{e.vid, bl.Block}]
		unchanged := e.sourceUnchanged || e.written != nil && !e.written[bl.Block]
		if unchanged && bl.Plain() && held.digest != 0 && held.crc != bl.CRC {
			invariant.Fail("block %d of vid %06x has changed, but no entry above %d has changed it", bl.Block, e.vid, e.since)
		}
	}
}

// digests returns the digests of a block on both ends. The target is not asked about blocks that
// are known to have been written: they most likely differ, and sending them costs less than reading
// its layer.
func (e *evidence) digests(block uint16, held heldBlock) (ours, theirs Digest, err error) {
	c := e.copier
	if e.sourceDigests == nil {
		if e.sourceDigests, err = c.cfg.Source.Digests(e.vid, e.written); err != nil {
			return 0, 0, err
		}
	}
	if held.digest == 0 && e.written == nil {
		if e.targetDigests == nil {
			if e.targetDigests, err = c.cfg.Target.Digests(e.vid, nil); err != nil {
				return 0, 0, err
			}
		}
		held.digest = e.targetDigests[block]
		c.held[blockID{e.vid, block}] = held
	}
	return e.sourceDigests[block], held.digest, nil
}

// agesUnchanged reports whether the ages show that no entry above since has changed a block at the
// source, and if bothEnds is set, at the target.
func (e *evidence) agesUnchanged(block uint16, since uint64, bothEnds bool) (bool, error) {
	ages, err := e.sourceAges.get(e.copier.cfg.Source, e.vid)
	if bothEnds && UnchangedSince(ages, block, since) {
		ages, err = e.targetAges.get(e.copier.cfg.Target, e.vid)
	}
	return UnchangedSince(ages, block, since), err
}

// UnchangedSince reports whether a layer has had a block as it is since an entry (store rule 34).
// It is false if a is nil or lsn is 0.
func UnchangedSince(a *objstore.Ages, block uint16, lsn uint64) bool {
	return a != nil && lsn > 0 && max(a.Written[block], a.Merged) <= lsn
}

// lazyAges requests the ages of a layer once.
type lazyAges struct {
	ages  *objstore.Ages
	known bool
}

// get returns nil with an error.
func (l *lazyAges) get(o Object, vid objstore.Vid) (*objstore.Ages, error) {
	if !l.known {
		ages, err := o.Ages(vid)
		if err != nil {
			return nil, err
		}
		l.ages, l.known = ages, true
	}
	return l.ages, nil
}

// listHeld requests the target's checksums for the layers of u.
func (c *Copier) listHeld(u *objstore.Unit) error {
	c.held = map[blockID]heldBlock{}
	return c.eachLayer(c.cfg.Target, u, 0, func(v objstore.UnitVersion) {
		for _, bl := range v.Blocks {
			if bl.Plain() {
				c.held[blockID{v.Vid, bl.Block}] = heldBlock{crc: bl.CRC}
			}
		}
	})
}

// unchangedLayers marks the layers of u that no entry above since has changed on one end.
func (c *Copier) unchangedLayers(o Object, u *objstore.Unit, since uint64) (map[objstore.Vid]bool, error) {
	same := map[objstore.Vid]bool{}
	return same, c.eachLayer(o, u, since, func(v objstore.UnitVersion) { same[v.Vid] = v.Same })
}

// eachLayer calls f for those layers of u that one end has. An end that has lost its tables has
// none. since is as in objstore.Range.
func (c *Copier) eachLayer(o Object, u *objstore.Unit, since uint64, f func(objstore.UnitVersion)) error {
	r := c.cfg.Layers
	r.Unfinished, r.Since, r.Ages = true, since, false
	if len(u.Versions) > 0 {
		r.After, r.To = u.Versions[0].Vid-1, u.Versions[len(u.Versions)-1].Vid
	}
	for {
		part, more, err := o.Part(r)
		if errors.Is(err, objstore.ErrDamaged) {
			return nil
		}
		if err != nil || part == nil {
			return err
		}
		for _, v := range part.Versions {
			r.After = v.Vid
			if hasLayer(u, v.Vid) {
				f(v)
			}
		}
		if !more {
			return nil
		}
	}
}

// hasLayer reports whether a description includes a layer.
func hasLayer(u *objstore.Unit, vid objstore.Vid) bool {
	_, ok := slices.BinarySearchFunc(u.Versions, vid, func(v objstore.UnitVersion, vid objstore.Vid) int { return cmp.Compare(v.Vid, vid) })
	return ok
}
