package replica

import (
	"cmp"
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/objstore"
)

// A copier leaves out the blocks that the other end holds already (R20). Different checksums prove
// that two blocks differ. Equal ones need a second proof: either no entry has changed the block on
// either end since both were equal, or the blocks' digests are equal, too. Digests come last, since
// both ends have to read the whole layer for them.
//
// A block that the source cannot read has no digest. The other end keeps its own if the ages prove
// that it is the same version (R34).

// held is a block that the other end of a copy has.
type held struct {
	crc    uint32
	digest digest // 0: not known
}

func (c *copier) lacks(v objstore.Vid, bl *objstore.UnitBlock) bool {
	h, ok := c.has[versionBlock{v, bl.Block}]
	return bl.Plain() && !(ok && h.crc == bl.CRC)
}

// look finds out which blocks of u the other end has. A second look forgets those that have changed
// at the source since the first one.
func (c *copier) look(u *objstore.Unit) error {
	first, since := c.has == nil, c.looked
	c.looked = u.Version.LSN
	if first {
		since = c.common
		if err := c.listHeld(u); err != nil {
			return err
		}
	}
	if len(c.has) == 0 {
		return nil
	}
	sameHere, err := c.unchanged(c.from, u, since)
	var sameThere map[objstore.Vid]bool
	if err == nil && first {
		sameThere, err = c.unchanged(c.to, u, since)
	}
	if err != nil {
		return err
	}
	changed := c.from.changedSince(since)
	for _, v := range u.Versions {
		switch {
		case first && !sameThere[v.Vid]:
			err = c.confirm(v, nil, c.provedSame(v.Vid, since, c.from, c.to))
		case !sameHere[v.Vid]:
			err = c.confirm(v, changed, c.provedSame(v.Vid, since, c.from))
		}
		if err == nil && !c.early {
			err = c.keepGood(v)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// proof reports whether both ends surely have the same version of a block.
type proof func(block uint16) (bool, error)

// provedSame is the proof that no entry above since has changed a block on these ends. It asks
// them at first need.
func (c *copier) provedSame(vid objstore.Vid, since uint64, ends ...object) proof {
	ages := make([]*objstore.Ages, 0, len(ends))
	return func(block uint16) (bool, error) {
		for i, o := range ends {
			if i == len(ages) {
				a, err := o.ages(vid)
				if err != nil {
					return false, err
				}
				ages = append(ages, a)
			}
			if !unchangedSince(ages[i], block, since) {
				return false, nil
			}
		}
		return true, nil
	}
}

// keepGood has the other end keep its blocks where the source has marked the same version as bad.
func (c *copier) keepGood(v objstore.UnitVersion) error {
	same := c.provedSame(v.Vid, c.common, c.from, c.to)
	for i := range v.Blocks {
		bl := &v.Blocks[i]
		if bl.State != objstore.Bad {
			continue
		}
		if h, has := c.has[versionBlock{v.Vid, bl.Block}]; has {
			if ok, err := same(bl.Block); err != nil {
				return err
			} else if ok {
				bl.State, bl.CRC = objstore.Present, h.crc
			}
		}
	}
	return nil
}

// unchanged lists the layers of u that no entry above since has changed on one end.
func (c *copier) unchanged(o object, u *objstore.Unit, since uint64) (map[objstore.Vid]bool, error) {
	same := map[objstore.Vid]bool{}
	return same, c.eachLayer(o, u, since, func(v objstore.UnitVersion) { same[v.Vid] = v.Same })
}

// listHeld asks the other end for its checksums.
func (c *copier) listHeld(u *objstore.Unit) error {
	c.has = map[versionBlock]held{}
	return c.eachLayer(c.to, u, 0, func(v objstore.UnitVersion) {
		for _, bl := range v.Blocks {
			if bl.Plain() {
				c.has[versionBlock{v.Vid, bl.Block}] = held{crc: bl.CRC}
			}
		}
	})
}

// confirm forgets the blocks of a layer that have only their checksum in common with the source's.
// changed are the only ones that can differ; nil: any can. Those that were written are copied
// rather than read on the other end. same decides about those that the source cannot read.
func (c *copier) confirm(v objstore.UnitVersion, changed *objstore.Blocks, same proof) (err error) {
	var ours, theirs *digests // read at first need
	for _, bl := range v.Blocks {
		if !bl.Plain() || c.lacks(v.Vid, &bl) || changed != nil && !changed[bl.Block] {
			continue
		}
		vb := versionBlock{v.Vid, bl.Block}
		h := c.has[vb]
		if ours == nil {
			if ours, err = c.from.digests(v.Vid, changed); err != nil {
				return err
			}
		}
		if h.digest == 0 && changed == nil {
			if theirs == nil {
				if theirs, err = c.to.digests(v.Vid, nil); err != nil {
					return err
				}
			}
			h.digest = theirs[bl.Block]
			c.has[vb] = h
		}
		keep := ours[bl.Block] == h.digest
		if ours[bl.Block] == 0 { // the other end's may be the last good copy, or an older twin
			if keep, err = same(bl.Block); err != nil {
				return err
			}
		}
		if !keep {
			delete(c.has, vb)
		}
	}
	return nil
}

// eachLayer describes those layers of u that one end has; since is as in objstore.Range. An end
// that has lost its tables has none.
func (c *copier) eachLayer(o object, u *objstore.Unit, since uint64, f func(objstore.UnitVersion)) error {
	r := c.layers
	r.Unfinished, r.Since, r.Ages = true, since, false
	if len(u.Versions) > 0 {
		r.After, r.To = u.Versions[0].Vid-1, u.Versions[len(u.Versions)-1].Vid
	}
	for {
		part, more, err := o.part(r)
		if errors.Is(err, objstore.ErrDamaged) {
			return nil
		}
		if err != nil || part == nil {
			return err
		}
		for _, v := range part.Versions {
			if r.After = v.Vid; hasLayer(u, v.Vid) {
				f(v)
			}
		}
		if !more {
			return nil
		}
	}
}

func hasLayer(u *objstore.Unit, vid objstore.Vid) bool {
	_, ok := slices.BinarySearchFunc(u.Versions, vid, func(v objstore.UnitVersion, vid objstore.Vid) int { return cmp.Compare(v.Vid, vid) })
	return ok
}
