package archive

import (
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

// recorder reports good backups to their cluster (state.VDI.LastBackup).
type recorder struct {
	cluster *staging.Disk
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
	if len(list) == 0 || !r.cluster.Client.Map().AtLevel(3) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordTimeout)
	defer cancel()
	if _, err := r.cluster.Do(ctx, state.Command{BackedUp: &state.BackedUp{Snapshots: list}}); err != nil && !r.failed {
		r.failed = true
		r.warn(fmt.Sprintf("the cluster could not record the time of the last backups: %v", err))
	}
}

// NeverBackedUp returns the VDIs that have existed for longer than age, expect a backup, and have
// none in any archive. It returns none unless the folders are an archive of this cluster, and the
// cluster is at level 3.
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
		if v.work.ExpectsBackup() && v.work.LastBackup.IsZero() && !inArchive && (old(v.work) || slices.ContainsFunc(v.snaps, old)) {
			names = append(names, name)
		}
	}
	return names
}
