package copier

import (
	"errors"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	// RunBlocks is how many neighbouring blocks are read at once.
	RunBlocks = 32
	// FrameBytes is how many bytes of blocks are sent at once.
	FrameBytes = 256 << 10
	// syncBytes is how much Precopy sends before the target has to make it durable. Otherwise a
	// client's flush on the target's drive would have to wait for all of it.
	syncBytes = 4 << 20
)

// send sends those blocks of u that compare has chosen.
func (c *Copier) send(u *objstore.Unit) error {
	defer c.release()
	verdicts := c.verdicts
	for i := range u.Versions {
		v := &u.Versions[i]
		if err := c.sendLayer(v, verdicts); err != nil {
			return err
		}
		if err := c.repairUnreadable(v.Vid); err != nil {
			return err
		}
		if err := c.setBadAside(v); err != nil {
			return err
		}
		verdicts = verdicts[len(v.Blocks):]
	}
	if invariant.On && !c.precopying {
		c.checkHeld(u)
	}
	return c.put(c.precopying)
}

// checkHeld tests that each block that Finish installs was either proved or sent.
func (c *Copier) checkHeld(u *objstore.Unit) {
	for _, v := range u.Versions {
		for _, bl := range v.Blocks {
			if _, held := c.held[blockID{v.Vid, bl.Block}]; bl.Plain() && !held {
				invariant.Fail("block %d of vid %06x of object %v was neither proved nor sent", bl.Block, v.Vid, u.Key)
			}
		}
	}
}

// sendLayer may leave the last blocks gathered. The layer's verdicts are the first ones.
func (c *Copier) sendLayer(v *objstore.UnitVersion, verdicts []verdict) error {
	for i := 0; i < len(v.Blocks); i++ {
		if v.Blocks[i].State == objstore.Bad {
			c.unreadable = append(c.unreadable, v.Blocks[i].Block)
		}
		n := c.run(v.Blocks[i:], verdicts[i:])
		if n == 0 {
			continue
		}
		n, err := c.read(v.Vid, v.Blocks[i:i+n])
		if err == nil && n > 0 {
			err = c.gather(v.Vid, v.Blocks[i:i+n])
			for _, why := range verdicts[i : i+n] {
				c.sent[why]++
			}
			i += n - 1
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// repairUnreadable runs only in Precopy. A repair is an entry, and entries are paused for Finish.
func (c *Copier) repairUnreadable(vid objstore.Vid) error {
	blocks := c.unreadable
	c.unreadable = nil
	if !c.precopying || c.cfg.Repair == nil || len(blocks) == 0 {
		return nil
	}
	return c.cfg.Repair(vid, blocks)
}

// setBadAside runs only in Finish, when the layer's description is final.
func (c *Copier) setBadAside(v *objstore.UnitVersion) error {
	if c.precopying || c.cfg.SetAside == nil {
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
	return c.cfg.SetAside(v.Vid, bad)
}

// run counts the blocks at the head of list that can be read together: neighbours that have to be
// sent, and that fit into the frame.
func (c *Copier) run(list []objstore.UnitBlock, verdicts []verdict) (n int) {
	room := min(len(list), RunBlocks, FrameBytes/objstore.BlockSize-len(c.items))
	for n < room && verdicts[n].sends() && list[n].Block == list[0].Block+uint16(n) {
		n++
	}
	return n
}

// read reads a run into the frame, up to its first unreadable block, and returns how many blocks
// that were. If it returns 0, the first block is not sent.
func (c *Copier) read(vid objstore.Vid, list []objstore.UnitBlock) (int, error) {
	if c.buf == nil {
		c.buf = wire.GetBuf(FrameBytes)
	}
	first, n, healed := int(list[0].Block), len(list), false
	for {
		err := c.cfg.Source.Read(vid, first, c.buf.B[c.gathered():][:n*objstore.BlockSize], c.crcs[:n])
		bad, isBad := errors.AsType[*objstore.BlockError](err)
		switch {
		case err == nil:
			return n, nil
		case n > 1 && isBad && bad.Block > first:
			n = bad.Block - first
		case n > 1 && !isBad:
			n /= 2
		case !isBad && c.precopying && NotPlain(err): // Finish will see what has become of it
			return 0, nil
		case !isBad || c.cfg.Whole:
			return 0, err
		case !c.precopying: // it is installed as bad (store rule 13), and repaired later
			c.Bad = append(c.Bad, bad)
			list[0].State, list[0].CRC = objstore.Bad, 0
			return 0, nil
		case !healed && c.heal(bad):
			n, healed = 1, true
		default:
			c.unreadable = append(c.unreadable, list[0].Block)
			return 0, nil
		}
	}
}

// heal reports whether a block of the source could be repaired from another replica.
func (c *Copier) heal(bad *objstore.BlockError) bool {
	if c.cfg.Heal == nil {
		return false
	}
	healed, err := c.cfg.Heal(bad)
	if err != nil {
		c.cfg.Heal = nil
	}
	return healed
}

// gathered is how many bytes are in the frame.
func (c *Copier) gathered() int { return len(c.items) * objstore.BlockSize }

// gather adds the blocks that were just read to the frame, and sends it if it is full. They may
// have changed since they were described, so it notes the checksums and digests of what was read.
func (c *Copier) gather(vid objstore.Vid, list []objstore.UnitBlock) error {
	for i := range list {
		block := c.buf.B[c.gathered():][:objstore.BlockSize]
		c.held[blockID{vid, list[i].Block}] = heldBlock{c.crcs[i], DigestOf(block)}
		c.items = append(c.items, wire.CopyItem{Vid: uint32(vid), Block: list[i].Block, CRC: c.crcs[i]})
	}
	switch n := c.gathered(); {
	case c.precopying && c.unsynced+n >= syncBytes:
		return c.put(true)
	case n >= FrameBytes:
		return c.put(false)
	}
	return nil
}

// put sends the frame. With sync, the target makes it durable together with the earlier ones.
func (c *Copier) put(sync bool) error {
	n := c.gathered()
	if n == 0 && (!sync || c.unsynced == 0) {
		return nil
	}
	if !c.precopying {
		c.Unpaid += n
	} else if err := c.cfg.Pay(n); err != nil {
		return err
	}
	defer c.release() // the connection may still use the buffer, so the next frame gets another
	c.Bytes += n
	c.unsynced += n
	if sync {
		c.unsynced = 0
	}
	if n == 0 {
		return c.cfg.Target.Put(nil, nil, nil, sync)
	}
	return c.cfg.Target.Put(c.items, c.buf.B[:n], c.buf, sync)
}

// release empties the frame.
func (c *Copier) release() {
	if c.buf != nil {
		c.buf.Release()
	}
	c.buf, c.items = nil, c.items[:0]
}
