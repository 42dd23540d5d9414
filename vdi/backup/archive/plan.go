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

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Latest is later than all backups. It selects the one that was made last, whatever its clock said.
var Latest = time.Unix(1<<40, 0)

// Selection says what to restore.
type Selection struct {
	At       time.Time  // zero: Latest
	Cluster  string     // the beginning of a cluster's ID; "": the archive's only cluster
	Patterns []string   // names or patterns of VDIs; none: all
	Into     *state.Map // of the destination, which helps to choose among clusters; may be nil
}

// Plan lists the VDIs that one cluster had at a time, with their newest backups up to then.
type Plan struct {
	Cluster string
	Items   []*Item  // sorted by name
	Deleted []*Item  // VDIs that were deleted by then, and are not restored
	Skipped []string // VDIs that expect a backup, and that no run has included
	Config  *Config  // nil: the archive has none
	// Doubt, if not nil, says why the archive cannot tell which VDIs were deleted. If there is a
	// Config all the same, it and the list of VDIs come from an earlier run.
	Doubt error
	// Warning, if not "", says that the plan has chosen among several clusters.
	Warning string

	from    Source
	at      time.Time
	parents map[string]Link
}

// Item is one VDI of a Plan.
type Item struct {
	Name string
	Link       // Point may be nil if Err is set
	Err  error // why it cannot be restored

	head *backup.Head // of Point, or else of the folder's last backup; may be nil
}

// ClustersError says that a Selection does not name exactly one of an archive's clusters.
type ClustersError struct {
	Plans []*Plan // of the clusters to choose from
	// Remedy continues a message with the commands that end the question, or is "".
	Remedy string
}

func (e *ClustersError) Error() string {
	var list []string
	for _, p := range e.Plans {
		var names []string
		var newest time.Time
		for _, it := range p.Items {
			if names = append(names, it.Name); it.head != nil && it.head.Taken.After(newest) {
				newest = it.head.Taken
			}
		}
		if len(names) > 3 {
			names = append(names[:3], fmt.Sprintf("%d more", len(names)-3))
		}
		list = append(list, fmt.Sprintf("%s (%s; last backup %s)", p.Cluster, strings.Join(names, ", "), stamp(newest)))
	}
	return "the archive has backups of these clusters: " + strings.Join(list, ", ")
}

// NewPlan reads an archive and decides what to restore.
func NewPlan(ctx context.Context, a Source, sel Selection) (*Plan, error) {
	if sel.At.IsZero() {
		sel.At = Latest
	}
	all, err := a.Folders()
	if err != nil {
		return nil, err
	}
	folders, clusters := called(all, ""), map[string]bool{}
	for _, f := range folders {
		for _, p := range f.heads {
			clusters[backup.ClusterOf(p.Head.Origin)] = true
		}
	}
	var plans []*Plan
	for _, cluster := range slices.Sorted(maps.Keys(clusters)) {
		p := &Plan{Cluster: cluster, from: a, at: sel.At, parents: parentsByOrigin(all)}
		if err := p.fill(ctx, folders, sel.At); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(slices.Concat(p.Items, p.Deleted), func(it *Item) bool { return it.head != nil }) {
			plans = append(plans, p)
		}
	}
	k, here := readForks(ctx, a, all, sel.At), ""
	if sel.Into != nil {
		here = backup.ClusterOf(sel.Into.Cluster)
	}
	if len(plans) == 0 {
		return nil, missingf("there is no backup%s", upTo(sel.At))
	}
	p := onePlan(plans, sel, k)
	rival := func(own *Plan) bool { return own != p && own.Cluster == here && p.rivals(own, all, sel) }
	switch {
	case p == nil && sel.Cluster != "":
		return nil, &ClustersError{Plans: plans}
	case p == nil || sel.Cluster == "" && (k.contested(p, sel) || slices.ContainsFunc(plans, rival)):
		return nil, &ClustersError{plans, questionRemedy(ctx, a, here, sel.Patterns)}
	case sel.Cluster == "" && sel.Into != nil:
		p.Warning = otherCluster(all, p.Cluster, here)
	}
	if err := p.narrow(sel); err != nil {
		return p, err
	}
	return p, p.refuseOutdated(ctx, all, sel)
}

// refuseOutdated fails the items of which the destination has made a newer backup. A VDI that it
// has is left alone anyway, or continued from the backup that an earlier command has chosen.
func (p *Plan) refuseOutdated(ctx context.Context, all []*Folder, sel Selection) error {
	newer, err := findLacking(ctx, p.from, all, sel.Into)
	if err != nil || sel.Into == nil {
		return err
	}
	for _, it := range p.Items {
		if it.Err == nil && sel.Into.Working(it.Name) == nil {
			it.Err = newer.confirm(it.Link, it.Name, sel.At)
		}
	}
	return nil
}

// onePlan picks the cluster, or returns nil. Unless the selection names it, each of these rules in
// turn narrows the choice, if any cluster meets it:
//
//  1. It has the VDIs that the patterns name.
//  2. Not all of them have been deleted, or restored into a cluster that continues their backups.
//  3. It is not the destination, or the destination lacks one of them.
func onePlan(plans []*Plan, sel Selection, k *forks) *Plan {
	fit := slices.DeleteFunc(slices.Clone(plans), func(p *Plan) bool { return !strings.HasPrefix(p.Cluster, sel.Cluster) })
	prefer := func(rule func(p *Plan, selected []*Item, complete bool) bool) {
		rest := slices.DeleteFunc(slices.Clone(fit), func(p *Plan) bool {
			f := newFilter(sel.Patterns)
			selected := slices.DeleteFunc(slices.Clone(p.Items), func(it *Item) bool { return it.head == nil || !f.matches(it.Name) })
			return !rule(p, selected, f.unused() == "")
		})
		if len(rest) > 0 && sel.Cluster == "" {
			fit = rest
		}
	}
	prefer(func(_ *Plan, _ []*Item, complete bool) bool { return complete })
	prefer(func(p *Plan, selected []*Item, _ bool) bool {
		return slices.ContainsFunc(selected, func(it *Item) bool {
			last := itemAt(it.Folder, it.Folder, sel.At)
			return last.head == nil || backup.ClusterOf(last.head.Origin) == p.Cluster && !k.handedOver(it.Folder)
		})
	})
	prefer(func(p *Plan, selected []*Item, _ bool) bool {
		return sel.Into == nil || p.Cluster != backup.ClusterOf(sel.Into.Cluster) ||
			slices.ContainsFunc(selected, func(it *Item) bool { return sel.Into.Working(it.Name) == nil })
	})
	if len(fit) != 1 {
		return nil
	}
	return fit[0]
}

// upTo ends a message about the backups up to a time.
func upTo(at time.Time) string {
	if at.Equal(Latest) {
		return ""
	}
	return " up to that time"
}

// ofCluster returns the part of a folder that a cluster made, with the files that have no head.
func (f *Folder) ofCluster(cluster string) *Folder {
	other := func(p *Point) bool { return p != nil && backup.ClusterOf(p.Head.Origin) != cluster }
	part := &Folder{Key: f.Key, Name: f.Name, Points: slices.DeleteFunc(slices.Clone(f.Points), other), heads: slices.DeleteFunc(slices.Clone(f.heads), other)}
	if len(part.heads) > 0 || len(f.heads) == 0 {
		part.lost = slices.DeleteFunc(slices.Clone(f.lost), func(l loss) bool { return other(l.point) })
	}
	return part
}

// itemAt chooses among the backups in a part of a folder. It returns nil if all are later.
func itemAt(f, part *Folder, at time.Time) *Item {
	_, p, err := choose([]*Folder{part}, at, "")
	it := &Item{Name: f.Name, Link: Link{f, p}, Err: err, head: part.latest()}
	if p != nil {
		it.head = p.Head
	} else if err == nil {
		return nil
	}
	if it.head != nil {
		it.Name = it.head.Disk
	}
	return it
}

// fill sorts the cluster's folders into Items and Deleted.
func (p *Plan) fill(ctx context.Context, folders []*Folder, at time.Time) error {
	c, names, err := readCatalog(ctx, p.from, catalogsOf(p.Cluster), folders)
	if err != nil && !errors.Is(err, backup.ErrDamaged) {
		return err
	}
	for i := len(names) - 1; c == nil && i >= 0; i-- { // as in a copy that was made during a run
		if c, _ = readCatalogNote(ctx, p.from, names[i]); c != nil {
			p.Doubt = err
		}
	}
	if c == nil {
		c, p.Doubt = &catalog{Since: Latest.Add(time.Second)}, cmp.Or(err, errors.New("no run has saved the list of VDIs"))
	}
	p.Config = c.configAt(at)
	var items []*Item
	bare := c.withoutBackups(folders)
	for _, f := range folders {
		it := itemAt(f, f.ofCluster(p.Cluster), at)
		if it == nil {
			continue
		}
		// Only the catalog can tell whose folder it is if no backup in it can be read.
		if i := slices.IndexFunc(bare, func(e entry) bool { return f.mayHold(e.Name) }); i >= 0 {
			if it.Name = bare[i].Name; c.deleted(it, &bare[i], at) {
				p.Deleted = append(p.Deleted, it)
				continue
			}
			if f.removed && bare[i].Exempt { // as in WithoutRemoved
				continue
			}
		} else if f.removed && p.Doubt == nil {
			continue
		}
		items = append(items, it)
	}
	slices.SortStableFunc(items, newestFirst)
	found, taken, former := c.finder(), map[string]bool{}, formerFolders()
	covered := map[*entry]bool{}
	for _, it := range items {
		e := found(it)
		if former(it, e) {
			continue
		}
		if it.head != nil && it.head.VDI == "" { // a copy that another cluster has taken back, and may have renamed
			restored := func(e entry) bool {
				return backup.ClusterOf(e.Succeeds) != p.Cluster && has(it.Folder.heads, e.Succeeds)
			}
			if i := slices.IndexFunc(c.VDIs, restored); i >= 0 {
				e, it.Name = &c.VDIs[i], c.VDIs[i].Name
			}
		}
		if taken[it.Name] && e != nil && !covered[e] { // renamed since its last backup
			it.Name = e.Name
		}
		undeleted := p.Doubt != nil && it.head != nil && (e == nil || it.head.Taken.After(e.Deleted))
		if c.deleted(it, e, at) && !undeleted || taken[it.Name] {
			p.Deleted = append(p.Deleted, it)
			continue
		}
		if it.Err == nil {
			_, it.Err = lineage(p.parents, it.Link)
		}
		p.Items, taken[it.Name], covered[e] = append(p.Items, it), true, true
	}
	for i := range c.VDIs {
		switch e := &c.VDIs[i]; {
		case covered[e] || !e.Deleted.IsZero() || !at.Equal(Latest): // it may not have existed then
		case e.Exempt:
		case p.Doubt != nil && taken[e.Name]: // by a VDI that the older catalog does not know
		case e.Included:
			p.Items = append(p.Items, &Item{Name: e.Name, Err: missingf("it has no backup")})
		default:
			p.Skipped = append(p.Skipped, e.Name)
		}
	}
	slices.SortStableFunc(p.Items, func(a, b *Item) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

// formerFolders returns a function that is given items, newest first, with their entries. It
// reports whether it has seen the VDI before. A VDI has an older folder in a copy of the archive
// that still has its former name, and where another cluster took the first one back.
func formerFolders() func(*Item, *entry) bool {
	type key struct {
		*entry
		cluster string // a rescued one may use an identity again
	}
	seen := map[key]bool{}
	return func(it *Item, e *entry) (former bool) {
		if it.head != nil && it.head.VDI != "" && e != nil {
			cluster, _ := splitOrigin(it.head.Origin)
			former, seen[key{e, cluster}] = seen[key{e, cluster}], true
		}
		return former
	}
}

func newestFirst(a, b *Item) int {
	switch {
	case a.head != nil && b.head != nil:
		return order(b.head, a.head)
	case a.head != nil:
		return 1
	case b.head != nil:
		return -1
	}
	return 0
}

// finder returns a function that finds an item's entry, or nil. Backups by earlier releases have no
// identity, and go by their name.
func (c *catalog) finder() func(*Item) *entry {
	byID, byName := c.byID(), map[string]int{}
	for i, e := range slices.Backward(c.VDIs) { // those that exist come first, and win
		byName[e.Name] = i
	}
	return func(it *Item) *entry {
		i, ok := byName[it.Name]
		if it.head != nil && it.head.VDI != "" {
			i, ok = byID(it.head.VDI, it.Name)
		}
		if !ok {
			return nil
		}
		return &c.VDIs[i]
	}
}

// deleted reports whether a run up to a time found that an item's VDI was gone.
func (c *catalog) deleted(it *Item, e *entry, at time.Time) bool {
	noticed := func(t time.Time) bool { return !t.IsZero() && !t.Truncate(time.Second).After(at) }
	if e != nil {
		return noticed(e.Deleted)
	}
	if it.head == nil {
		return false
	}
	_, gen := splitOrigin(it.head.Origin) // a later VDI is unknown because the catalog is out of date
	return gen <= c.Index && noticed(c.Since)
}

// narrow keeps the VDIs that match the patterns.
func (p *Plan) narrow(sel Selection) error {
	f := newFilter(sel.Patterns)
	other := func(it *Item) bool { return !f.matches(it.Name) }
	p.Items = slices.DeleteFunc(p.Items, other)
	unused := f.unused()
	p.Deleted = slices.DeleteFunc(p.Deleted, other)
	p.Skipped = slices.DeleteFunc(p.Skipped, func(name string) bool { return !f.matches(name) })
	switch {
	case len(p.Items) == 0 && len(p.Deleted) > 0:
		return ErrAllDeleted
	case unused != "":
		return missingf("there is no backup of %s%s", unused, upTo(sel.At))
	}
	return nil
}

// ErrAllDeleted comes with a Plan that has only deleted VDIs.
var ErrAllDeleted = missingf("all these VDIs had been deleted")
