package objstore

import (
	"fmt"
)

// Copy is an object being brought to what a resync source has. Blocks are
// put to free slots, where nobody sees them; Install makes the object exactly
// the unit, with one record of the journal.
//
// A Copy is used by one goroutine at a time, but for Sync, which may run
// beside anything. It ends with Install or Abort; after a failed Install it
// still has to be aborted.
type Copy struct {
	g    *Group
	o    *object
	put  map[blockID]putBlock
	keep map[blockID]bool
	done bool
	laid bool // a part was installed; guarded by the group's mutex

	fresh bool      // there was no object
	birth uint64    // of the file that was put to first; guarded by the group's mutex
	next  slotPoint // behind what was put last

	// Guarded by the group's mutex.
	written, synced int64    // bytes put, and of them those that a sync has covered or will
	file            *objFile // where the others are, held; nil: there are none
}

// copyUnsyncedMax bounds what a copy leaves to its own Sync. What goes beyond
// is the next flush's, as any other write.
const copyUnsyncedMax = 8 << 20

// putBlock is where a block was put.
type putBlock struct {
	cell
	second SecondSum
}

type blockID struct {
	vid   Vid
	block uint16
}

// NewCopy begins a copy.
func (g *Group) NewCopy(key Key) (*Copy, error) {
	for {
		o, unlock, err := g.lockLoaded(key)
		if err != nil {
			return nil, err
		}
		if o == nil {
			g.mu.Lock()
			unlock = g.mu.Unlock
			if g.objects[key] != nil {
				unlock()
				continue
			}
			o = g.newObject(key)
		}
		o.t.pins++
		fresh := !o.exists()
		unlock()
		return &Copy{g: g, o: o, put: map[blockID]putBlock{}, keep: map[blockID]bool{}, fresh: fresh}, nil
	}
}

// Put writes consecutive blocks of a version that the unit will have, one for
// each checksum. The checksums are checked.
func (c *Copy) Put(vid Vid, first int, crcs []uint32, data []byte) error {
	if first < 0 || first+len(crcs) > BlocksPerObject || len(data) != len(crcs)*BlockSize {
		return fmt.Errorf("copy object %v block %d: %w", c.o.key, first, ErrFormat)
	}
	for i, crc := range crcs {
		if Checksum(data[i*BlockSize:(i+1)*BlockSize]) != crc {
			return fmt.Errorf("copy object %v block %d of vid %06x: %w", c.o.key, first+i, vid, ErrChecksum)
		}
	}
	if err := c.g.s.waitSpace((*Store).Space); err != nil {
		return fmt.Errorf("copy object %v: %w", c.o.key, err)
	}
	if err := c.g.s.waitDirty(true); err != nil {
		return err
	}
	runs := c.alloc(vid, first, len(crcs))
	if err := c.write(runs, data); err != nil {
		c.g.mu.Lock()
		c.o.t.slots.freeRuns(runs)
		c.g.mu.Unlock()
		return err
	}
	slot := slotsOf(runs)
	for i, crc := range crcs {
		c.put[blockID{vid, uint16(first + i)}] = putBlock{cell{slot(i), crc}, SecondSumOf(data[i*BlockSize:][:BlockSize])}
	}
	return nil
}

// alloc takes a slot for each block, and gives back the slots of what was put there before. A new
// object gets its blocks where they belong. In others the blocks follow each other, even if the
// file has to get longer for that: an object that was overwritten at random has single free slots
// here and there, and each would cost a request to the disk, beside those that clients wait for.
func (c *Copy) alloc(vid Vid, first, count int) (runs []slotRun) {
	scarce := c.g.s.Space().NearFull
	c.g.mu.Lock()
	defer c.g.mu.Unlock()
	t := c.o.t
	for b := first; b < first+count; b++ {
		id := blockID{vid, uint16(b)}
		if old, ok := c.put[id]; ok {
			t.slots.free(old.value())
			delete(c.put, id)
		}
		delete(c.keep, id)
	}
	if !scarce && !c.fresh {
		if len(c.put) == 0 {
			c.next = t.slots.copyPlace()
		}
		runs = t.slots.allocFrom(&c.next, count, nil)
	} else {
		home := t.homeOf(vid)
		for b := first; b < first+count; b++ {
			runs = t.slots.alloc(home, b, 1, runs)
		}
	}
	for _, r := range runs {
		t.slots.writtenSmall(r)
	}
	return runs
}

// write writes to slots and leaves it to Sync, or Install, that it becomes
// durable.
func (c *Copy) write(runs []slotRun, data []byte) error {
	s := c.g.s
	f, err := s.acquireForWrite(c.o)
	if err != nil {
		return err
	}
	defer f.release()
	if err := s.writeRuns(f, runs, data); err != nil {
		return err
	}
	c.g.mu.Lock()
	if c.file != f {
		if c.file != nil { // it was lost, and another took its place
			c.file.release()
		}
		f.refs.Add(1)
		c.file, c.synced = f, c.written
	}
	c.written += int64(len(data))
	if c.birth == 0 {
		c.birth = c.o.birth
	}
	over := c.written-c.synced > copyUnsyncedMax
	c.g.mu.Unlock()
	if over {
		c.leaveToFlush()
	}
	return nil
}

// leaveToFlush has the next sync of the store cover what is not synced yet.
func (c *Copy) leaveToFlush() {
	c.g.mu.Lock()
	f, n := c.file, c.written-c.synced
	c.file, c.synced = nil, c.written
	c.g.mu.Unlock()
	if f != nil {
		c.g.s.written(f, n, n)
		c.g.s.kickBehind()
		f.release()
	}
}

// Sync makes durable what was put before, so that no flush has to wait for
// it: one that came upon megabytes would hold all who write to the disk.
func (c *Copy) Sync() error {
	s := c.g.s
	c.g.mu.Lock()
	f, upTo := c.file, c.written
	if f != nil {
		f.refs.Add(1)
	}
	c.g.mu.Unlock()
	if f == nil {
		return nil
	}
	defer f.release()
	if err := f.sync(false); err != nil {
		return s.disk.fail("sync copy of object "+c.o.key.String(), err)
	}
	c.g.mu.Lock()
	defer c.g.mu.Unlock()
	c.synced = max(c.synced, upTo) // more than upTo where a flush was to cover it meanwhile
	if c.file == f && c.synced == c.written {
		f.release()
		c.file = nil
	}
	return nil
}

// Keep says that the unit's block is the one that the object has already.
func (c *Copy) Keep(vid Vid, block int) {
	id := blockID{vid, uint16(block)}
	c.keep[id] = true
	if p, ok := c.put[id]; ok {
		delete(c.put, id)
		c.g.mu.Lock()
		c.o.t.slots.free(p.value())
		c.g.mu.Unlock()
	}
}

// Install makes the object exactly u. Every plain block of u was put or kept;
// ErrStale if a kept one is not there with u's checksum, or is encoded here.
// Encoded blocks of u need neither.
func (c *Copy) Install(u *Unit) error { return c.installOver(u, false, nil) }

// InstallOver is Install for an object that has to be at the number at which
// it was before: ErrStale if an entry changed it since, which must not be
// undone.
func (c *Copy) InstallOver(u *Unit, was Number) error { return c.installOver(u, false, &was) }

func (c *Copy) installOver(u *Unit, lay bool, was *Number) error {
	if err := u.Validate(); err != nil {
		return err
	}
	if u.Key != c.o.key {
		return fmt.Errorf("install object %v as %v: %w", u.Key, c.o.key, ErrFormat)
	}
	if !c.g.s.annexes.Load() && u.concernsStripes() {
		return fmt.Errorf("install object %v: %w", u.Key, ErrLevel)
	}
	if isWriteOff(u.Version) && len(c.put) == 0 && c.g.s.reach.exists.Load() {
		if err := c.g.s.prepareWriteOff(c.o); err != nil {
			return err
		}
	} else if len(c.put) == 0 && !isWriteOff(u.Version) && c.g.ObjectDamaged(u.Key) {
		// Its tables need a file too. Otherwise the checkpoint would find it lost again.
		if err := c.write(nil, nil); err != nil {
			return err
		}
	}
	c.leaveToFlush() // whatever makes the record durable makes the rest of its blocks durable too
	for {
		err := c.install(u, lay, was)
		if err == nil {
			return c.g.recount()
		}
		if err != errNoRoom {
			return err
		}
		if err := c.g.s.journal.waitRoom(); err != nil {
			return err
		}
	}
}

func (c *Copy) install(u *Unit, lay bool, was *Number) error {
	g, o := c.g, c.o
	if err := g.s.Err(); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.dropped {
		return fmt.Errorf("install object %v: group %d: %w", u.Key, g.id, ErrDropped)
	}
	if was != nil && o.version != *was {
		return fmt.Errorf("install object %v: it was at %v and is at %v: %w", u.Key, *was, o.version, ErrStale)
	}
	if len(c.put) > 0 && c.birth != o.birth {
		return fmt.Errorf("install object %v: its file was lost meanwhile: %w", u.Key, ErrStale)
	}
	afresh, err := c.checkParts(u, lay)
	if err != nil {
		return err
	}
	im := image{key: u.Key, birth: o.birth, version: u.Version}
	if lay {
		im.flags |= imageLay
	}
	if afresh {
		im.flags |= imageAfresh
	}
	if g.s.stamps.Load() {
		im.flags |= imageSummed
		if u.hasStamps() {
			im.flags |= imageStamped
		}
	}
	for _, v := range u.Versions {
		iv := imageVersion{vid: v.Vid, gen: v.Gen, same: v.Same, stamps: v.stamps}
		for _, b := range v.Blocks {
			ib, err := c.imageBlock(v, b)
			if err != nil {
				return fmt.Errorf("install object %v block %d of vid %06x: %w", u.Key, b.Block, v.Vid, err)
			}
			if ib.how == imageSlot {
				im.secondSum = im.secondSum.followedBy(c.put[blockID{v.Vid, b.Block}].second)
			}
			iv.blocks = append(iv.blocks, ib)
		}
		im.versions = append(im.versions, iv)
	}
	pl, err := g.s.journal.appendBody(recInstall, g.id, im.append(nil))
	if err != nil {
		return err
	}
	g.willChange(pl)
	o.willChange()
	o.install(&im, pl.pos)
	used := make(map[uint32]bool, len(c.put))
	for _, iv := range im.versions {
		for _, b := range iv.blocks {
			used[b.slot] = used[b.slot] || b.how == imageSlot
		}
	}
	for _, p := range c.put {
		if !used[p.value()] {
			o.t.slots.free(p.value())
		}
	}
	if lay {
		o.laidBy(c)
		return nil
	}
	o.t.pins--
	c.done = true
	return nil
}

func (c *Copy) imageBlock(v UnitVersion, b UnitBlock) (imageBlock, error) {
	ib := imageBlock{block: b.Block, state: b.State, sum: b.CRC}
	if b.State != Present {
		return ib, nil
	}
	if b.Encoded != 0 {
		ib.how, ib.slot = imageEncoded, uint32(b.Encoded)
		return ib, nil
	}
	id := blockID{v.Vid, b.Block}
	if p, ok := c.put[id]; ok {
		if p.sum != b.CRC {
			return ib, fmt.Errorf("another block was put: %w", ErrStale)
		}
		ib.how, ib.slot = imageSlot, p.value()
		return ib, nil
	}
	t := c.o.t.find(v.Vid)
	if !c.keep[id] || t == nil || !t.cells[b.Block].plain() || t.cells[b.Block].sum != b.CRC || c.o.damaged && c.o.builder == nil {
		return ib, fmt.Errorf("neither put nor there: %w", ErrStale)
	}
	ib.how = imageKeep
	return ib, nil
}

// Abort gives up a copy; nothing of it was ever seen.
func (c *Copy) Abort() {
	if c.done {
		return
	}
	c.done = true
	c.leaveToFlush()
	c.g.mu.Lock()
	defer c.g.mu.Unlock()
	for _, p := range c.put {
		c.o.t.slots.free(p.value())
	}
	c.o.t.pins--
	c.g.abandon(c.o)
	if c.laid && c.o.builder == c { // of a replica that is in sync, the scrub has it copied again
		c.g.s.revisit(c.o)
	}
}
