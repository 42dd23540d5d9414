package archive

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// An archive that was put back from an older copy of itself is consistent, and so is the older one
// of two drives that are used in turn. Only the cluster knows of the newer backups, by their
// snapshots. A restore does not take an older backup in their place (B13).

// lacking are the snapshots that runs took for an archive or a copy of it, and that it lacks.
type lacking struct {
	m     *state.Map
	snaps []*state.VDI
}

// findLacking compares an archive with a cluster. m may be nil.
func findLacking(ctx context.Context, a Source, all []*Folder, m *state.Map) (lacking, error) {
	l := lacking{m: m}
	if m == nil {
		return l, nil
	}
	ids, stored := map[string]bool{}, map[string]bool{}
	for _, f := range all {
		for _, p := range f.heads {
			ids[idIn(p.Head.Tag)], stored[state.Unaltered(p.Head.Origin)] = true, true
		}
	}
	here := nowhere
	if located, ok := a.(Locator); ok {
		here = located.Place()
	}
	for s := range oldestOfRuns(m) {
		samePlace := here != nowhere && ownTag.FindStringSubmatch(s.Tag)[1] == here
		if (ids[idIn(s.Tag)] || samePlace) && !stored[state.Unaltered(m.OriginOf(s))] {
			l.snaps = append(l.snaps, s)
		}
	}
	if len(l.snaps) == 0 {
		return l, nil
	}
	notes, err := a.NoteNames(ctx)
	l.snaps = slices.DeleteFunc(l.snaps, func(s *state.VDI) bool { return slices.Contains(notes, deletedPrefix+stamp(s.Frozen)) })
	return l, err
}

// idIn returns the archive's ID in the tag of a run's snapshot, and "" for any other tag.
func idIn(tag string) string {
	if !ownTag.MatchString(tag) {
		return ""
	}
	return strings.Split(tag, "-")[1]
}

// homeOf is the name of the VDI that a snapshot belongs to, even in the trash.
func homeOf(v *state.VDI) string {
	if v.Trash != nil {
		return v.Trash.Home
	}
	return v.Name
}

// oldestOfRuns yields each VDI's oldest snapshot for each archive. A run deletes the older ones
// once it has saved its own, so any later snapshot is that of an unfinished run.
func oldestOfRuns(m *state.Map) iter.Seq[*state.VDI] {
	oldest := map[[2]string]*state.VDI{}
	for _, v := range m.VDIs {
		if v.State != state.Frozen && v.Trash == nil || idIn(v.Tag) == "" {
			continue
		}
		key := [2]string{homeOf(v), idIn(v.Tag)}
		if oldest[key] == nil || v.SnapID < oldest[key].SnapID {
			oldest[key] = v
		}
	}
	return maps.Values(oldest)
}

// saved reports whether a run has backed s up. The cluster records that, but not for a deleted VDI
// or a tenant's own runs. Then it counts that a run has deleted the snapshot of the backup last.
func (l lacking) saved(s *state.VDI, last *backup.Head) bool {
	work := l.m.Working(homeOf(s))
	if work == nil || !s.Frozen.After(work.LastBackup) {
		return true
	}
	unrecorded := work.LastBackup.Before(last.Taken)
	return unrecorded && backup.Identity(l.m, s) == last.VDI && idIn(s.Tag) == idIn(last.Tag)
}

// confirm fails if a command has chosen the newest backup of a folder, and the cluster has made a
// later one that the command would have meant. A command that names the exact time means no other.
func (l lacking) confirm(chosen Link, name string, at time.Time) error {
	h := chosen.Point.Head
	if len(l.snaps) == 0 || stamp(h.Taken) == stamp(at) || h != chosen.Folder.ofCluster(chosen.Point.Cluster()).latest() {
		return nil
	}
	names := map[string]bool{name: true} // a rollback changes the identity, and a rename the name
	for _, v := range l.m.VDIs {
		if !v.Dead() && backup.Identity(l.m, v) == h.VDI {
			names[homeOf(v)] = true
		}
	}
	newest := h.Taken
	for _, s := range l.snaps {
		between := s.Frozen.After(newest) && !s.Frozen.Truncate(time.Second).After(at)
		if names[homeOf(s)] && between && l.saved(s, h) {
			newest = s.Frozen
		}
	}
	if newest.Equal(h.Taken) {
		return nil
	}
	return &LostError{missingf("the cluster made it at %s, and this target lacks it: if there is a newer copy of the archive, "+
		"restore from that", stamp(newest)), h.Taken}
}
