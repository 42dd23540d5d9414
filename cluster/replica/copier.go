package replica

import (
	"errors"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	copyRun    = 32        // blocks read at once
	copyFrame  = 256 << 10 // bytes of blocks that are put at once
	copySettle = 4 << 20   // bytes of an object that are put before they are made durable

	// how often an object with more is gone through before writes to it wait
	copyPasses = 2
)

// copyPart is how many blocks of an object are described at once: those of 64 whole layers. Tests
// have shorter parts.
var copyPart = 64 << 10

var errGrown = fmt.Errorf("the object has grown, and has to be copied in parts: %w", objstore.ErrStale)

// copier makes one object what another is: a replica's what ours is, ours what a replica's is, or
// that on one disk what it is on another. Most of it can be copied while entries change the source
// (ahead). What is left follows when none does (end).
type copier struct {
	from, to object
	pay      func(bytes int) error // waits until so much may be copied ahead
	// repairs a bad block of the source before it is copied; nil: it is not tried
	heal func(*objstore.BlockError) error
	// repairs the blocks of a layer that stay bad, from what the other end has (R34); may be nil
	repair func(objstore.Vid, []uint16) error
	// keeps what the other end has of the blocks that it is about to get as bad; may be nil
	setAside func(objstore.Vid, []uint16) error
	// does both for a long object, which the other end cannot read once a part is laid; may be nil
	examine func() error
	whole   bool // a source with bad blocks is none
	draft   bool // entries go on during finish, and the caller copies again if the versions differ

	layers objstore.Range // all, in parts as the cluster's level allows
	common uint64         // both ends had the same object after this entry; 0: not known

	// Of an object that is copied in parts:
	since  uint64                    // what no later entry changed is laid there; 0: nothing is
	missed map[objstore.Vid]struct{} // but for these layers

	has    map[versionBlock]held  // blocks that the other end has
	looked uint64                 // only later entries can have made has wrong
	bad    []*objstore.BlockError // blocks that it got as bad
	lost   []uint16               // of the layer that is being copied: bad at the source
	bytes  int                    // put there
	owed   int                    // of them, those that were not paid for, because somebody waited

	early     bool // while ahead copies
	unsettled int  // bytes that were put and may not be durable
	items     []wire.CopyItem
	buf       *wire.Buf // copyFrame bytes for the blocks of items; nil: there are none
	crcs      [copyRun]uint32
}

// ahead copies blocks as they are now, committed or not, to where nobody sees them: what counts is
// the object's description at its end.
func (c *copier) ahead() error {
	c.early = true
	defer func() { c.early = false }()
	last := c.from.lastEntry()
	u, more, err := c.from.part(c.layers)
	if err == nil && more && c.examine != nil {
		err = c.examine()
	}
	for pass := 0; err == nil && more && pass < copyPasses; pass++ {
		_, err = c.parts()
	}
	if errors.Is(err, objstore.ErrDamaged) || err == nil && u == nil {
		return nil // the end is told again
	}
	if err != nil || more {
		return err
	}
	if err := c.look(u); err != nil {
		return err
	}
	c.looked = min(c.looked, last)
	return c.blocks(u)
}

// finish copies what still differs and installs the object.
func (c *copier) finish() error {
	u, more, err := c.from.part(c.layers)
	if err == nil && (more || c.since > 0) {
		if u, err = c.parts(); err == nil && u != nil {
			err = c.dropMissed(u)
		}
	} else if err == nil && u != nil {
		if err = c.look(u); err == nil {
			err = c.blocks(u)
		}
	}
	if err != nil {
		return err
	}
	return c.to.install(u)
}

// dropMissed takes those layers out of a long object that have changed while they were copied. What
// the other end has of them is older than the object's version, and must not pass for that version.
func (c *copier) dropMissed(u *objstore.Unit) error {
	all := len(u.Versions)
	u.Versions = slices.DeleteFunc(u.Versions, func(v objstore.UnitVersion) bool {
		_, missed := c.missed[v.Vid]
		return missed
	})
	if len(u.Versions) < all && !c.draft {
		return fmt.Errorf("the object has changed at the end of its copy: %w", objstore.ErrStale)
	}
	return nil
}

// parts copies a long object in parts: those layers that have changed since the last time. They
// count there with the others, when the object that it returns is installed. That has the version of
// the first part, since later entries may have changed layers that were laid already.
func (c *copier) parts() (all *objstore.Unit, err error) {
	if c.has != nil { // blocks that were put would be laid in place of those that are compared
		return nil, errGrown
	}
	r := c.layers
	r.Since = c.since
	begun := c.from.lastEntry()
	for more := true; more; {
		var u *objstore.Unit
		if u, more, err = c.from.part(r); err != nil || u == nil {
			return nil, err
		}
		if all == nil {
			all, begun = &objstore.Unit{Key: u.Key, Version: u.Version}, min(begun, u.Version.LSN)
		}
		if err := c.describeMissed(u); err != nil {
			return nil, err
		}
		if err := c.layPart(u); err != nil {
			return nil, err
		}
		for _, v := range u.Versions {
			all.Versions = append(all.Versions, objstore.UnitVersion{Vid: v.Vid, Gen: v.Gen, Same: true})
			r.After = v.Vid
		}
	}
	c.since = begun
	return all, nil
}

// describeMissed describes layers that have not changed, and were missed.
func (c *copier) describeMissed(u *objstore.Unit) error {
	for i := range u.Versions {
		v := &u.Versions[i]
		if _, missed := c.missed[v.Vid]; !missed || !v.Same {
			continue
		}
		r := oneLayer(v.Vid)
		r.Ages = c.layers.Ages
		one, _, err := c.from.part(r)
		if err != nil {
			return err
		}
		if one != nil && len(one.Versions) == 1 { // else it is just gone
			*v = one.Versions[0]
		}
	}
	return nil
}

// layPart copies the blocks of a part and installs those layers of it that are complete. Others
// have changed meanwhile, or have blocks that cannot be read now.
func (c *copier) layPart(u *objstore.Unit) error {
	part := &objstore.Unit{Key: u.Key, Version: u.Version}
	for _, v := range u.Versions {
		if !v.Same {
			part.Versions = append(part.Versions, v)
		}
	}
	if len(part.Versions) == 0 {
		return nil
	}
	if err := c.look(part); err != nil {
		return err
	}
	if err := c.blocks(part); err != nil {
		return err
	}
	if c.missed == nil {
		c.missed = map[objstore.Vid]struct{}{}
	}
	part.Versions = slices.DeleteFunc(part.Versions, func(v objstore.UnitVersion) bool {
		delete(c.missed, v.Vid)
		if slices.ContainsFunc(v.Blocks, func(bl objstore.UnitBlock) bool { return c.lacks(v.Vid, &bl) }) {
			c.missed[v.Vid] = struct{}{}
			return true
		}
		return false
	})
	c.has = nil
	return c.to.lay(part)
}

// blocks puts those blocks of u that the other end has not.
func (c *copier) blocks(u *objstore.Unit) error {
	defer c.release()
	for _, v := range u.Versions {
		for i := 0; i < len(v.Blocks); i++ {
			if v.Blocks[i].State == objstore.Bad {
				c.lost = append(c.lost, v.Blocks[i].Block)
			}
			n := c.run(v.Vid, v.Blocks[i:])
			if n == 0 {
				continue
			}
			n, err := c.read(v.Vid, v.Blocks[i:i+n])
			if err == nil && n > 0 {
				err = c.gather(v.Vid, v.Blocks[i:i+n])
				i += n - 1
			}
			if err != nil {
				return err
			}
		}
		if err := c.repairLost(v.Vid); err != nil {
			return err
		}
		if err := c.setBadAside(&v); err != nil {
			return err
		}
	}
	return c.put(c.early)
}

// repairLost comes after each layer. Repairs are entries, so they cannot wait until the end.
func (c *copier) repairLost(vid objstore.Vid) error {
	lost := c.lost
	if c.lost = nil; !c.early || c.repair == nil || len(lost) == 0 {
		return nil
	}
	return c.repair(vid, lost)
}

// setBadAside comes after each layer, when its description is final.
func (c *copier) setBadAside(v *objstore.UnitVersion) error {
	if c.early || c.setAside == nil {
		return nil
	}
	var bad []uint16
	for _, bl := range v.Blocks {
		if bl.State == objstore.Bad {
			bad = append(bad, bl.Block)
		}
	}
	if len(bad) == 0 {
		return nil
	}
	return c.setAside(v.Vid, bad)
}

// run is how many blocks at the head of list can be read together: neighbours that the other end
// has not, and for which there is room.
func (c *copier) run(v objstore.Vid, list []objstore.UnitBlock) (n int) {
	room := min(len(list), copyRun, copyFrame/objstore.BlockSize-len(c.items))
	for n < room && c.lacks(v, &list[n]) && list[n].Block == list[0].Block+uint16(n) {
		n++
	}
	return n
}

// read reads neighbours from the head of list to behind what is gathered, and says how many. One
// that is bad keeps none of the others back. 0: the first is left out.
func (c *copier) read(vid objstore.Vid, list []objstore.UnitBlock) (int, error) {
	if c.buf == nil {
		c.buf = wire.GetBuf(copyFrame)
	}
	first, n, healed := int(list[0].Block), len(list), false
	for {
		err := c.from.read(vid, first, c.buf.B[c.gathered():][:n*objstore.BlockSize], c.crcs[:n])
		var bad *objstore.BlockError
		switch isBad := errors.As(err, &bad); {
		case err == nil:
			return n, nil
		case n > 1 && isBad && bad.Block > first:
			n = bad.Block - first
		case n > 1 && !isBad:
			n /= 2
		case !isBad && c.early && notPlain(err): // it is not there any more
			return 0, nil
		case !isBad || c.whole:
			return 0, err
		case !c.early: // it travels as bad (store rule 13); repair heals it later
			c.bad = append(c.bad, bad)
			list[0].State, list[0].CRC = objstore.Bad, 0
			return 0, nil
		case c.heal == nil || healed:
			c.lost = append(c.lost, list[0].Block)
			return 0, nil
		default: // another may have it: a copy without it would leave fewer than there could be
			n, healed = 1, true
			if err := c.heal(bad); err != nil {
				if !errors.Is(err, errNoCopy) { // the next block would wait as long
					c.heal = nil
				}
				c.lost = append(c.lost, list[0].Block)
				return 0, nil
			}
		}
	}
}

// gathered is how many bytes of blocks wait to be put.
func (c *copier) gathered() int { return len(c.items) * objstore.BlockSize }

// gather adds the blocks that were just read. They may have changed since they were described.
func (c *copier) gather(vid objstore.Vid, list []objstore.UnitBlock) error {
	for i := range list {
		block := c.buf.B[c.gathered():][:objstore.BlockSize]
		c.has[versionBlock{vid, list[i].Block}] = held{c.crcs[i], digestOf(block)}
		c.items = append(c.items, wire.CopyItem{Vid: uint32(vid), Block: list[i].Block, CRC: c.crcs[i]})
	}
	switch n := c.gathered(); {
	case c.early && c.unsettled+n >= copySettle:
		return c.put(true)
	case n >= copyFrame:
		return c.put(false)
	}
	return nil
}

// put has the other end take what is gathered. settle: it makes that durable, and all before, so
// that a flush of what is in sync there need not wait for it.
func (c *copier) put(settle bool) error {
	n := c.gathered()
	if n == 0 && (!settle || c.unsettled == 0) {
		return nil
	}
	if !c.early {
		c.owed += n
	} else if err := c.pay(n); err != nil {
		return err
	}
	defer c.release() // the connection may have its hands on the buffer still
	if c.unsettled += n; settle {
		c.unsettled = 0
	}
	c.bytes += n
	if n == 0 {
		return c.to.put(nil, nil, nil, settle)
	}
	return c.to.put(c.items, c.buf.B[:n], c.buf, settle)
}

// release lets go of what is gathered.
func (c *copier) release() {
	if c.buf != nil {
		c.buf.Release()
	}
	c.buf, c.items = nil, c.items[:0]
}
