package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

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

// Check reads and verifies everything that the points need, and sets or clears their Err. It marks
// damaged points in the store, so that no later backup continues them. It returns an error only if
// the store fails.
func (b *Bucket) Check(ctx context.Context, points []*Point, report func(done, total uint64)) error {
	c := &checker{b: b, roots: map[*Point]root{}, pages: map[ref][]ref{}, records: map[packID]map[ref]bool{}, damage: map[ref]error{}}
	points = slices.DeleteFunc(slices.Clone(points), func(p *Point) bool { return p.unreadable || p.Unfinished })
	for _, p := range points {
		if err := c.readIndex(ctx, p); err != nil {
			return err
		}
	}
	for i, id := range slices.SortedFunc(maps.Keys(c.records), packID.compare) {
		report(uint64(i)*uint64(b.options.PackBytes), uint64(len(c.records))*uint64(b.options.PackBytes))
		if err := c.readPack(ctx, id); err != nil {
			return err
		}
	}
	for _, p := range points {
		switch err := b.explain(ctx, p, c.verdict(p)); {
		case errors.Is(err, ErrRemoved):
		case err != nil:
			b.markDamaged(ctx, p, err)
		case p.damaged != nil: // the pack was repaired, or the server once answered wrongly
			if err := p.damaged.hide(ctx, b.store); err != nil {
				return err
			}
			p.damaged, p.Err = nil, nil
		}
	}
	return nil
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
	contents, missing := c.b.getPack(ctx, id, 0, 0)
	for r := range c.records[id] {
		err := missing
		if err == nil {
			rest := contents[min(int(r.Offset), len(contents)):]
			_, err = c.b.verify(r, rest[:min(int(r.Length), len(rest))])
		}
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

func (b *Bucket) markDamaged(ctx context.Context, p *Point, damage error) {
	if p.Err = damage; p.damaged != nil {
		return
	}
	var err error
	if p.damaged, err = putFile(ctx, b.store, p.markKey(damagedPrefix), nil, time.Time{}); err != nil {
		b.options.Warn(fmt.Sprintf("could not mark %s as damaged, so the next backup may share its damage: %v", b.URL(p.Key), err))
	}
}
