package archive

import (
	"context"
	"errors"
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
	if m := r.cluster.Client.Map(); len(list) == 0 || !m.AtLevel(3) || m.ViewerTenant() != "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordTimeout)
	defer cancel()
	if _, err := r.cluster.Do(ctx, state.Command{BackedUp: &state.BackedUp{Snapshots: list}}); err != nil && !r.failed {
		r.failed = true
		r.warn(fmt.Sprintf("the cluster could not record the time of the last backups: %v", err))
	}
}

// NeverBackedUp returns the VDIs that are mirrored or have existed for longer than age, expect a
// backup, and have none in any archive. It returns none unless the folders are an archive of this
// cluster, and the cluster is at level 3.
func NeverBackedUp(m *state.Map, folders []*Folder, age time.Duration) (names []string) {
	here, known := backup.ClusterOf(m.Cluster), map[string]bool{}
	if !m.AtLevel(3) || !slices.ContainsFunc(folders, func(f *Folder) bool { return f.cluster() == here }) {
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

// Retired returns those of the folders that expect no more backups, because their VDI was deleted
// or has the setting backup=false. m may be nil. For the folders of its cluster it decides, since
// it is newer than the catalog.
func Retired(ctx context.Context, a Notes, folders []*Folder, m *state.Map) (map[*Folder]bool, error) {
	byCluster, retired := map[string][]*Folder{}, map[*Folder]bool{}
	for _, f := range folders {
		if f.latest() != nil {
			byCluster[f.cluster()] = append(byCluster[f.cluster()], f)
		}
	}
	for cluster, list := range byCluster {
		c, _, err := readCatalog(ctx, a, cluster)
		if err != nil && !errors.Is(err, backup.ErrDamaged) {
			return nil, err
		}
		if c == nil {
			c = &catalog{}
		}
		found, expects := c.finder(), expectations(m, cluster)
		for _, f := range list {
			it := &Item{Name: f.Name, head: f.latest()}
			if e := found(it); expects != nil {
				retired[f] = !expects(it, e)
			} else {
				retired[f] = c.deleted(it, e, Latest) || e != nil && e.Exempt
			}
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
			return v.ExpectsBackup() && (it.head.VDI == "" || !m.AtLevel(3) || !v.LastBackup.IsZero())
		}
		return it.head.VDI == "" && lives(m, it.head)
	}
}
