package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// The remedies in this file continue a message with `sheep backup delete`. Each plans the deletion
// first, and is "" if the command would fail or delete nothing.

// What describes the backups that go.
func (d *ClusterDeletion) What() string {
	what := units.Count(d.Count(), "backup", "backups")
	switch d.Scope {
	case SinceFork:
		return what + " that it has made since the fork"
	case Surplus:
		return what + " that the rule no longer keeps"
	}
	return what + " of VDIs that no other cluster has"
}

// condition says of the cluster when a person may want the deletion. A lost cluster is no longer in
// use either, but its last backups may be all that is left of a VDI.
func (d *ClusterDeletion) condition() string {
	switch d.Scope {
	case SinceFork:
		return "has only outdated or test data"
	case Surplus:
		return "is no longer in use"
	}
	return "has no data that anybody needs"
}

// Suggest formats the command that deletes a cluster's backups of some VDIs or folders, or of all.
func (d *ClusterDeletion) Suggest(a Archive, names []string) string {
	return suggestDeletion(a, names, "--cluster", d.Cluster)
}

// WholeFolder returns the command that deletes one folder with nothing but the history of a VDI
// that another cluster backs up to a folder of its own, or "". No run thins such a folder.
func (d *ClusterDeletion) WholeFolder(a Archive) string {
	for _, part := range d.Parts {
		if len(part.others) > 0 && len(part.Stays) == len(part.Folder.heads) {
			return suggestDeletion(a, []string{part.Folder.Key + "/"})
		}
	}
	return ""
}

// offer returns nil if there is nothing to delete.
func (s *survey) offer(ctx context.Context, cluster string, names []string) *ClusterDeletion {
	d, err := s.plan(ctx, cluster, names)
	if err != nil || d.Count() == 0 {
		return nil
	}
	return d
}

func (s *survey) advice(d *ClusterDeletion, names []string) string {
	return fmt.Sprintf("if cluster %s (last backup %s) %s, %s deletes %s", d.Cluster, stamp(s.last[d.Cluster]), d.condition(), d.Suggest(s.deleter, names), d.What())
}

// warnOfSurplus has one warning for each other cluster whose backups exceed the rule.
func (r *Run) warnOfSurplus(ctx context.Context, jobs []*job) {
	count, folders, last := map[string]int{}, map[string][]string{}, map[string]time.Time{}
	for _, j := range jobs {
		for _, p := range j.spared {
			c := p.Cluster()
			count[c], folders[c], last[c] = count[c]+1, slices.Compact(append(folders[c], j.Key+"/")), j.clusters[c]
		}
	}
	for _, c := range slices.Sorted(maps.Keys(count)) {
		r.warn(fmt.Sprintf("%s beyond the rule, for cluster %s, which may still be in use; if it makes no further backup, runs apply the rule after %s%s",
			units.Count(count[c], "backup stays", "backups stay"), c, last[c].Add(activeFor).UTC().Format(time.DateOnly), surplusRemedy(ctx, r.To, r.Client.Map(), c, folders[c])))
	}
}

// ownVDIs are the names for a command that a run suggests. A tenant cannot judge the data of others
// who share its target.
func ownVDIs(m *state.Map) []string {
	if tenant := m.ViewerTenant(); tenant != "" {
		return []string{tenant + ".*"}
	}
	return nil
}

// surplusRemedy is for a run that has left a cluster's backups in some folders beyond the rule.
func surplusRemedy(ctx context.Context, to Target, m *state.Map, cluster string, folders []string) string {
	s, err := newSurvey(ctx, to)
	if err != nil {
		return ""
	}
	for _, names := range [][]string{ownVDIs(m), folders} {
		d := s.offer(ctx, cluster, names)
		concerned := func(part *FolderPart) bool {
			return len(part.Goes) > 0 && slices.Contains(folders, part.Folder.Key+"/")
		}
		if d != nil && d.Scope != Unshared && slices.ContainsFunc(d.Parts, concerned) && d.leavesBackupsOf(backup.ClusterOf(m.Cluster)) {
			return fmt.Sprintf("; if it %s, %s deletes %s", d.condition(), d.Suggest(s.deleter, names), d.What())
		}
	}
	return ""
}

// RoomRemedy is for a run that has failed, if the cause is a full target.
func RoomRemedy(ctx context.Context, to Target, m *state.Map, failure error) (text string) {
	if !noRoom(failure) {
		return ""
	}
	s, err := newSurvey(ctx, to)
	if err != nil {
		return ""
	}
	here, names := backup.ClusterOf(m.Cluster), ownVDIs(m)
	for _, cluster := range slices.Sorted(maps.Keys(s.last)) {
		if cluster == here {
			continue
		}
		// Without the run's catalog, the archive may not know what this cluster has restored.
		if d := s.offer(ctx, cluster, names); d != nil && d.leavesBackupsOf(here) && (d.Scope != Unshared || !errors.Is(failure, ErrCatalog)) {
			text += "; " + s.advice(d, names)
		}
		text += s.folderAdvice(ctx, cluster, s.catalogs[catalogsOf(here+m.Access.Viewer)])
	}
	return text
}

// folderAdvice is for a cluster's folders that no run thins, because the runs with the catalog own
// back up the restored VDIs to others. The command takes one folder, so it names the largest.
func (s *survey) folderAdvice(ctx context.Context, cluster string, own *catalog) string {
	d, err := s.plan(ctx, cluster, nil)
	if err != nil {
		return ""
	}
	parts := slices.DeleteFunc(d.Parts, func(part *FolderPart) bool {
		return len(part.Stays) < len(part.Folder.heads) || !s.replaced(part.Folder, own)
	})
	if len(parts) == 0 {
		return ""
	}
	f := slices.MaxFunc(parts, func(a, b *FolderPart) int {
		return cmp.Compare(total(a.Stays), total(b.Stays))
	}).Folder
	text := fmt.Sprintf("; if nobody needs %s as it was in cluster %s, %s deletes %s, which is all of "+
		"that history up to %s, and leaves this cluster's backups of the restored VDI",
		f.Name, cluster, suggestDeletion(s.deleter, []string{f.Key + "/"}),
		units.Count(len(f.heads), "backup", "backups"), stamp(f.latest().Taken))
	if n := len(parts) - 1; n > 0 {
		text += fmt.Sprintf(" (%s like it)", units.Count(n, "more folder is", "more folders are"))
	}
	return text
}

// replaced reports whether all of a folder is history from before the fork, which no other cluster
// continues, of a restored VDI in c that has an intact backup. It does not go by the name, which an
// earlier VDI may have had. c may be nil.
func (s *survey) replaced(f *Folder, c *catalog) bool {
	last := f.heads[len(f.heads)-1]
	heir := func(e entry) bool { return backup.ClusterOf(e.IDs[0]) != last.Cluster() }
	pinned := func(p *Point) bool { return p.Head.VDI == "" || s.marked(nil, p) } // see Dir.Pin
	if c == nil || len(f.lost) > 0 || !s.forks.succeeded(Link{f, last}) ||
		slices.ContainsFunc(s.heirs[f], heir) || slices.ContainsFunc(f.heads, pinned) {
		return false
	}
	return slices.ContainsFunc(c.VDIs, func(e entry) bool {
		restored := e.Original == last.Head.VDI || cmp.Or(e.Forked, e.Succeeds) == last.Head.Origin
		return restored && e.Deleted.IsZero() && slices.ContainsFunc(s.forks.lasts, func(l Link) bool {
			return slices.Contains(e.IDs, l.Point.Head.VDI) && slices.Contains(l.Folder.Points, l.Point)
		})
	})
}

// leavesBackupsOf reports whether a cluster is on the other side of each fork. Otherwise the
// backups since the fork may be the newest of a VDI that it has yet to restore or to back up.
func (d *ClusterDeletion) leavesBackupsOf(cluster string) bool {
	return d.Scope != SinceFork || !slices.ContainsFunc(d.Parts, func(part *FolderPart) bool { return len(part.Goes) > 0 && !part.others[cluster] })
}
