package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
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
	return func(p *Point) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, holdOn(p.Head.Origin)) })
	}, cmp.Or(stale, err)
}
