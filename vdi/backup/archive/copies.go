package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Locate finds each VDI's copy, and gives it the VDI's name. The copy of an earlier VDI of that
// name is renamed and stays.
func (c *Cluster) Locate(ctx context.Context, vdis []*Subject, warn func(string)) error {
	m := staging.Newest(ctx, c.To.Client)
	if len(vdis) == 0 {
		return nil
	}
	from, marked := vdis[0].m, map[string][]*state.VDI{}
	for _, w := range m.VDIs {
		if m.Working(w.Name) == w && mayBeCopy(m, w, from) {
			marked[backup.Original(w)] = append(marked[backup.Original(w)], w)
		}
	}
	for _, v := range vdis {
		own := c.copyOf(m, marked, v)
		switch set := sharedSet(m, v); {
		case set == "":
			if v.Err = c.Access.Direct(c.locate(ctx, v, own, warn)); v.Err == nil && own != nil {
				c.warnOfTakeover(v, backup.LastRestored(m, own), warn)
			}
		case own != nil && !errors.Is(c.To.Unchanged(ctx, own.Name), backup.ErrChanged):
			v.Key = own.Name // it is not renamed, because the mirror needs the VDI's name
		default:
			v.Err = takenf("the target is the other site of mirror set %s, and no backup replaces a VDI of the set: "+
				"back it up to another target, and name the VDIs for this one", set)
		}
	}
	c.sweep(ctx, m, from)
	return nil
}

// warnOfTakeover tells a run that its copy has so far followed another cluster. The run goes on,
// because the target cannot tell a drill from a disaster (B11). last is the copy's base, or nil.
func (c *Cluster) warnOfTakeover(v *Subject, last *state.VDI, warn func(string)) {
	if last != nil && c.sent(last) && backup.ClusterOf(last.Origin) != backup.ClusterOf(v.m.Cluster) {
		warn(fmt.Sprintf("the copy of %s has followed cluster %s, and now follows this one; that cluster's last backup stays as the snapshot %s; "+
			"if both clusters are in use, as in a drill, back one of them up to another target", v.Name, backup.ClusterOf(last.Origin), last.Tag))
	}
}

// takenf says that a VDI's name in the other cluster is not free for a copy.
func takenf(format string, args ...any) error {
	return &kindError{fmt.Errorf(format, args...), fs.ErrExist}
}

// sharedSet returns the mirror set that has a VDI's name both in its cluster and in the other
// cluster m, or "". One site may have ended the set already.
func sharedSet(m *state.Map, v *Subject) string {
	if v.m.MirroredWith(v.work, m.Cluster) {
		return v.m.MirrorOf(v.work).Name
	}
	if w := m.Working(v.Name); m.MirroredWith(w, v.m.Cluster) {
		return m.MirrorOf(w).Name
	}
	return ""
}

// mayBeCopy reports whether a run of the cluster from may write to w, as far as mirrors go (M7). A
// mirrored VDI shares snapshots with its other site, and a promoted one has received them. So it
// needs the mark of a copy. An older run may have put that mark on an original.
func mayBeCopy(m *state.Map, w *state.VDI, from *state.Map) bool {
	return m.MirrorOf(w) == nil || backup.Original(w) != "" && !m.Standby(w) && !m.MirroredWith(w, from.Cluster)
}

// sweep deletes the broken transfers that no run can continue, because their snapshot is gone from
// the cluster from, or has another name now.
func (c *Cluster) sweep(ctx context.Context, m, from *state.Map) {
	for _, w := range m.VDIs {
		name, staged := strings.CutPrefix(w.Name, state.RestoringName(""))
		if !staged || w.State != state.Working || isParentKey(name) || strings.HasPrefix(name, "mirror@") {
			continue
		}
		origin := backup.Transferring(w)
		wanted := func(v *state.VDI) bool {
			return v.State == state.Frozen && from.OriginOf(v) == origin && (v.Name == name || m.Working(name) != nil)
		}
		if backup.ClusterOf(origin) == backup.ClusterOf(from.Cluster) && !slices.ContainsFunc(from.VDIs, wanted) {
			(&staging.Disk{Cluster: staging.On(c.To.Client, c.To.Propose), Name: name}).Clear(ctx) // or in the next run
		}
	}
}

// copyOf returns the working VDI of a VDI's copy, or nil. marked are all by backup.Original.
func (c *Cluster) copyOf(m *state.Map, marked map[string][]*state.VDI, v *Subject) *state.VDI {
	var found *state.VDI
	for _, id := range v.identities() {
		for _, w := range marked[id] {
			last := backup.LastRestored(m, w)
			if (last == nil || v.confirms(pointOf(m, last).Head)) && (found == nil || w.Name == v.Name) {
				found = w
			}
		}
	}
	// Copies from older releases have no mark, and a restored VDI has a new identity. Either shares
	// a snapshot with its copy. A VDI that took the snapshot itself is the original.
	shares := func(w *state.VDI, also func(mine, theirs *state.VDI) bool) bool {
		return slices.ContainsFunc(m.Snapshots(w.Name), func(s *state.VDI) bool {
			mine := v.snapshotOf(pointOf(m, s).Head)
			return mine != nil && s.Origin != "" && also(mine, s)
		})
	}
	if w := m.Working(v.Name); w != nil && w != found && mayBeCopy(m, w, v.m) && shares(w, func(mine, theirs *state.VDI) bool {
		// If both were restored, the one that no run has written to may be at work.
		written := backup.Original(w) != "" || c.sent(theirs)
		return mine.Origin == "" || written && !lives(v.m, &backup.Head{VDI: backup.Original(w)})
	}) {
		return w
	}
	for _, w := range marked[""] {
		if found == nil && shares(w, func(mine, _ *state.VDI) bool { return mine.Origin == "" && c.sent(mine) }) {
			found = w
		}
	}
	return found
}

// sent reports whether a snapshot is one of a run to this cluster.
func (c *Cluster) sent(v *state.VDI) bool { return strings.HasPrefix(v.Tag, "backup-"+c.id+"-") }

// locate sets the key of a VDI. own is its copy, or nil.
func (c *Cluster) locate(ctx context.Context, v *Subject, own *state.VDI, warn func(string)) error {
	if own != nil {
		own = c.To.Client.Map().Disk(own.Name, own.Identity()) // it may have made way for another
	}
	if own == nil {
		return c.vacate(ctx, v, warn)
	}
	if v.Key = own.Name; own.Name == v.Name {
		return nil
	}
	err := c.To.Unchanged(ctx, own.Name)
	if errors.Is(err, backup.ErrChanged) { // somebody has taken the copy for other work
		v.Key = v.Name
		return c.vacate(ctx, v, warn)
	}
	if err == nil {
		err = c.vacate(ctx, v, warn)
	}
	if err == nil {
		err = c.rename(ctx, own.Name, v.Name)
	}
	if err != nil {
		warn(fmt.Sprintf("the copy of %s keeps the name %s: %v", v.Name, own.Name, c.Access.Direct(err)))
		return nil
	}
	v.Key = v.Name
	return nil
}

// vacate frees a VDI's name in the other cluster. It renames only an unused and unchanged copy from
// the VDI's own cluster: anything else may be at work under that name.
func (c *Cluster) vacate(ctx context.Context, v *Subject, warn func(string)) error {
	m := c.To.Client.Map()
	w := m.Working(v.Name)
	if w == nil {
		return nil
	}
	if s := m.MirrorOf(w); s != nil {
		return takenf("the other cluster has a VDI of this name in its mirror set %s: back up to another target, or rename one of them", s.Name)
	}
	if slices.Contains(newSubject(m, v.Name).identities(), backup.Original(v.work)) {
		return takenf("it is a copy, and no backup replaces its original in the other cluster: name the VDIs to back up, " +
			"or give this one the setting backup=false")
	}
	aside := v.Name
	for n := 2; m.Newest(aside) != nil || v.m.Working(aside) != nil; n++ {
		aside = numbered(strings.Join(strings.Fields(v.Name), "_"), n) // a new name has no spaces
	}
	from := backup.Original(w)
	if last := backup.LastRestored(m, w); from == "" && last != nil && c.sent(last) {
		from = last.Origin
	}
	if backup.ClusterOf(from) != backup.ClusterOf(v.m.Cluster) || c.To.Unchanged(ctx, v.Name) != nil {
		return fmt.Errorf("the other cluster has a different VDI of this name: %s makes way: %w",
			backup.Suggest("vdi rename", []string{v.Name, aside}), fs.ErrExist)
	}
	if err := c.rename(ctx, v.Name, aside); err != nil {
		return err
	}
	warn(fmt.Sprintf("the other cluster's %s is the copy of another VDI: it is called %s now", v.Name, aside))
	return nil
}

func (c *Cluster) rename(ctx context.Context, name, to string) error {
	r, err := c.admin().Do(ctx, state.Command{RenameVDI: &state.RenameVDI{Name: name, New: to}})
	if err == nil {
		_, err = c.To.Client.WaitMap(ctx, r.Index)
	}
	if err != nil {
		return fmt.Errorf("rename %s in the other cluster: %w", name, err)
	}
	return nil
}

// Place is the same for all clusters: their ID tells them apart.
func (c *Cluster) Place() string { return nowhere }

// Bases are the snapshots of the copy.
func (c *Cluster) Bases(ctx context.Context, v *Subject, _ Report) (list []*Point, err error) {
	m := staging.Newest(ctx, c.To.Client)
	if m.Working(v.Key) == nil {
		return nil, nil
	}
	for _, s := range m.Snapshots(v.Key) {
		list = append(list, pointOf(m, s))
	}
	return list, nil
}

// Pin keeps the snapshot that the copy's working VDI stands on: it shows whether that has changed.
func (c *Cluster) Pin(v *Subject, points []*Point, keep []bool) {
	v.pinOtherClusters(points, keep)
	m := c.To.Client.Map()
	if work := m.Working(v.Key); work != nil {
		if last := backup.LastRestored(m, work); last != nil {
			for i, p := range points {
				keep[i] = keep[i] || p.Head.Origin == last.Origin
			}
		}
	}
}
