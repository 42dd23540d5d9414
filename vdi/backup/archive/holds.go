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
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// A hold is a note that keeps runs from deleting a backup while a command reads it (reader.go), or
// while a cluster fills a VDI from it (F5). Each cluster has its own, so none ends another's.
const holdPrefix = bucket.HoldPrefix

// HoldOptions say how Delete treats holds.
type HoldOptions struct {
	// IgnoreHolds lets Delete remove backups that restores still need.
	IgnoreHolds bool
	// Cluster, if not nil, is the newest map of a cluster. Its fills count instead of its holds.
	Cluster *state.Map
}

// SetHolds replaces the options of the archive that embeds them.
func (o *HoldOptions) SetHolds(to HoldOptions) { *o = to }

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

// needsHold reports whether a hold belongs to a reader that may be alive, to another cluster, or to
// a fill of this one. A tenant does not see all fills, and so cannot tell. m may be nil.
func needsHold(m *state.Map, name string) bool {
	if end, ok := holdEnd(name); ok {
		return time.Now().Before(end)
	}
	return m == nil || m.ViewerTenant() != "" || !strings.HasSuffix(name, digest(backup.ClusterOf(m.Cluster))) ||
		slices.ContainsFunc(m.Fills(), func(v *state.VDI) bool { return holdName(m, v.Fill.Identity) == name })
}

// releaseHold deletes a hold that no fill needs any more.
func releaseHold(ctx context.Context, a Notes, m *state.Map, name string) error {
	if needsHold(m, name) {
		return nil
	}
	return a.DeleteNote(ctx, name)
}

// holds returns the names of the holds that count. It releases those that fills of the run's own
// cluster have left behind. A run that is about to delete a backup must ask for fresh holds, since
// a restore may have begun after it.
func (r *Run) holds(ctx context.Context, fresh bool) ([]string, error) {
	a, ok := r.To.(Source)
	if !ok {
		return nil, nil
	}
	var stale error
	if fresh {
		stale = relistHolds(ctx, a, holdPrefix)
	}
	names, err := a.NoteNames(ctx)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, holdPrefix) })
	m := r.Client.Map()
	if len(names) > 0 {
		m = staging.Newest(ctx, r.Client)
	}
	for _, name := range names {
		releaseHold(ctx, a, m, name) // if that fails, the next run tries again
	}
	return correctHolds(names, m), cmp.Or(stale, err)
}

// pinHeld marks the backups that holds need, and returns how many of them would have gone.
func pinHeld(holds []string, points []*Point, keep []bool) (pinned int) {
	onChains := slices.DeleteFunc(slices.Clone(holds), func(name string) bool { return strings.HasSuffix(name, aloneSuffix) })
	pin := func(p *Point) {
		if i := slices.Index(points, p); !keep[i] {
			keep[i], pinned = true, pinned+1
		}
	}
	for _, p := range points {
		if hasHold(holds, p.Head.Origin) {
			pin(p)
		}
		if hasHold(onChains, p.Head.Origin) {
			for _, q := range chain(points, p) {
				pin(q)
			}
		}
	}
	return pinned
}

// correctHolds brings notes in line with the fills of a cluster. m may be nil.
func correctHolds(notes []string, m *state.Map) []string {
	notes = slices.DeleteFunc(slices.Clone(notes), func(name string) bool { return !needsHold(m, name) })
	if m == nil {
		return notes
	}
	for _, v := range m.Fills() { // a filler may have had no write access
		notes = append(notes, holdOn(v.Fill.Identity))
	}
	return notes
}

// Held returns the backups of folders that have a hold. In a Dir these include the files that such
// a backup builds on.
func Held(ctx context.Context, a Archive, folders []*Folder) (map[*Point]bool, error) {
	notes, err := a.NoteNames(ctx)
	notes = correctHolds(notes, nil)
	_, chained := a.(*Dir)
	held := map[*Point]bool{}
	for _, f := range folders {
		for _, p := range f.Points {
			if !hasHold(notes, p.Head.Origin) {
				continue
			}
			if held[p] = true; chained {
				for _, q := range chain(f.Points, p) {
					held[q] = true
				}
			}
		}
	}
	return held, err
}

func hasHold(notes []string, origin string) bool {
	return slices.ContainsFunc(notes, func(name string) bool { return strings.HasPrefix(name, holdOn(origin)) })
}

// HasHolds reports whether any fill may depend on an archive.
func HasHolds(ctx context.Context, a Notes) bool {
	names, _ := a.NoteNames(ctx)
	return slices.ContainsFunc(names, func(name string) bool {
		_, reader := holdEnd(name)
		return strings.HasPrefix(name, holdPrefix) && !reader
	})
}

// ErrHeld refuses to delete a backup that a restore needs.
var ErrHeld error = &kindError{errors.New("a restore with --now still needs this backup, and its VDI has no other copy of the missing data"), syscall.EBUSY}

// checkUnheld fails with ErrHeld if delete would remove a backup that a restore reads, or the
// parent of one.
func (a *Bucket) checkUnheld(ctx context.Context, key string, selected selector) error {
	if err := relistHolds(ctx, a, holdPrefix); err != nil {
		return err
	}
	notes, err := a.NoteNames(ctx)
	if err != nil {
		return err
	}
	notes = correctHolds(notes, a.Cluster)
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
		if p.Head == nil || !selected(p.Head, p.Taken(), damaged) || !hasHold(notes, p.Head.Origin) {
			continue
		}
		spare := func(q *bucket.Point) bool {
			return q.Err == nil && !q.Unfinished && q.Head.Origin == p.Head.Origin && !selected(q.Head, q.Taken(), false)
		}
		if !slices.ContainsFunc(points, spare) {
			return heldError(a.Cluster, notes, key, p.Taken(), p.Head.Origin)
		}
	}
	return nil
}

// heldError refuses to delete a backup because of the holds on origin.
func heldError(m *state.Map, notes []string, key string, taken time.Time, origin string) error {
	ofFills := slices.DeleteFunc(slices.Clone(notes), func(name string) bool { _, reader := holdEnd(name); return reader })
	if hasHold(ofFills, origin) {
		return fmt.Errorf("%s/ of %s: %w; %s", key, stamp(taken), ErrHeld, toRelease(m, origin))
	}
	return &kindError{fmt.Errorf("%s/ of %s: a restore or `sheep backup serve` is reading this backup; "+
		"let that command end, or add --held if it was killed", key, stamp(taken)), ErrHeld}
}

// heldNow looks for a hold that was placed while a merge was under way.
func (d *Dir) heldNow(ctx context.Context, p *Point) bool {
	notes, err := d.NoteNames(ctx)
	return !d.IgnoreHolds && (err != nil || hasHold(correctHolds(notes, d.Cluster), p.Head.Origin))
}

// toRelease says how the hold on a backup ends. m may be nil.
func toRelease(m *state.Map, origin string) string {
	for i := 0; m != nil && i < len(m.Fills()); i++ {
		fill := m.Fills()[i]
		if fill.Fill.Identity != origin {
			continue
		}
		if names := m.Dependents(fill); len(names) > 0 {
			return fmt.Sprintf("let the restore of %s complete: see %s", names[0], backup.Suggest("vdi fill", names[:1]))
		}
		for _, it := range m.Trash() {
			if slices.ContainsFunc(it.VDIs, func(v *state.VDI) bool { return slices.Contains(m.FillsUnder(v), fill) }) {
				return fmt.Sprintf("that VDI is in the trash, from where it can still be undeleted: wait until it expires, or give it up with %s",
					backup.Suggest("vdi delete", []string{it.Name}, "--purge", "--id", fmt.Sprint(it.ID)))
			}
		}
	}
	return "in its cluster, `sheep vdi fill` shows the restore, or `sheep vdi list --trash` its deleted VDI; add --held if that cluster is gone"
}
