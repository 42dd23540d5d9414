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

// Every reader records the damage that it finds, in empty objects under damaged/ (B7). It marks the
// points that cannot be restored. It also marks the packs, because a run may have added points
// since the reader listed them, and the next command must examine those.

// ErrBaseDamaged means that Put found damage in what the new backup was to build on. The damage is
// recorded, so another attempt avoids it.
var ErrBaseDamaged = errors.New("an earlier backup cannot be continued")

// packError is damage that lies in a pack.
type packError struct {
	id    packID
	place string // in the pack; may be ""
	err   error
}

func (e *packError) Error() string { return fmt.Sprintf("%s%s: %v", e.id.key(), e.place, e.err) }
func (e *packError) Unwrap() error { return e.err }

func (id packID) markKey() string { return damagedPrefix + id.key() }

// removed reports whether an error only means that a run has deleted the point and its packs.
func (b *Bucket) removed(ctx context.Context, p *Point, err error) bool {
	if !errors.Is(err, errMissing) {
		return false
	}
	files, err := listFiles(ctx, b.store, p.Key)
	return err == nil && files[p.Key] == nil
}

// noteDamage takes the result of reading a point, and returns the error to report. A damaged pack
// is read again, so that a single wrong answer of the server condemns no backup.
func (b *Bucket) noteDamage(ctx context.Context, p *Point, err error) error {
	if !errors.Is(err, backup.ErrDamaged) {
		return err
	}
	if p != nil && b.removed(ctx, p, err) {
		return ErrRemoved
	}
	b.examining.Lock()
	defer b.examining.Unlock()
	if e, ok := errors.AsType[*packError](err); !ok && p != nil {
		b.mark(ctx, map[*Point]error{p: err}, nil)
	} else if ok && !b.examinedPacks[e.id] {
		sharing := slices.DeleteFunc(b.Points(), func(q *Point) bool { return !q.usable() || !q.needs(e.id) })
		found, failed := b.examine(ctx, sharing, func(id packID) bool { return id == e.id })
		if b.examinedPacks[e.id] = found; failed != nil {
			b.warnUnrecorded(ctx, failed)
		}
	}
	return err
}

// Examine looks for damage in those points of a folder that give cause for doubt, and records it.
// A writer calls it before it chooses a point to continue. A reader need not: Reload does it.
func (b *Bucket) Examine(ctx context.Context, folder string) error {
	return b.examineFolder(ctx, folder, b.Folder(folder))
}

func (b *Bucket) examineFolder(ctx context.Context, folder string, points []*Point) error {
	b.examining.Lock()
	defer b.examining.Unlock()
	if b.examinedFolders[folder] {
		return nil
	}
	b.mu.Lock()
	marked := maps.Clone(b.packMarks)
	b.mu.Unlock()
	isMarked := func(id packID) bool { return marked[id] != nil }
	if err := b.findRepairs(ctx, points, isMarked); err != nil {
		return err
	}
	points = slices.DeleteFunc(points, func(p *Point) bool { return !p.usable() })
	newest := newestOf(points)
	var first, rest []*Point // if the newest point is intact, its doubts do not concern the rest
	for _, p := range points {
		ids := slices.Collect(p.packIDs())
		unmeasured := p.Stored == 0 && b.lock != nil // an earlier release wrote it
		switch {
		case p.Stored != 0 && p.Stored != b.packBytes(ids):
			first = append(first, p)
		case !unmeasured && !slices.ContainsFunc(ids, isMarked):
		case p == newest || p.Unfinished:
			first = append(first, p)
		default:
			rest = append(rest, p)
		}
	}
	found, err := b.examine(ctx, first, isMarked)
	if found {
		_, err = b.examine(ctx, rest, isMarked)
	}
	b.examinedFolders[folder] = err == nil
	return err
}

// findRepairs lets a reader use the marked points whose packs have been put back. The marks stay,
// so a run builds on such a point only after Check has read all of it.
func (b *Bucket) findRepairs(ctx context.Context, points []*Point, isMarked func(packID) bool) error {
	points = slices.DeleteFunc(slices.Clone(points), func(p *Point) bool { return b.lock != nil || !b.putBack(p, isMarked) })
	c := newChecker(b)
	if err := c.read(ctx, points, isMarked, func(uint64, uint64) {}); err != nil {
		return err
	}
	for _, p := range points {
		b.update(p, func(now *Point) { now.Err = c.verdict(p) })
	}
	return nil
}

// putBack reports whether a marked pack of a point has been written since the point was marked.
func (b *Bucket) putBack(p *Point, isMarked func(packID) bool) bool {
	for id := range p.packIDs() {
		if f := b.pack(id); f != nil && p.damaged != nil && isMarked(id) &&
			slices.ContainsFunc(f.versions(), func(o Object) bool { return !o.Modified.Before(p.damaged.Modified) }) {
			return true
		}
	}
	return false
}

// newestOf returns the finished point that was made last, or nil.
func newestOf(points []*Point) (newest *Point) {
	for _, p := range points {
		if !p.Unfinished && (newest == nil || p.Head.Sequence >= newest.Head.Sequence) {
			newest = p
		}
	}
	return newest
}

// examine reads the indexes of points, the selected packs, and the packs that are too short. It
// records the damage, and reports whether there is any.
func (b *Bucket) examine(ctx context.Context, points []*Point, selected func(packID) bool) (found bool, err error) {
	c := newChecker(b)
	if err := c.read(ctx, points, selected, func(uint64, uint64) {}); err != nil {
		return false, err
	}
	return len(c.record(ctx, points)) > 0, nil
}

// mark records damage: in memory, and as far as possible in the store.
func (b *Bucket) mark(ctx context.Context, points map[*Point]error, packs []packID) {
	failed := forEach(ctx, packs, func(ctx context.Context, id packID) error {
		if b.packMark(id) != nil || b.pack(id) == nil { // every listing shows a missing pack
			return nil
		}
		f, err := putFile(ctx, b.store, id.markKey(), nil, time.Time{})
		b.setPackMark(id, f)
		return err
	})
	for p, damage := range points {
		b.update(p, func(p *Point) { p.Err = damage })
	}
	err := forEach(ctx, slices.Collect(maps.Keys(points)), func(ctx context.Context, p *Point) error {
		if e, ok := errors.AsType[*packError](points[p]); p.damaged != nil || ok && b.pack(e.id) == nil {
			return nil
		}
		f, err := putFile(ctx, b.store, p.markKey(damagedPrefix), nil, time.Time{})
		b.update(p, func(p *Point) { p.damaged = f })
		return err
	})
	if err != nil {
		failed = err
	}
	if failed != nil {
		b.warnUnrecorded(ctx, failed)
	}
}

func (b *Bucket) warnUnrecorded(ctx context.Context, err error) {
	if ctx.Err() == nil {
		b.options.Warn(fmt.Sprintf("the damage in %s could not be recorded (%v); new backups may share it "+
			"until you run `sheep backup check` with credentials that can write", b.store, err))
	}
}

func (b *Bucket) packMark(id packID) *file {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.packMarks[id]
}

// setPackMark forgets the mark if f is nil.
func (b *Bucket) setPackMark(id packID, f *file) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.packMarks[id] = f; f == nil {
		delete(b.packMarks, id)
	}
}
