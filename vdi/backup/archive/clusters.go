package archive

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A VDI that is restored into another cluster continues its folder. The archive cannot tell a
// disaster from a drill, after which the first cluster is still at work. So (B11):
//
//   - The first cluster takes its folder back with its next run, and the other one gets a new one.
//   - No run deletes the backups of another cluster that is still active.
//   - A restore does not choose between two clusters that have continued a VDI (forks.go).
//   - Nor does it take another cluster's VDI for one that its own has deleted or renamed.

// activeFor is how long after its last backup a cluster counts as active. No shorter silence tells
// a disaster from a holiday, so only a person ends it sooner (clusterdelete.go).
const activeFor = 32 * 24 * time.Hour

// Cluster is the ID of the cluster that made the backup.
func (p *Point) Cluster() string { return backup.ClusterOf(p.Head.Origin) }

// lastBackups returns the time of each cluster's newest backup.
func lastBackups(all []*Folder) map[string]time.Time {
	last := map[string]time.Time{}
	for _, f := range called(all, "") {
		for _, p := range f.heads {
			if p.Head.Taken.After(last[p.Cluster()]) {
				last[p.Cluster()] = p.Head.Taken
			}
		}
	}
	return last
}

// outlived reports whether other clusters have long continued without this one.
func outlived(last map[string]time.Time, cluster string) bool {
	for _, t := range last {
		if t.Sub(last[cluster]) > activeFor {
			return true
		}
	}
	return false
}

// forkedFrom returns a cluster's last backup in a folder, if a VDI of another cluster has continued
// the folder only since then.
func (f *Folder) forkedFrom(cluster string) *backup.Head {
	for i, p := range slices.Backward(f.heads) {
		if p.Cluster() != cluster {
			continue
		}
		if slices.ContainsFunc(f.heads[:i+1], func(q *Point) bool { return q.Head.VDI == f.latest().VDI }) {
			return nil
		}
		return p.Head
	}
	return nil
}

func keptBy(rule retain.Rule, points []*Point) map[*Point]bool {
	times, kept := make([]time.Time, len(points)), map[*Point]bool{}
	for i, p := range points {
		times[i] = p.Head.Taken
	}
	for i, keep := range rule.Keep(time.Now(), times) {
		kept[points[i]] = keep
	}
	return kept
}

// applyRule returns which of a VDI's backups stay in a run of the cluster here, and those that stay
// only for the sake of other active clusters. Their backups displace none of this cluster's. The
// backup from which another cluster first took over always stays, because it shows who came first.
// last is as from lastBackups.
func applyRule(rule retain.Rule, points []*Point, here string, last map[string]time.Time) (keep []bool, spared []*Point) {
	other := func(p *Point) bool { return p.Cluster() != here && time.Since(last[p.Cluster()]) < activeFor }
	own, together := keptBy(rule, slices.DeleteFunc(slices.Clone(points), other)), keptBy(rule, points)
	later := map[string]bool{}
	keep = make([]bool, len(points))
	for i, p := range slices.Backward(points) {
		if other(p) && !together[p] && later[p.Cluster()] { // a cluster's last backup stays anyway
			spared = append(spared, p)
		}
		keep[i], later[p.Cluster()] = own[p] || other(p), true
	}
	seen := map[[2]string]bool{}
	for i := 1; i < len(points); i++ {
		takeover := [2]string{points[i-1].Head.VDI, points[i].Cluster()} // a failback makes a new VDI
		if !seen[takeover] && points[i-1].Cluster() == here && points[i].Cluster() != here {
			keep[i-1], seen[takeover] = true, true
		}
	}
	return keep, spared
}

// oneCluster narrows the backups that a name may mean to those of the cluster here, if it has any.
func oneCluster(list []candidate, here string) ([]candidate, error) {
	for i, own := range slices.Backward(list) {
		if own.point == nil || own.point.Cluster() != here {
			continue
		}
		for _, c := range slices.Backward(list[i+1:]) {
			if c.point != nil && c.folder == own.folder && stamp(c.taken) != stamp(own.taken) {
				return nil, questionf("cluster %s has made a newer backup of this VDI than this cluster: "+
					"`--at %s` selects this cluster's, and `--at %s` the other one's", c.point.Cluster(), stamp(own.taken), stamp(c.taken))
			}
		}
		return slices.DeleteFunc(list, func(c candidate) bool {
			if c.point != nil {
				return c.point.Cluster() != here
			}
			return len(c.folder.ofCluster(here).lost) == 0
		}), nil
	}
	clusters := map[string]bool{}
	var keys []string
	for _, c := range list {
		if key := backup.Quote(c.folder.Key + "/"); c.folder.cluster() != "" && !slices.Contains(keys, key) {
			clusters[c.folder.cluster()], keys = true, append(keys, key)
		}
	}
	switch {
	case len(clusters) < 2:
		return list, nil
	case !clusters[here]:
		return nil, questionf("VDIs of several clusters have this name: in its place, name one of the folders %s", strings.Join(keys, " "))
	}
	return slices.DeleteFunc(list, func(c candidate) bool { return c.folder.cluster() != here }), nil
}

// otherCluster returns a warning if a command has chosen the backups of one of several clusters,
// and that is not the cluster here. Otherwise it returns "".
func otherCluster(all []*Folder, chosen, here string) string {
	if chosen == here || len(lastBackups(all)) < 2 {
		return ""
	}
	return fmt.Sprintf("several clusters have backed up to this target, and this data comes from cluster %s", chosen)
}

// ownNamesake returns a folder in which the cluster here has, or may have lost, a backup that it
// made under a name up to a time. Otherwise it returns nil.
func ownNamesake(all []*Folder, name string, at time.Time, here string) *Folder {
	own := func(p *Point) bool {
		return p.Head.Disk == name && p.Cluster() == here && !p.Head.Taken.Truncate(time.Second).After(at)
	}
	for _, f := range slices.Backward(all) {
		if !f.isParent() && (slices.ContainsFunc(f.heads, own) || f.mayHold(name)) {
			return f
		}
	}
	return nil
}

// rivals reports whether p, the plan of another cluster, has a newer backup of a selected VDI than
// the destination's own plan, or would take the place of a VDI that the destination has lost.
func (p *Plan) rivals(own *Plan, all []*Folder, sel Selection) bool {
	f, newest := newFilter(sel.Patterns), map[string]*backup.Head{}
	for _, it := range slices.Concat(own.Deleted, own.Items) {
		newest[it.Name] = it.head
	}
	return slices.ContainsFunc(p.Items, func(it *Item) bool {
		if it.head == nil || !f.matches(it.Name) {
			return false
		}
		return newest[it.Name] != nil && order(it.head, newest[it.Name]) > 0 ||
			sel.Into.Working(it.Name) == nil && ownNamesake(all, it.Name, sel.At, own.Cluster) != nil
	})
}

// original returns the backup from which a VDI was restored under its own name, or the last one
// that the other site of its mirror has made. If the archive lacks the restored backup, the last
// one of that cluster and name stands in for it, unless the VDI is an unused copy in a second
// cluster. The Link is zero if there is none of these.
func (v *Subject) original(all []*Folder) (l Link, restored bool) {
	mirrored := v.m.MirrorOf(v.work) != nil
	for _, f := range all {
		for _, p := range f.heads {
			if p.Head.Disk != v.Name || f.isParent() {
				continue
			}
			if s := v.snapshotOf(p.Head); s != nil && s.Origin != "" {
				return Link{f, p}, !mirrored
			}
			_, received := v.arrivalFrom(p.Cluster())
			if p.Head.Mirror != "" && (mirrored || received) {
				l, restored = Link{f, p}, false
			} else if !mirrored && p.Cluster() != backup.ClusterOf(v.m.Cluster) && received && !backup.Unopened(v.work) {
				l, restored = Link{f, p}, true
			}
		}
	}
	return l, restored
}
