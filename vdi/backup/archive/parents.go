package archive

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A parent is a snapshot from which VDIs were cloned. An archive stores it once, in a folder of its
// own, and the first backup of each clone holds the changes since then:
//
//	sheep-backup-parent-…/   template:base ◀─┬─ web1/       first ◀─ 11:00 ◀─ 12:00
//	                                         ├─ web2/       first ◀─ 12:00
//	                                         └─ template/   first ◀─ 12:00
//
// The rule does not apply to a parent, and nothing is merged into it or out of it. It is deleted
// when no backup names it any more.

// parents is what a run knows of them. The keys are origins.
type parents struct {
	stored  map[string]*backup.Head
	wanted  map[string]bool // by a clone that has no backup to continue
	checked map[string]bool // true: verified or written by this run; false: that failed
}

// choosy is a Target in which a backup cannot build on just any parent.
type choosy interface {
	takesParent(key, origin string) bool
}

func (r *Run) takesParent(key, origin string) bool {
	to, ok := r.To.(choosy)
	return !ok || to.takesParent(key, origin)
}

// ancestors yields the snapshots that v descends from, newest first.
func ancestors(m *state.Map, v *state.VDI) iter.Seq[*state.VDI] {
	return func(yield func(*state.VDI) bool) {
		for a := m.VDI(v.Parent); a != nil; a = m.VDI(a.Parent) {
			if a.State == state.Frozen && !yield(a) {
				return
			}
		}
	}
}

// mayBeParent excludes the snapshots of runs, which the next run deletes, and larger ones, because
// a stream that shrinks a VDI cannot be merged with the next (backup.ErrShrunk).
func mayBeParent(parent, of *state.VDI) bool {
	return !ownTag.MatchString(parent.Tag) && parent.Size <= of.Size
}

// planParents finds the parents that this run needs, and deletes those that nothing needs.
func (r *Run) planParents(ctx context.Context, a Source, jobs []*job) {
	m := r.Client.Map()
	folders, err := a.Folders()
	if err != nil {
		r.warn(fmt.Sprintf("new backups of clones share no blocks: %v", err))
		return
	}
	ps := &parents{stored: map[string]*backup.Head{}, wanted: map[string]bool{}, checked: map[string]bool{}}
	for origin, l := range parentsByOrigin(folders) {
		ps.stored[origin] = l.Point.Head
	}
	for _, j := range jobs {
		if base, _ := baseOf(m, j.snap, j.points); base == nil {
			r.want(ps, m, j.Key, j.snap)
		}
		j.parents = ps
	}
	here := backup.ClusterOf(m.Cluster)
	notes, err := r.holds(ctx, len(unusedParents(r.To, here, folders, ps.wanted, func(*Point) bool { return false })) > 0)
	if err != nil {
		r.warn(fmt.Sprintf("unused parents stay, because a restore may need them: %v", err))
		return
	}
	for _, f := range unusedParents(r.To, here, folders, ps.wanted, func(p *Point) bool { return hasHold(notes, p.Head.Origin) }) {
		if _, err := r.To.Thin(ctx, f.Key, f.Points, make([]bool, len(f.Points))); err != nil {
			r.warn(fmt.Sprintf("delete %s, which no backup needs: %v", f.Key, err))
		}
		for _, p := range f.Points {
			delete(ps.stored, p.Head.Origin)
		}
	}
}

// want notes the snapshot from which v was cloned, and so on for that one.
func (r *Run) want(ps *parents, m *state.Map, key string, v *state.VDI) {
	for a := range ancestors(m, v) {
		if origin := m.OriginOf(a); a.Name != v.Name && mayBeParent(a, v) && r.takesParent(key, origin) {
			ps.wanted[origin] = true
			r.want(ps, m, ParentKey(origin), a)
			return
		}
	}
}

// unusedParents returns the parents' folders that may be deleted for the cluster here.
func unusedParents(to Target, here string, folders []*Folder, wanted map[string]bool, held func(*Point) bool) (unused []*Folder) {
	if a, ok := to.(*Bucket); ok && a.b.HasOrphans() {
		return nil // they may be the data of a clone
	}
	keys := map[string]bool{}
	for origin := range wanted {
		keys[ParentKey(origin)] = true
	}
	var users []*Folder
	for _, f := range folders {
		if f.partial || slices.ContainsFunc(f.lost, func(l loss) bool { return l.point == nil }) {
			return nil // a backup that cannot be read right now may need any of them
		}
		if !f.isParent() || keys[f.Key] || slices.ContainsFunc(f.heads, held) {
			users = append(users, f)
		}
	}
	for _, f := range withParents(folders, users) {
		keys[f.Key] = true
	}
	_, locked := to.(*Dir) // elsewhere another cluster may be about to use its parent
	for _, f := range folders {
		if !keys[f.Key] && (locked || f.cluster() == here) {
			unused = append(unused, f)
		}
	}
	return unused
}

// parentOf returns the newest parent that snap descends from and that the archive has or is to get.
func (r *Run) parentOf(ps *parents, m *state.Map, key string, snap *state.VDI) *state.VDI {
	for v := range ancestors(m, snap) {
		origin := m.OriginOf(v)
		if (ps.wanted[origin] || ps.stored[origin] != nil) && mayBeParent(v, snap) && r.takesParent(key, origin) {
			return v
		}
	}
	return nil
}

// startOf returns the snapshot since which a backup holds the changes, or nil, and its Head.Parent.
func (r *Run) startOf(ctx context.Context, j *job, m *state.Map, snap *state.VDI, bases []*Point) (*state.VDI, string) {
	base, last := baseOf(m, snap, bases)
	current := ""
	if base != nil && last.Head.Parent != "" && snap.Size < base.Size {
		base = nil // it could never be merged: see mayBeParent
	} else if base != nil {
		current = last.Head.Parent
	}
	ps, retry := j.parents, j.rebased
	if j.rebased = false; ps == nil {
		return base, current
	}
	if base == nil {
		r.want(ps, m, j.Key, snap)
	}
	parent := r.parentOf(ps, m, j.Key, snap)
	if parent == nil {
		return base, current
	}
	// A template leaves its chain of backups once it has clones, so that it shares their parent. It
	// moves on to a later parent only if that builds on the present one, and thus costs little.
	origin := m.OriginOf(parent)
	moves := base != nil && parent.Name == snap.Name && origin != current && !retry
	if base != nil && !moves || !r.store(ctx, j, m, parent) || moves && !ps.buildsOn(origin, current) {
		return base, current
	}
	j.rebased = moves
	return parent, origin
}

func (ps *parents) buildsOn(origin, earlier string) bool {
	for range len(ps.stored) {
		if h := ps.stored[origin]; h != nil && origin != earlier {
			origin = h.Parent
		}
	}
	return origin == earlier
}

// store makes sure that the archive has a parent, and reports whether it does.
func (r *Run) store(ctx context.Context, j *job, m *state.Map, parent *state.VDI) bool {
	ps, origin := j.parents, m.OriginOf(parent)
	if _, done := ps.checked[origin]; !done {
		h, err := r.putParent(ctx, j, m, parent)
		if ps.checked[origin] = err == nil; err == nil {
			ps.stored[origin] = h
		} else if ctx.Err() == nil {
			r.warn(fmt.Sprintf("the backups of the clones of %s share no blocks: %v", parent.Address(), err))
		}
	}
	return ps.checked[origin] && holds(ps.stored[origin], m, parent)
}

// holds tells a snapshot from others with its origin, which releases before 0.3 made.
func holds(h *backup.Head, m *state.Map, v *state.VDI) bool {
	return m.OriginOf(v) == h.Origin && v.Frozen.Equal(h.Taken) && v.Size == h.Size && (v.Origin != "" || backup.Identity(m, v) == h.VDI)
}

func (r *Run) putParent(ctx context.Context, j *job, m *state.Map, parent *state.VDI) (*backup.Head, error) {
	origin := m.OriginOf(parent)
	key := ParentKey(origin)
	points, err := r.locator().Bases(ctx, &Subject{Name: key, Key: key, m: m}, r.report(ctx))
	if err != nil {
		return nil, err
	}
	if h := j.parents.stored[origin]; h != nil && has(points, origin) {
		return h, nil
	}
	base := r.parentOf(j.parents, m, key, parent)
	if base != nil && !r.store(ctx, j, m, base) {
		base = nil
	}
	src, err := backup.OpenSince(ctx, r.Client, parent, base)
	if err != nil {
		return nil, err
	}
	defer src.Close(context.WithoutCancel(ctx))
	h := src.Head
	h.Parent, h.Shared, h.Settings, h.Attributes = h.Base, false, nil, nil
	p, err := r.To.Put(ctx, key, src, r.report(ctx))
	if p != nil {
		j.done.Bytes += p.Bytes
	}
	return h, err
}
