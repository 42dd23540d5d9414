package archive

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// DefaultRule is the retention rule with which a new archive begins.
const DefaultRule = "24 hourly, 7 daily, 4 weekly"

// retention is the rule that a catalog records for one VDI. Each VDI has its own, because runs for
// different VDIs may share an archive. A rule is applied only to backups that were made under it,
// or for which a person has named it (H6).
type retention struct {
	Rule string `json:"rule"`
	// Serial rises with each change. A VDI that several clusters or users have backed up is in
	// several catalogs, and the highest counts.
	Serial uint64 `json:"serial"`
}

func (a retention) orLater(b retention) retention {
	if b.Serial > a.Serial {
		return b
	}
	return a
}

// ruleOf reads a recorded rule. One that is missing, or that this release cannot read, keeps all.
func ruleOf(text string) retain.Rule {
	rule, _ := retain.Parse(text)
	return rule
}

// Rules returns the retention rule that the archive records for each of some folders, or "".
func Rules(ctx context.Context, a Notes, folders []*Folder) (map[*Folder]string, error) {
	catalogs, err := readCatalogs(ctx, a, folders)
	recorded, rules := recordedRules(catalogs), map[*Folder]string{}
	for _, f := range folders {
		if h := f.latest(); h != nil {
			rules[f] = recorded[h.VDI].Rule
		}
	}
	return rules, err
}

// recordedRules returns the rules in catalogs, by the VDIs' identities.
func recordedRules(catalogs map[string]*catalog) map[string]retention {
	rules := map[string]retention{}
	for _, c := range catalogs {
		for _, e := range c.VDIs {
			for _, id := range e.IDs {
				rules[id] = rules[id].orLater(e.Keep)
			}
		}
	}
	return rules
}

// archiveRule returns the rule for VDIs that have no backup yet, or "". A run for only some VDIs
// does not set it.
func (r *Run) archiveRule(m *state.Map, recorded, inherited string, jobs []*job) string {
	included := map[string]bool{}
	for _, j := range jobs {
		included[j.Name] = true
	}
	all, _ := Select(m, nil)
	rule := cmp.Or(r.Keep.String(), recorded)
	if slices.ContainsFunc(all, func(name string) bool { return !included[name] }) {
		rule = recorded
	}
	if rule == "" && r.FollowArchive {
		return inherited
	}
	return rule
}

// inheritedRule is the archive's rule for a cluster that has no backups in it yet: the one on which
// the other clusters agree, or DefaultRule if there are none. Otherwise it is "".
func inheritedRule(m *state.Map, catalogs map[string]*catalog, all []*Folder) string {
	var rules []string
	for cluster := range lastBackups(all) {
		c := catalogs[catalogsOf(cluster)]
		if c == nil || cluster == backup.ClusterOf(m.Cluster) {
			return ""
		}
		rules = append(rules, c.Keep)
	}
	switch len(slices.Compact(rules)) {
	case 0:
		return DefaultRule
	case 1:
		return rules[0]
	}
	return ""
}

// chooseRule decides which rule the catalog records for a job's VDI. first is the archive's.
func (r *Run) chooseRule(j *job, all []*Folder, recorded map[string]retention, first string) {
	if j.work == nil {
		return
	}
	var known retention
	for _, id := range j.identities() {
		known = known.orLater(recorded[id])
	}
	if n := len(j.points); n > 0 && known.Serial == 0 && j.points[n-1].Cluster() == backup.ClusterOf(j.m.Cluster) {
		known = recorded[j.points[n-1].Head.VDI] // it had another identity before a rollback
	}
	own := func(p *Point) bool { return slices.Contains(j.identities(), p.Head.VDI) }
	if known.Serial == 0 && !slices.ContainsFunc(j.points, own) {
		if l, restored := j.original(all); l.Point != nil {
			if known, first = recorded[l.Point.Head.VDI], ""; restored {
				j.succeed(l.Folder.ofCluster(l.Point.Cluster()))
			}
		}
	} else if backup.Original(j.work) != "" { // a copy in a second cluster may be in use by now
		if l, restored := j.original(all); restored {
			j.succeed(l.Folder.ofCluster(l.Point.Cluster()))
		}
	}
	rule := cmp.Or(r.Keep.String(), known.Rule)
	if rule == "" && r.FollowArchive && j.Err == nil && len(j.points) == 0 {
		rule = first
	}
	if j.keep = known; rule != known.Rule {
		j.keep = retention{rule, known.Serial + 1}
	}
}

// rule returns the rule that this run applies, given the one that the archive records.
func (r *Run) rule(recorded string) retain.Rule {
	if r.FollowArchive && r.Keep == (retain.Rule{}) {
		return ruleOf(recorded)
	}
	return r.Keep
}

// warnOfNoRule names the VDIs whose backups accumulate.
func (r *Run) warnOfNoRule(jobs []*job) {
	jobs = slices.DeleteFunc(healthy(jobs), func(j *job) bool { return r.rule(j.keep.Rule) != retain.Rule{} })
	if !r.FollowArchive || len(jobs) == 0 {
		return
	}
	which := jobs[0].Name
	if len(jobs) > 1 {
		which += " and " + units.Count(len(jobs)-1, "other VDI", "other VDIs")
	}
	r.warn(fmt.Sprintf("the archive records no retention rule for %s, so old backups are not deleted; "+
		"name your rule with --keep, or with BACKUP_KEEP for the timer", which))
}

// warnOfReaders explains, once, the space that a VDI's readers take. A full target also lacks that
// of the deleted files which they have open.
func (r *Run) warnOfReaders(j *job, full bool) {
	if j.held > 0 {
		r.warn(fmt.Sprintf("%s: %s beyond the rule, for a restore or `sheep backup serve`, until a run finds that no such command is reading this VDI's backups",
			j.Name, units.Count(j.held, "backup stays", "backups stay")))
	} else if j.read && full {
		r.warn(j.Name + ": a restore or `sheep backup serve` is reading its backups, and may keep the space of deleted ones: end that command")
	}
	j.held, j.read = 0, j.read && !full && j.held == 0
}

// reportDeleted tells the caller which of the points that need not be kept are gone.
func (r *Run) reportDeleted(ctx context.Context, j *job, points []*Point, keep []bool) {
	if r.Deleted == nil {
		return
	}
	left, err := r.To.Points(ctx, j.Key)
	if err != nil {
		r.warn(fmt.Sprintf("%s: old backups were deleted, but the remaining ones cannot be listed: %v", j.Name, err))
		return
	}
	var taken []time.Time
	for i, p := range points {
		if !keep[i] && !has(left, p.Head.Origin) {
			taken = append(taken, p.Head.Taken)
		}
	}
	if len(taken) > 0 {
		r.Deleted(j.Name, r.rule(j.keep.Rule), taken)
	}
}
