package copier

import (
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/objstore"
)

// precopyPasses is how often Precopy goes through a long object. The first pass takes long, so the
// second keeps the layers that changed during it out of the pause.
const precopyPasses = 2

var errGrown = fmt.Errorf("the object has grown, and has to be copied in parts: %w", objstore.ErrStale)

func (c *Copier) precopyParts() (err error) {
	if c.cfg.Examine != nil {
		err = c.cfg.Examine()
	}
	for pass := 0; err == nil && pass < precopyPasses; pass++ {
		_, err = c.pass()
	}
	return err
}

// finishParts makes the last pass, and returns the description to install.
//
// A draft lacks the layers that this pass has missed. What the target has of them is older than the
// draft's version, and the next copy would take it for that version.
func (c *Copier) finishParts() (*objstore.Unit, error) {
	u, err := c.pass()
	if err != nil || u == nil {
		return nil, err
	}
	all := len(u.Versions)
	u.Versions = slices.DeleteFunc(u.Versions, func(v objstore.UnitVersion) bool { return c.isMissed(v.Vid) })
	if len(u.Versions) < all && !c.cfg.Draft {
		return nil, fmt.Errorf("the object has changed at the end of its copy: %w", objstore.ErrStale)
	}
	return u, nil
}

// pass lays the layers that have changed since the last pass. It returns a description that lists
// all layers without their blocks. That has the version of the first part, since later entries may
// have changed layers that were laid already.
func (c *Copier) pass() (all *objstore.Unit, err error) {
	// A part is compared with what the target has installed. But Lay would prefer the blocks that
	// were sent while the object was short.
	if c.held != nil {
		return nil, errGrown
	}
	r := c.cfg.Layers
	r.Since = c.laid
	begun := c.cfg.Source.LastEntry()
	for more := true; more; {
		var u *objstore.Unit
		if u, more, err = c.cfg.Source.Part(r); err != nil || u == nil {
			return nil, err
		}
		if all == nil {
			all = &objstore.Unit{Key: u.Key, Version: u.Version}
			begun = min(begun, u.Version.LSN)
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
	c.laid, c.seen = begun, all.Version
	return all, nil
}

func (c *Copier) isMissed(vid objstore.Vid) bool {
	_, missed := c.missed[vid]
	return missed
}

// describeMissed adds the blocks of those layers that have not changed, but that an earlier pass
// has missed.
func (c *Copier) describeMissed(u *objstore.Unit) error {
	for i := range u.Versions {
		v := &u.Versions[i]
		if !v.Same || !c.isMissed(v.Vid) {
			continue
		}
		r := OneLayer(v.Vid)
		r.Ages = c.cfg.Layers.Ages
		one, _, err := c.cfg.Source.Part(r)
		if err != nil {
			return err
		}
		if one != nil && len(one.Versions) == 1 { // otherwise it has just been deleted
			*v = one.Versions[0]
		}
	}
	return nil
}

// layPart copies the changed layers of a part, and lays those that are complete. It misses a layer
// if a block has changed since it was described, or cannot be read now.
func (c *Copier) layPart(u *objstore.Unit) error {
	part := &objstore.Unit{Key: u.Key, Version: u.Version}
	for _, v := range u.Versions {
		if !v.Same {
			part.Versions = append(part.Versions, v)
		}
	}
	if len(part.Versions) == 0 {
		return nil
	}
	if err := c.compare(part); err != nil {
		return err
	}
	if err := c.send(part); err != nil {
		return err
	}
	if c.missed == nil {
		c.missed = map[objstore.Vid]struct{}{}
	}
	part.Versions = slices.DeleteFunc(part.Versions, func(v objstore.UnitVersion) bool {
		if c.isComplete(v) {
			delete(c.missed, v.Vid)
			return false
		}
		c.missed[v.Vid] = struct{}{}
		return true
	})
	c.held = nil
	return c.cfg.Target.Lay(part)
}

// isComplete reports whether the target has every block of a layer with the described checksum.
func (c *Copier) isComplete(v objstore.UnitVersion) bool {
	return !slices.ContainsFunc(v.Blocks, func(bl objstore.UnitBlock) bool {
		held, ok := c.held[blockID{v.Vid, bl.Block}]
		return bl.Plain() && (!ok || held.crc != bl.CRC)
	})
}
