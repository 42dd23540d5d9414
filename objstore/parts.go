package objstore

import "fmt"

// An object with thousands of versions is described, and installed, in parts: all of it at once
// would be too long for a frame and for a record of the journal, and would keep the group waiting.
//
//	Part  ─▶ Copy.Put the blocks ─▶ Copy.Lay    for each part
//	Part since then              ─▶ Copy.Install
//
// From the first Lay to Install the object counts as damaged: nobody reads it, and whoever compares
// versions takes it for another. Its tables are true meanwhile. So after a break a copy goes on
// with what is there; after a restart it begins anew.

// Range names some versions of an object.
type Range struct {
	After, To Vid    // those above After, up to To
	Since     uint64 // versions that no entry above this one has changed are the Same
	Blocks    int    // a part ends when it has described so many
	// Unfinished: also of an object that is being installed, and may lack versions
	Unfinished bool
	// Ages: a copy that is installed from the part has the same ages (rule 34). It needs level 6.
	Ages bool
}

// Part is Unit for the versions in a range. more: others follow behind the last one.
func (g *Group) Part(key Key, r Range) (u *Unit, more bool, err error) {
	o, unlock, err := g.lockLoaded(key)
	if err != nil || o == nil {
		return nil, false, err
	}
	defer unlock()
	if o.damaged && (o.builder == nil || !r.Unfinished) {
		return nil, false, &BlockError{Group: g.id, Key: key, Err: ErrDamaged}
	}
	if !o.exists() {
		return nil, false, nil
	}
	u = &Unit{Key: key, Version: o.version}
	from, _ := o.t.search(r.After + 1)
	n := 0
	for _, v := range o.t.list[from:] {
		switch {
		case v.vid > r.To:
			return u, false, nil
		case n >= r.Blocks:
			return u, true, nil
		case v.version.LSN <= r.Since && r.Since > 0:
			u.Versions = append(u.Versions, UnitVersion{Vid: v.vid, Gen: v.gen, Same: true})
		default:
			uv := v.describe()
			n += max(1, len(uv.Blocks))
			if r.Ages {
				uv.stamps = v.stamped().clone()
				n += uv.stamps.size() / unitBlockSize
			}
			u.Versions = append(u.Versions, uv)
		}
	}
	return u, false, nil
}

// Lay makes the versions that a part names what it says, and leaves the others. Every present block
// was put or kept, as for Install.
func (c *Copy) Lay(part *Unit) error { return c.installOver(part, true, nil) }

// LayOver is Lay as InstallOver is Install.
func (c *Copy) LayOver(part *Unit, was Number) error { return c.installOver(part, true, &was) }

// checkParts says whether what was told before is what the object has. afresh: a damaged object's
// versions are not known, and have to go. Holds mu.
func (c *Copy) checkParts(u *Unit, lay bool) (afresh bool, err error) {
	o := c.o
	if c.laid && o.builder != c {
		return false, fmt.Errorf("install object %v: another copy of it was begun: %w", u.Key, ErrStale)
	}
	known := !o.damaged || o.builder != nil
	for _, v := range u.Versions {
		if t := o.t.find(v.Vid); v.Same && (!known || t == nil || t.gen != v.Gen) {
			return false, fmt.Errorf("install object %v: vid %06x was not told: %w", u.Key, v.Vid, ErrStale)
		}
	}
	return lay && !known, nil
}

// laidBy notes that a part of the object was installed, and others may lack. Holds mu.
func (o *object) laidBy(c *Copy) {
	if !o.damaged {
		o.damaged, o.wasWhole = true, true
		o.g.suspects++
	}
	o.builder, c.laid = c, true
	clear(c.put)
	clear(c.keep)
}
