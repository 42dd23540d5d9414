package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A person who knows that a cluster is no longer in use can delete its backups (B12). Those up to a
// fork are also the history of the VDI that another cluster has restored:
//
//	A1 ◀─ A2 ◀─ A3 ◀─┬─ A4        deleting A takes A4, and deleting B takes B1 and B2
//	                 └─ B1 ◀─ B2

// Scope is the kind of backups that a ClusterDeletion takes. It takes only the first kind that the
// selection has, so that ending a restore's question costs no history.
type Scope int

const (
	// SinceFork are the backups of a VDI that another cluster has too, but has not continued.
	SinceFork Scope = iota
	// Surplus is the history that another cluster's rule would delete once activeFor has passed.
	Surplus
	// Unshared are the backups of VDIs that no other cluster has. They go only if the selection has
	// no other VDIs: those of a lost cluster may not have been restored yet.
	Unshared
)

// ClusterDeletion says which of one cluster's backups to delete.
type ClusterDeletion struct {
	Cluster string
	Scope   Scope
	Parts   []*FolderPart // one for each selected folder that has backups of the cluster
}

// FolderPart is a cluster's backups in one folder, oldest first.
type FolderPart struct {
	Folder      *Folder
	Goes, Stays []*Point
	Shared      bool // another cluster has the VDI too

	others  map[string]bool // the clusters that have a backup of the VDI which can be restored
	rival   *Point          // the newest of those backups
	byScope [Unshared + 1][]*Point
}

// deleter is a Dir or a Bucket.
type deleter interface {
	Archive
	Target
	marker
	checkUnheld(ctx context.Context, key string, selected selector) error
	delete(ctx context.Context, key string, selected selector) (deleted, locked int, err error)
}

// survey is what an archive knows about its clusters.
type survey struct {
	deleter
	all, folders []*Folder // with and without parents
	catalogs     map[string]*catalog
	last         map[string]time.Time
	forks        *forks
	heirs        map[*Folder][]entry
}

// newSurvey fails for a target that is no deleter.
func newSurvey(ctx context.Context, a any) (s *survey, err error) {
	d, ok := a.(deleter)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	s = &survey{deleter: d}
	if s.all, err = d.Folders(); err != nil {
		return nil, err
	}
	if s.catalogs, err = readCatalogs(ctx, d, s.all); err != nil {
		return nil, err
	}
	s.folders, s.last = called(s.all, ""), lastBackups(s.all)
	s.forks = newForks(s.folders, s.catalogs, Latest)
	s.findHeirs()
	return s, nil
}

// PlanDeletion decides what to delete of the cluster whose ID begins with id. names are VDIs,
// patterns, or folders with a slash; none means all.
func PlanDeletion(ctx context.Context, a Archive, id string, names []string) (*ClusterDeletion, error) {
	s, err := newSurvey(ctx, a)
	if err != nil {
		return nil, err
	}
	var fit, known []string
	for _, cluster := range slices.Sorted(maps.Keys(s.last)) {
		known = append(known, fmt.Sprintf("%s (last backup %s)", cluster, stamp(s.last[cluster])))
		if strings.HasPrefix(cluster, backup.ClusterOf(id)) {
			fit = append(fit, cluster)
		}
	}
	if len(fit) != 1 || backup.ClusterOf(id) == "" {
		return nil, missingf("%s does not select exactly one of the archive's clusters: %s", backup.Quote(id), cmp.Or(strings.Join(known, ", "), "it has none"))
	}
	return s.plan(ctx, fit[0], names)
}

func (s *survey) plan(ctx context.Context, cluster string, names []string) (*ClusterDeletion, error) {
	selected, err := s.choose(names)
	if err != nil {
		return nil, err
	}
	if err := s.checkEvidence(ctx, cluster, selected); err != nil {
		return nil, err
	}
	d := &ClusterDeletion{Cluster: cluster, Scope: Unshared}
	if len(names) == 0 && (len(s.last) == 1 || s.linked(cluster)) {
		d.Scope = Surplus
	}
	for _, f := range selected {
		part := s.sortOut(f, cluster)
		if len(part.Stays) == 0 {
			continue
		}
		d.Parts = append(d.Parts, part)
		if len(part.byScope[SinceFork]) > 0 {
			d.Scope = SinceFork
		} else if part.Shared {
			d.Scope = min(d.Scope, Surplus)
		}
	}
	for _, part := range d.Parts {
		part.Goes = part.byScope[d.Scope]
		part.Stays = slices.DeleteFunc(part.Stays, func(p *Point) bool { return slices.Contains(part.Goes, p) })
	}
	return d, nil
}

// choose returns the folders that names select. A VDI's name stands for its folders in all
// clusters, whatever it is called there. It is a pattern only if no VDI has had it.
func (s *survey) choose(names []string) ([]*Folder, error) {
	chosen, roots := map[*Folder]bool{}, map[*Folder]bool{}
	for _, name := range names {
		list := called(s.folders, name)
		if len(list) == 0 {
			list = formerly(s.folders, name)
		}
		if len(list) == 0 {
			list = slices.DeleteFunc(slices.Clone(s.folders), func(f *Folder) bool { return !newFilter([]string{name}).matches(f.Name) })
		}
		if len(list) == 0 || name == "" {
			return nil, missingf("there are no backups of %s", backup.Quote(name))
		}
		for _, f := range list {
			chosen[f] = true
			if name != f.Key+"/" {
				roots[s.forks.root(f)] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(s.folders), func(f *Folder) bool { return len(names) > 0 && !chosen[f] && !roots[s.forks.root(f)] }), nil
}

// checkEvidence fails if something cannot be read that may show a fork.
func (s *survey) checkEvidence(ctx context.Context, cluster string, selected []*Folder) error {
	for _, f := range s.folders {
		concerned := len(f.heads) == 0 || slices.Contains(selected, f) && len(f.ofCluster(cluster).heads) > 0
		if i := slices.IndexFunc(f.lost, func(l loss) bool { return l.point == nil }); i >= 0 && concerned {
			return fmt.Errorf("a backup that may be another cluster's cannot be read: %w; %s", f.lost[i].err, missingRemedy(s.deleter, f.Key))
		}
	}
	others := slices.DeleteFunc(slices.Clone(s.all), func(f *Folder) bool { return f.isParent() || f.cluster() == cluster })
	broken, err := CheckCatalogs(ctx, s.deleter, others)
	if len(broken) > 0 {
		return fmt.Errorf("cannot tell which backups other clusters have continued: %w", broken[0])
	}
	return err
}

// linked reports whether a cluster has ever restored another one's VDI, or the reverse.
func (s *survey) linked(cluster string) bool {
	for _, c := range s.catalogs { // also those of users, whose names do not tell the cluster
		for _, e := range c.VDIs {
			own := len(e.IDs) > 0 && backup.ClusterOf(e.IDs[0]) == cluster
			if from := backup.ClusterOf(e.Succeeds); from != "" && (from == cluster) != own {
				return true
			}
		}
	}
	return false
}

// sortOut divides a cluster's backups in a folder by scope. Stays has all of them.
func (s *survey) sortOut(f *Folder, cluster string) *FolderPart {
	part := &FolderPart{Folder: f, Stays: f.ofCluster(cluster).heads, others: map[string]bool{}}
	if len(part.Stays) == 0 {
		return part
	}
	for _, g := range s.folders {
		if !s.forks.related(f, g) {
			continue
		}
		for _, p := range g.heads {
			if p.Cluster() != cluster {
				part.Shared = true
			}
		}
		for _, p := range g.Points {
			if p.Cluster() == cluster {
				continue
			}
			part.others[p.Cluster()] = true
			if part.rival == nil || order(p.Head, part.rival.Head) > 0 {
				part.rival = p
			}
		}
	}
	heirs := slices.DeleteFunc(slices.Clone(s.heirs[f]), func(e entry) bool { return backup.ClusterOf(e.IDs[0]) == cluster })
	if part.Shared = part.Shared || len(heirs) > 0; !part.Shared {
		part.byScope[Unshared] = slices.Clone(part.Stays)
		return part
	}
	history := len(part.Stays)
	for len(part.others) > 0 && history > 0 && !s.mayBeHistory(Link{f, part.Stays[history-1]}, heirs) {
		history--
	}
	part.byScope[SinceFork] = slices.Clone(part.Stays[history:])
	part.byScope[Surplus] = s.surplus(f, cluster, heirs)
	return part
}

// findHeirs notes the VDIs whose runs will continue each folder. That includes a restored one whose
// first backup has failed, for instance because the target is full.
func (s *survey) findHeirs() {
	lasts, byOrigin := map[string]Link{}, map[string]*Folder{}
	for _, l := range s.forks.lasts {
		lasts[l.Point.Head.VDI] = l
		if l.Point.Head == l.Folder.latest() {
			byOrigin[l.Point.Head.Origin] = l.Folder
		}
	}
	s.heirs = map[*Folder][]entry{}
	for _, c := range s.catalogs {
		for _, e := range c.VDIs {
			origin := e.Succeeds
			if i := slices.IndexFunc(e.IDs, func(id string) bool { return lasts[id].Point != nil }); i >= 0 {
				origin = lasts[e.IDs[i]].Point.Head.Origin
			}
			if f := byOrigin[origin]; f != nil && e.Deleted.IsZero() && len(e.IDs) > 0 {
				s.heirs[f] = append(s.heirs[f], e)
			}
		}
	}
}

// mayBeHistory reports whether a backup may precede a fork. A rescue can set a cluster's numbers
// back, so those from before and after it cannot be compared.
func (s *survey) mayBeHistory(l Link, heirs []entry) bool {
	made, _ := splitOrigin(l.Point.Head.Origin)
	rescued := func(t takeover) bool {
		from, _ := splitOrigin(t.origin)
		present := slices.ContainsFunc(l.Folder.heads, func(p *Point) bool { return p.Head.Origin == t.origin })
		return !present && from != made && from != l.Point.Cluster() && backup.ClusterOf(from) == l.Point.Cluster()
	}
	restored := func(e entry) bool { return e.Succeeds == l.Point.Head.Origin && e.Succeeds == l.Folder.latest().Origin }
	return s.forks.succeeded(l) || slices.ContainsFunc(heirs, restored) || slices.ContainsFunc(s.forks.takeovers[s.forks.root(l.Folder)], rescued)
}

// surplus returns the backups of a cluster that the runs of all heirs would delete from a folder,
// if that cluster were no longer active. It spares all that they do.
func (s *survey) surplus(f *Folder, cluster string, heirs []entry) (list []*Point) {
	keep, last := make([]bool, len(f.Points)), maps.Clone(s.last)
	delete(last, cluster)
	for _, e := range heirs {
		// The operators' catalog also lists a VDI that only a tenant backs up, but lacks its rule.
		if !e.Included && slices.ContainsFunc(heirs, func(o entry) bool { return o.Included && o.IDs[0] == e.IDs[0] }) {
			continue
		}
		byRule, _ := applyRule(ruleOf(e.Keep.Rule), f.Points, backup.ClusterOf(e.IDs[0]), last)
		for i := range keep {
			keep[i] = keep[i] || byRule[i]
		}
	}
	if d, ok := s.deleter.(*Dir); ok && len(f.lost) > 0 {
		d.pinBasesOfLost(f.Key, f.Points, keep)
	}
	own := f.ofCluster(cluster).Points
	for _, p := range own[:max(0, len(own)-1)] {
		if len(heirs) > 0 && !keep[slices.Index(f.Points, p)] && !s.marked(nil, p) && p.Head.VDI != "" { // see Dir.Pin
			list = append(list, p)
		}
	}
	return list
}

// Count is the number of backups that go.
func (d *ClusterDeletion) Count() (n int) {
	for _, part := range d.Parts {
		n += len(part.Goes)
	}
	return n
}

// Setbacks returns the other clusters' newest backup of each VDI that loses a newer one, oldest
// first. It may be that of a drill long ago, while the VDI still waits for its real restore.
func (d *ClusterDeletion) Setbacks() (list []*Point) {
	for _, part := range d.Parts {
		n := len(part.Goes)
		if d.Scope == SinceFork && n > 0 && order(part.Goes[n-1].Head, part.rival.Head) > 0 && !slices.Contains(list, part.rival) {
			list = append(list, part.rival)
		}
	}
	slices.SortFunc(list, func(a, b *Point) int { return order(a.Head, b.Head) })
	return list
}

// Includes reports whether d takes all backups that a later plan does.
func (d *ClusterDeletion) Includes(later *ClusterDeletion) bool {
	goes := map[string]bool{}
	for _, part := range d.Parts {
		for _, p := range part.Goes {
			goes[p.Head.Origin] = true
		}
	}
	return !slices.ContainsFunc(later.Parts, func(part *FolderPart) bool {
		return slices.ContainsFunc(part.Goes, func(p *Point) bool { return !goes[p.Head.Origin] })
	})
}

// selector also takes the cluster's unfinished backups in a bucket, which no folder lists.
func (d *ClusterDeletion) selector(part *FolderPart) selector {
	return func(h *backup.Head, _ time.Time, _ bool) bool {
		if h == nil || backup.ClusterOf(h.Origin) != d.Cluster {
			return false
		}
		return !has(part.Stays, h.Origin) && (has(part.Goes, h.Origin) || d.Scope != Surplus)
	}
}

// CheckUnheld fails with ErrHeld if a command reads one of the backups that go.
func (d *ClusterDeletion) CheckUnheld(ctx context.Context, a Archive) error {
	for _, part := range d.Parts {
		if len(part.Goes) == 0 {
			continue
		}
		if err := a.(deleter).checkUnheld(ctx, part.Folder.Key, d.selector(part)); err != nil {
			return err
		}
	}
	return nil
}

// Do deletes the backups from the archive that d was planned for, which is open for writing. It
// calls done after each folder. One folder's failure does not affect the others.
func (d *ClusterDeletion) Do(ctx context.Context, a Archive, done func(key string, deleted, locked int, err error)) error {
	to := a.(deleter)
	for _, part := range d.Parts {
		if len(part.Goes) == 0 {
			continue
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		deleted, locked, err := to.delete(ctx, part.Folder.Key, d.selector(part))
		for more := deleted; more > 0 && errors.Is(err, ErrUnmerged); deleted += more { // each merge may make room for another
			more, locked, err = to.delete(ctx, part.Folder.Key, d.selector(part))
		}
		done(part.Folder.Key, deleted, locked, err)
	}
	return d.tidy(ctx, to)
}

// tidy deletes the parents that nothing needs any more, since in a bucket no other cluster's run
// would. If the cluster has no backups left, its catalogs go too, or it would remain an heir.
func (d *ClusterDeletion) tidy(ctx context.Context, a deleter) error {
	all, err := a.Folders()
	if err == nil {
		err = relistHolds(ctx, a, holdPrefix)
	}
	notes, failed := a.NoteNames(ctx)
	if err = cmp.Or(err, failed); err != nil {
		return err
	}
	holds := correctHolds(notes, nil)
	for _, f := range unusedParents(a, d.Cluster, all, nil, func(p *Point) bool { return hasHold(holds, p.Head.Origin) }) {
		if f.cluster() == d.Cluster && err == nil {
			_, err = a.Thin(ctx, f.Key, f.Points, make([]bool, len(f.Points)))
		}
	}
	if _, left := lastBackups(all)[d.Cluster]; left || slices.ContainsFunc(all, func(f *Folder) bool { return f.partial || len(f.lost) > 0 }) {
		return err
	}
	prefixes := map[string]bool{catalogsOf(d.Cluster): true}
	for _, part := range d.Parts {
		for _, p := range part.Goes {
			prefix, _ := splitCatalogName(p.Head.Catalog) // a user's own
			prefixes[prefix] = true
		}
	}
	for _, name := range notes {
		if prefix, _ := splitCatalogName(name); prefixes[prefix] && prefix != "" && err == nil {
			err = a.DeleteNote(ctx, name)
		}
	}
	return err
}
