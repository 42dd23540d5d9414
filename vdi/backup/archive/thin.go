package archive

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// Thin merges what goes into what continues it.
func (d *Dir) Thin(ctx context.Context, disk string, points []*Point, keep []bool) (left int, err error) {
	if err := d.checkLease(ctx); err != nil {
		return len(points), err
	}
	if isParentKey(disk) && !slices.Contains(keep, true) {
		return 0, os.RemoveAll(d.folder(disk))
	}
	if err := d.dropTwins(ctx, points); err != nil {
		return len(points), err
	}
	stays := map[*Point]bool{}
	for i, p := range points {
		stays[p] = stays[p] || keep[i]
		if b := base(points, p); p.Head.Size < p.Head.BaseSize && (b == nil || b.Head.Base != "" || keep[slices.Index(points, b)]) {
			// Where a disk became smaller, only a full backup can be merged (backup.ErrShrunk).
			stays[p] = true
			if b != nil {
				stays[b] = true
			}
		}
	}
	// Files are deleted as early as possible, and the small merges come first: each makes room.
	rest, err := d.removeUnneeded(ctx, points, stays)
	var full error
	for _, p := range slices.Backward(points) {
		if err != nil || !stays[p] {
			continue
		}
		list := merged(rest, p, stays)
		for err = d.mergeInto(ctx, list); noRoom(err); err = d.mergeInto(ctx, list) {
			if d.useReserve() {
				continue
			}
			full = cmp.Or[error](full, &unmergedError{total(list)})
			for half := total(list) / 2; len(list) > 1 && total(list) > half; list = list[1:] {
				stays[list[0]] = true // the oldest files are usually the largest
			}
		}
		if errors.Is(err, backup.ErrShrunk) && full != nil { // it needs the full backup that now stays
			err = nil
		}
		if err == nil {
			rest, err = d.removeUnneeded(ctx, rest, stays)
		}
	}
	d.keepReserve(rest)
	return len(rest), cmp.Or(err, durable.SyncDir(d.folder(disk)), full)
}

func total(list []*Point) (bytes int64) {
	for _, p := range list {
		bytes += p.Bytes
	}
	return bytes
}

// ErrUnmerged says that a directory has more backups than the rule wants, because a merge does not
// fit. A shorter rule makes no room then.
var ErrUnmerged = fmt.Errorf("old backups stay, because there is no room to merge them: %w", syscall.ENOSPC)

type unmergedError struct{ bytes int64 }

func (e *unmergedError) Unwrap() error { return ErrUnmerged }

func (e *unmergedError) Error() string {
	return fmt.Sprintf("old backups stay, because there is no room to merge them, which takes up to %s", units.Human(uint64(e.bytes)))
}

// removeUnneeded deletes the files that go and that nothing builds on, and returns the others.
func (d *Dir) removeUnneeded(ctx context.Context, points []*Point, stays map[*Point]bool) (rest []*Point, err error) {
	rest = slices.Clone(points)
	for {
		needed := map[*Point]bool{}
		for _, p := range rest {
			needed[base(rest, p)] = true
		}
		i := slices.IndexFunc(rest, func(p *Point) bool { return !stays[p] && !needed[p] })
		if i < 0 {
			return rest, nil
		}
		if d.heldNow(ctx, rest[i]) {
			for _, p := range append(chain(rest, rest[i]), rest[i]) {
				stays[p] = true
			}
			continue
		}
		if err := unexpect(markFile(filepath.Dir(rest[i].File), rest[i].Head)); err != nil {
			return rest, err
		}
		if err := d.remove(ctx, rest[i].File); err != nil {
			return rest, err
		}
		rest = slices.Delete(rest, i, i+1)
	}
}

// remove deletes a backup's file.
func (d *Dir) remove(ctx context.Context, file string) error {
	if err := d.checkLease(ctx); err != nil {
		return err
	}
	if err := removeIfThere(file); err != nil {
		return err
	}
	os.Remove(verdictFile(file))
	return nil
}

// merged lists a backup that stays with those beneath it that go, oldest first.
func merged(points []*Point, p *Point, stays map[*Point]bool) []*Point {
	list := []*Point{p}
	for b := base(points, p); b != nil && !stays[b]; b = base(points, b) {
		list = append(list, b)
	}
	slices.Reverse(list)
	return list
}

// mergeInto has the last backup of a chain hold also what the others hold.
func (d *Dir) mergeInto(ctx context.Context, list []*Point) error {
	if len(list) < 2 {
		return nil
	}
	p := list[len(list)-1]
	suffix := fileSuffix
	if d.marked(nil, p) {
		suffix = keptSuffix
	}
	twin, err := freeName(filepath.Dir(p.File), p.Head, suffix)
	if err != nil {
		return err
	}
	part := twin + partSuffix
	if err := removeIfThere(part); err != nil { // a run that was taken for dead may have it open
		return err
	}
	err = d.whole(ctx, part, twin, func(f *flow.Followed) error { return merge(ctx, f, list) })
	if errors.Is(err, syscall.EIO) { // find out whether one of the files stays unreadable
		for _, q := range list {
			q.verify(ctx)
		}
	}
	if err != nil {
		return errors.Join(err, removeIfThere(part))
	}
	file, err := d.replace(ctx, p.File, twin)
	if err != nil {
		return err
	}
	now, err := readPoint(file)
	if err == nil {
		*p = *now
	}
	return err
}

func removeIfThere(file string) error {
	if err := os.Remove(file); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// merge writes one stream that holds what a chain of files does.
func merge(ctx context.Context, to io.Writer, list []*Point) error {
	var in inputs
	defer in.close()
	if err := in.addFiles(ctx, list); err != nil {
		return err
	}
	out := bufio.NewWriterSize(to, readBytes)
	if _, err := backup.Merge(out, in.readers); err != nil {
		return in.blame(err)
	}
	return out.Flush()
}

// readBytes is the size of a stream's buffer. Larger records bypass it.
const readBytes = 64 << 10

// errChanged says that a run merged files while they were looked up.
var errChanged = errors.New("a backup run has just changed it")
