package bucket

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// checker verifies points. It reads each page and each pack once, however many points need it.
type checker struct {
	b       *Bucket
	roots   map[*Point]root
	pages   map[ref][]ref           // the records of each page
	records map[packID]map[ref]bool // by pack
	damage  map[ref]error
}

func newChecker(b *Bucket) *checker {
	return &checker{b: b, roots: map[*Point]root{}, pages: map[ref][]ref{}, records: map[packID]map[ref]bool{}, damage: map[ref]error{}}
}

// Check reads and verifies everything that the points of a folder need. It records the damage, so
// that no later backup builds on it, and withdraws the marks of what is intact. It returns an error
// only if the store fails.
func (b *Bucket) Check(ctx context.Context, points []*Point, report func(done, total uint64)) error {
	c := newChecker(b)
	points = slices.DeleteFunc(slices.Clone(points), func(p *Point) bool { return p.Head == nil })
	if err := c.read(ctx, points, func(packID) bool { return true }, report); err != nil {
		return err
	}
	intact := slices.DeleteFunc(slices.Clone(points), func(p *Point) bool { return c.verdict(p) != nil })
	c.record(ctx, points)
	damagedPacks := c.damagedPacks()
	for _, p := range intact { // a marked one was repaired, or the server once answered wrongly
		for id := range p.packIDs() {
			if mark := b.packMark(id); mark != nil && !slices.Contains(damagedPacks, id) {
				if err := mark.hide(ctx, b.store); err != nil {
					return err
				}
				b.setPackMark(id, nil)
			}
		}
		if p.damaged != nil {
			if err := p.damaged.hide(ctx, b.store); err != nil {
				return err
			}
		}
		b.update(p, func(p *Point) { p.damaged, p.Err = nil, nil })
	}
	return nil
}

// CheckPacks is Check for the indexes, and for the packs whose keys are selected. It withdraws no
// mark, because the damage may lie in another pack.
func (b *Bucket) CheckPacks(ctx context.Context, points []*Point, selected func(key string) bool, report func(done, total uint64)) error {
	c := newChecker(b)
	points = slices.DeleteFunc(slices.Clone(points), func(p *Point) bool { return p.Head == nil })
	err := c.read(ctx, points, func(id packID) bool { return selected(id.key()) }, report)
	if err == nil {
		c.record(ctx, points)
	}
	return err
}

// Scrub is CheckPacks for the intact points of a folder. It reads only the indexes of those that
// need a selected pack, and calls selected once for each pack.
func (b *Bucket) Scrub(ctx context.Context, folder string, selected func(key string) bool, report func(done, total uint64)) error {
	var points []*Point
	due := map[string]bool{}
	for _, p := range slices.DeleteFunc(b.Folder(folder), func(p *Point) bool { return !p.usable() }) {
		needs := false
		for id := range p.packIDs() {
			key := id.key()
			if _, asked := due[key]; !asked {
				due[key] = selected(key)
			}
			needs = needs || due[key]
		}
		if needs {
			points = append(points, p)
		}
	}
	return b.CheckPacks(ctx, points, func(key string) bool { return due[key] }, report)
}

// Bytes is the size of all packs.
func (b *Bucket) Bytes() (n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range b.packs {
		n += f.Size
	}
	return n
}

// read verifies the points' indexes, and their records in the packs that are selected or too short.
func (c *checker) read(ctx context.Context, points []*Point, selected func(packID) bool, report func(done, total uint64)) error {
	for _, p := range points {
		if err := c.readIndex(ctx, p); err != nil {
			return err
		}
	}
	packs := slices.SortedFunc(maps.Keys(c.records), packID.compare)
	packs = slices.DeleteFunc(packs, func(id packID) bool { return !selected(id) && !c.tooShort(id) })
	for i, id := range packs {
		report(uint64(i)*uint64(c.b.options.PackBytes), uint64(len(packs))*uint64(c.b.options.PackBytes))
		if err := c.readPack(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// tooShort reports whether a pack, as it is listed, ends before one of its records.
func (c *checker) tooShort(id packID) bool {
	size := c.b.packBytes([]packID{id})
	for r := range c.records[id] {
		if int64(r.Offset)+int64(r.Length) > size {
			return true
		}
	}
	return false
}

// record marks the points in which read found damage, and returns them.
func (c *checker) record(ctx context.Context, points []*Point) map[*Point]error {
	damaged := map[*Point]error{}
	for _, p := range points {
		if err := c.verdict(p); err != nil && !c.b.removed(ctx, p, err) {
			damaged[p] = err
		}
	}
	if len(damaged) == 0 { // a run has deleted these packs
		maps.DeleteFunc(c.damage, func(_ ref, err error) bool { return errors.Is(err, errMissing) })
	}
	// Packs are marked even if their points are gone: a run may have added others that share them.
	c.b.mark(ctx, damaged, c.damagedPacks())
	return damaged
}

func (c *checker) damagedPacks() (ids []packID) {
	for r := range c.damage {
		ids = append(ids, r.Pack)
	}
	slices.SortFunc(ids, packID.compare)
	return slices.Compact(ids)
}

// note records damage, and returns any other error.
func (c *checker) note(r ref, err error) error {
	if errors.Is(err, backup.ErrDamaged) {
		c.damage[r] = err
		return nil
	}
	return err
}

func (c *checker) readIndex(ctx context.Context, p *Point) error {
	x, err := c.b.openIndex(ctx, p)
	if err != nil {
		return c.note(p.Root, err)
	}
	c.roots[p] = root{pages: x.pages}
	for number, at := range x.pages {
		if _, seen := c.pages[at]; seen {
			continue
		}
		pg, err := c.b.fetchPage(ctx, number, at)
		if err := c.note(at, err); err != nil {
			return err
		}
		c.pages[at] = slices.Concat(slices.Collect(maps.Values(pg))...)
		for _, r := range c.pages[at] {
			if c.records[r.Pack] == nil {
				c.records[r.Pack] = map[ref]bool{}
			}
			c.records[r.Pack][r] = true
		}
	}
	return nil
}

func (c *checker) readPack(ctx context.Context, id packID) error {
	unverified := maps.Clone(c.records[id])
	err := c.b.usePack(ctx, id, 0, 0, func(contents []byte) (damage error) {
		for r := range unverified {
			rest := contents[min(int(r.Offset), len(contents)):]
			if _, err := c.b.verify(r, rest[:min(int(r.Length), len(rest))]); err != nil {
				damage = err
			} else {
				delete(unverified, r)
			}
		}
		return damage
	})
	for r := range unverified {
		if err := c.note(r, err); err != nil {
			return err
		}
	}
	return nil
}

// verdict returns some damage to what a point needs, or nil.
func (c *checker) verdict(p *Point) error {
	if err := c.damage[p.Root]; err != nil || len(c.damage) == 0 {
		return err
	}
	for _, at := range c.roots[p].pages {
		for _, r := range append([]ref{at}, c.pages[at]...) {
			if err := c.damage[r]; err != nil {
				return err
			}
		}
	}
	return nil
}
