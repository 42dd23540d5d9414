package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

// A hold is a note that keeps runs from deleting a backup while a cluster fills a VDI from it (F5).
// Each cluster has its own, so none ends another's.
const holdPrefix = "hold-"

func holdOn(origin string) string { return holdPrefix + digest(origin) + "-" }

func holdName(m *state.Map, origin string) string {
	return holdOn(origin) + digest(backup.ClusterOf(m.Cluster))
}

// relistHolds brings a bucket's list of holds up to date. A directory keeps no list.
func relistHolds(ctx context.Context, a Notes, prefix string) error {
	if b, ok := a.(*Bucket); ok {
		return b.b.RelistNotes(ctx, prefix)
	}
	return nil
}

func placeHold(ctx context.Context, a Notes, m *state.Map, origin string) error {
	if err := relistHolds(ctx, a, holdName(m, origin)); err != nil {
		return err
	}
	err := a.WriteNote(ctx, holdName(m, origin), fmt.Appendf(nil, "{\"origin\":%q,\"cluster\":%q}\n", origin, m.Cluster))
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// needsHold reports whether a hold belongs to another cluster, or to a fill of this one.
func needsHold(m *state.Map, name string) bool {
	return !strings.HasSuffix(name, digest(backup.ClusterOf(m.Cluster))) ||
		slices.ContainsFunc(m.Fills(), func(v *state.VDI) bool { return holdName(m, v.Fill.Identity) == name })
}

// releaseHold deletes a hold that no fill needs any more.
func releaseHold(ctx context.Context, a Notes, m *state.Map, name string) error {
	if needsHold(m, name) {
		return nil
	}
	return a.DeleteNote(ctx, name)
}

// held returns a function that reports whether a backup has a hold. It releases the holds that
// fills of the run's own cluster have left behind. A run that is about to delete a backup must ask
// for fresh holds, since a restore may have begun after it.
func (r *Run) held(ctx context.Context, fresh bool) (func(*Point) bool, error) {
	a, ok := r.To.(Archive)
	if !ok {
		return func(*Point) bool { return false }, nil
	}
	var stale error
	if fresh {
		stale = relistHolds(ctx, a, holdPrefix)
	}
	names, err := a.NoteNames(ctx)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, holdPrefix) })
	for _, name := range names {
		releaseHold(ctx, a, r.Client.Map(), name) // if that fails, the next run tries again
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !needsHold(r.Client.Map(), name) })
	for _, v := range r.Client.Map().Fills() { // a filler may have had no write access
		names = append(names, holdOn(v.Fill.Identity))
	}
	return func(p *Point) bool { return hasHold(names, p.Head.Origin) }, cmp.Or(stale, err)
}

func hasHold(notes []string, origin string) bool {
	return slices.ContainsFunc(notes, func(name string) bool { return strings.HasPrefix(name, holdOn(origin)) })
}

// HasHolds reports whether any restore may be reading an archive.
func HasHolds(ctx context.Context, a Notes) bool {
	names, _ := a.NoteNames(ctx)
	return slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, holdPrefix) })
}

// ErrHeld refuses to delete a backup that a restore needs.
var ErrHeld error = &kindError{errors.New("a restore with --now still needs this backup, and its VDI has no other copy of the missing data"), syscall.EBUSY}

// CheckUnheld fails with ErrHeld if Delete would remove a backup that a restore reads, or the
// parent of one.
func (a *Bucket) CheckUnheld(ctx context.Context, key string, selected func(taken time.Time, damaged bool) bool) error {
	if err := relistHolds(ctx, a, holdPrefix); err != nil {
		return err
	}
	notes, err := a.NoteNames(ctx)
	if err != nil {
		return err
	}
	for _, p := range a.b.Points() { // also damaged ones, whose other parts are read
		for h, depth := p.Head, 0; h != nil && hasHold(notes, p.Head.Origin) && h.Parent != "" && depth < len(a.b.Points()); depth++ {
			parents := a.b.Folder(ParentKey(h.Parent))
			notes, h = append(notes, holdOn(h.Parent)), nil
			for _, q := range parents {
				h = cmp.Or(h, q.Head)
			}
		}
	}
	points := a.b.Folder(key)
	for _, p := range points {
		damaged := errors.Is(p.Err, backup.ErrDamaged)
		if p.Head == nil || !selected(p.Taken(), damaged) || !hasHold(notes, p.Head.Origin) {
			continue
		}
		spare := func(q *bucket.Point) bool {
			return q.Err == nil && !q.Unfinished && q.Head.Origin == p.Head.Origin && !selected(q.Taken(), false)
		}
		if !slices.ContainsFunc(points, spare) {
			return fmt.Errorf("%s/ of %s: %w", key, stamp(p.Taken()), ErrHeld)
		}
	}
	return nil
}
