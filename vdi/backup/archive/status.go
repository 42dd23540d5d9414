package archive

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// One command reports up to recordMax backups, and a backup waits for it at most until the
	// first one that ends after recordEvery.
	recordMax     = 500
	recordEvery   = 10 * time.Second
	recordTimeout = 15 * time.Second
)

// recorder reports good backups to their cluster (state.VDI.LastBackup). A tenant's are not
// reported: they would hide from the operators that their own backups are late.
type recorder struct {
	cluster staging.Cluster
	warn    func(string)
	waiting []state.VidGen
	last    time.Time
	failed  bool // it has warned
}

func (r *recorder) add(ctx context.Context, snap *state.VDI) {
	r.waiting = append(r.waiting, state.VidGen{Vid: snap.Vid, Gen: snap.Gen})
	if len(r.waiting) >= recordMax || time.Since(r.last) >= recordEvery {
		r.flush(ctx)
	}
}

// flush also works after an interruption. A failure leaves the backups as good as they are.
func (r *recorder) flush(ctx context.Context) {
	list := r.waiting
	r.waiting, r.last = nil, time.Now()
	if len(list) == 0 || r.cluster.Client.Map().ViewerTenant() != "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordTimeout)
	defer cancel()
	if _, err := r.cluster.Do(ctx, state.Command{BackedUp: &state.BackedUp{Snapshots: list}}); err != nil && !r.failed {
		r.failed = true
		r.warn(fmt.Sprintf("the cluster could not record the time of the last backups: %v", err))
	}
}

// recordRestored lets the alarms about late backups continue for a VDI that has taken the place of
// its original.
func recordRestored(ctx context.Context, to *backup.Target, h *backup.Head, name string) {
	if v := newSubject(to.Client.Map(), name); name == h.Disk && v.snapshotOf(h) != nil {
		good := &recorder{cluster: staging.On(to.Client, to.Propose), warn: to.Warn, last: time.Now(), failed: to.Warn == nil}
		good.add(ctx, v.snapshotOf(h))
		good.flush(ctx)
	}
}

// Newest returns the backup by which a folder is late, or nil. While the cluster of m, which may be
// nil, still has the folder's first VDI, the backups of a drill do not count.
func (f *Folder) Newest(m *state.Map) *Point {
	points := f.Points
	if m != nil {
		here := backup.ClusterOf(m.Cluster)
		if h := f.forkedFrom(here); h != nil && lives(m, h) {
			points = f.ofCluster(here).Points
		}
	}
	if len(points) == 0 {
		return nil
	}
	return points[len(points)-1]
}

// NeverBackedUp returns the VDIs that are mirrored or have existed for longer than age, expect a
// backup, and have none in any archive. It returns none unless the folders are an archive of this
// cluster.
func NeverBackedUp(m *state.Map, folders []*Folder, age time.Duration) (names []string) {
	here, known := backup.ClusterOf(m.Cluster), map[string]bool{}
	if !slices.ContainsFunc(folders, func(f *Folder) bool { return f.cluster() == here }) {
		return nil
	}
	for _, f := range folders {
		if h := f.latest(); h != nil && h.VDI != "" {
			known[h.VDI] = true
		} else {
			known[f.Name] = true
		}
	}
	for _, name := range vdiNames(m) {
		v := newSubject(m, name)
		old := func(s *state.VDI) bool { return time.Since(s.Created) > age }
		inArchive := known[name] || slices.ContainsFunc(v.identities(), func(id string) bool { return known[id] })
		// Rounds keep replacing a mirrored VDI and its snapshots, so its age is unknown.
		due := old(v.work) || slices.ContainsFunc(v.snaps, old) || m.MirrorOf(v.work) != nil
		if v.work.ExpectsBackup() && v.work.LastBackup.IsZero() && !inArchive && due {
			names = append(names, name)
		}
	}
	return names
}

// Retired returns those of the folders that expect no more backups, because their VDI was deleted,
// has the setting backup=false, has a newer folder, or has a successor in another cluster. m may be
// nil. For the folders of its cluster it decides, since it is newer than the catalog.
func Retired(ctx context.Context, a Notes, folders []*Folder, m *state.Map) (map[*Folder]bool, error) {
	byCluster, retired := map[string][]*Folder{}, map[*Folder]bool{}
	for _, f := range folders {
		if f.latest() != nil {
			byCluster[f.cluster()] = append(byCluster[f.cluster()], f)
		}
	}
	catalogs, err := readCatalogs(ctx, a, folders)
	if err != nil {
		return nil, err
	}
	succeeded := map[string]bool{}
	for _, c := range catalogs {
		for _, e := range c.VDIs {
			succeeded[e.Succeeds] = true
		}
	}
	for cluster, list := range byCluster {
		c := cmp.Or(catalogs[catalogsOf(cluster)], &catalog{})
		found, expects := c.finder(), expectations(m, cluster)
		former := formerFolders()
		slices.SortStableFunc(list, func(a, b *Folder) int { return order(b.latest(), a.latest()) })
		for _, f := range list {
			it := &Item{Name: f.Name, head: f.latest()}
			if e := found(it); !f.isParent() && former(it, e) {
				retired[f] = true
			} else if expects != nil {
				retired[f] = !expects(it, e)
			} else {
				retired[f] = c.deleted(it, e, Latest) || e != nil && e.Exempt || succeeded[f.latest().Origin]
			}
		}
	}
	// A VDI may be deleted before its first backup. Its folder does not say which cluster had it.
	alone := m != nil && m.Access.Viewer == "" && len(byCluster) == 1 && byCluster[backup.ClusterOf(m.Cluster)] != nil
	for _, f := range folders {
		if alone && f.waiting && len(f.heads)+len(f.lost) == 0 {
			retired[f] = m.Working(f.Name) == nil
		}
	}
	if m != nil && len(byCluster) > 1 { // other clusters' folders of VDIs that this one has backed up since
		k, here := newForks(folders, catalogs, Latest), backup.ClusterOf(m.Cluster)
		for f := range retired {
			retired[f] = retired[f] || f.cluster() != here && k.continuedBy(here, f)
		}
	}
	return retired, nil
}

// expectations returns a function that reports whether a cluster has an item's VDI and expects
// backups of it. It returns nil unless m is that cluster's whole map.
func expectations(m *state.Map, cluster string) func(*Item, *entry) bool {
	if m == nil || m.Access.Viewer != "" || backup.ClusterOf(m.Cluster) != cluster {
		return nil
	}
	byID := map[string]*state.VDI{}
	for _, name := range vdiNames(m) {
		for _, id := range newSubject(m, name).identities() {
			byID[id] = m.Working(name)
		}
	}
	return func(it *Item, e *entry) bool {
		ids := []string{it.head.VDI}
		if e != nil {
			ids = append(ids, e.IDs...)
		}
		for _, id := range ids {
			if v := byID[id]; v != nil {
				return v.ExpectsBackup()
			}
		}
		if e != nil && !e.Deleted.IsZero() {
			return false
		}
		// Until the next run, a namesake counts as the VDI, unless NeverBackedUp reports it.
		// A backup without an identity may also belong to a VDI that was renamed.
		if v := m.Working(it.Name); v != nil {
			return v.ExpectsBackup() && (it.head.VDI == "" || !v.LastBackup.IsZero())
		}
		return it.head.VDI == "" && lives(m, it.head)
	}
}
