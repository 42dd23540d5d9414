package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"reflect"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// catalog describes a cluster that backs up to an archive: which VDIs exist, and its configuration.
// A run writes it as the note catalog-CLUSTER-NUMBER when it has changed, and deletes the previous
// one. The note is JSON:
//
//	{"format": 1, "crc32c": OF THE NEXT MEMBER'S BYTES, "catalog": {…}}
type catalog struct {
	Since   time.Time `json:"since"` // of the first run that wrote a catalog
	Index   uint64    `json:"index"` // of the cluster map that it was made from
	VDIs    []entry   `json:"vdis"`
	Configs []*Config `json:"configs"` // oldest first, thinned out by the rule

	Keep string `json:"keep,omitempty"` // the retention rule for VDIs that have no backup yet

	// Number is that in the note's name, so that an older catalog cannot pass for it.
	Number uint64 `json:"number,omitempty"`
	// Lost names the catalog that was damaged or missing when this series began. Any other record
	// of its rules may be out of date.
	Lost string `json:"lost,omitempty"`
}

// entry is a VDI that exists, or a deleted one that a run has included.
type entry struct {
	Name     string    `json:"name"`
	IDs      []string  `json:"ids"`                // all that it has had (backup.Identity)
	Included bool      `json:"included,omitempty"` // in a run, which may have failed
	Exempt   bool      `json:"exempt,omitempty"`   // it has the setting backup=false
	Deleted  time.Time `json:"deleted,omitzero"`   // the time of the first run without it
	Keep     retention `json:"keep,omitzero"`
	// Succeeds is set for a restored VDI: the origin of its original's last backup at the time.
	Succeeds string `json:"succeeds,omitempty"`
	// Original is that VDI's identity, which outlasts the backup. Release 0.8 did not record it.
	Original string `json:"original,omitempty"`
	// Forked is the origin of the restored backup, if the original made another after the restore.
	Forked string `json:"forked,omitempty"`
}

const (
	catalogFormat = 1
	// lostCatalogTerm is how long runs keep a damaged catalog, which may become readable again. It
	// ends because a server that cannot deliver it delays each run.
	lostCatalogTerm = 7 * 24 * time.Hour
)

type sealedCatalog struct {
	Format  int             `json:"format"`
	Sum     uint32          `json:"crc32c"`
	Catalog json.RawMessage `json:"catalog"`
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (c *catalog) encode() ([]byte, error) {
	b, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	return json.Marshal(sealedCatalog{catalogFormat, crc32.Checksum(b, castagnoli), b})
}

func parseCatalog(b []byte) (*catalog, error) {
	var sealed sealedCatalog
	c := new(catalog)
	switch err := json.Unmarshal(b, &sealed); {
	case err == nil && sealed.Format > catalogFormat:
		return nil, backup.ErrNewer
	case err != nil || crc32.Checksum(sealed.Catalog, castagnoli) != sealed.Sum || json.Unmarshal(sealed.Catalog, c) != nil || slices.Contains(c.Configs, nil):
		return nil, backup.ErrDamaged
	}
	return c, nil
}

// ErrCatalog says that a run could not record which VDIs exist. A restore of all VDIs would then
// bring back deleted ones, and older settings.
var ErrCatalog = errors.New("the list of VDIs and the cluster's settings were not saved")

// updateCatalog records the cluster as m has it, and gives each job its retention rule.
//
// A user's view lacks the other users' VDIs, which would count as deleted. So that user gets a
// separate catalog, from which only the rules are ever read.
func (r *Run) updateCatalog(ctx context.Context, a Source, m *state.Map, all []*Folder, jobs []*job) error {
	viewer := m.Access.Viewer
	prefix := catalogsOf(backup.ClusterOf(m.Cluster) + viewer)
	old, names, err := readCatalog(ctx, a, prefix, all)
	r.catalog = slices.Max(append(slices.Clone(names), expectedCatalog(prefix, all)))
	lost := ""
	if errors.Is(err, backup.ErrDamaged) {
		r.warn(fmt.Sprintf("the list of VDIs, rules and settings: %v; this run replaces it", err))
		lost = r.catalog
	} else if err != nil {
		return err
	}
	now := time.Now()
	if good := healthy(jobs); len(good) > 0 {
		now = good[0].snap.Frozen // the clock that dates the backups
	}
	if old == nil {
		old = &catalog{Since: now}
	}
	before, _ := old.encode()
	old.Lost = cmp.Or(lost, old.Lost)
	if slices.Contains(names, old.Lost) && lost == "" {
		if found, err := readCatalogNote(ctx, a, old.Lost); err == nil { // it was put back
			old.recover(found)
		}
	}
	catalogs := map[string]*catalog{}
	if old.Lost == "" {
		if catalogs, err = readCatalogs(ctx, a, all); err != nil {
			return err
		}
	}
	catalogs[prefix] = old
	next := &catalog{Since: old.Since, Index: old.Index, Number: old.Number, Lost: old.Lost}
	next.Keep = r.archiveRule(m, old.Keep, inheritedRule(m, catalogs, all), jobs)
	rules := recordedRules(catalogs)
	for _, j := range jobs {
		r.chooseRule(j, all, rules, next.Keep)
	}
	if next.VDIs = old.entries(m, jobs, now); viewer == "" {
		next.Configs = addConfig(old.Configs, configOf(m, now), r.rule(next.Keep))
	}
	if after, _ := next.encode(); bytes.Equal(before, after) {
		names = names[:max(0, len(names)-1)]
	} else {
		_, number := splitCatalogName(r.catalog)
		next.Index, next.Number = m.Index, number+1
		err = writeCatalog(ctx, a, prefix, next)
		if viewer != "" && len(names) == 0 && errors.Is(err, fs.ErrPermission) {
			return nil
		} else if err != nil {
			return err
		}
		r.catalog = catalogName(prefix, next.Number)
	}
	for _, name := range names {
		if name == next.Lost && now.Sub(next.Since) < lostCatalogTerm {
			continue
		}
		if err := a.DeleteNote(ctx, name); err != nil && ctx.Err() == nil {
			r.warn(fmt.Sprintf("could not delete an outdated list of VDIs: %v", err))
		}
	}
	return nil
}

func writeCatalog(ctx context.Context, a Notes, prefix string, c *catalog) error {
	b, err := c.encode()
	if err != nil {
		return err
	}
	return a.WriteNote(ctx, catalogName(prefix, c.Number), b)
}

// recover takes from the lost catalog what has not been recorded again since.
func (c *catalog) recover(lost *catalog) {
	c.Since, c.Keep, c.Lost = lost.Since, cmp.Or(c.Keep, lost.Keep), lost.Lost
	c.Configs = append(lost.Configs, c.Configs...)
	index := c.byID()
	for _, e := range lost.VDIs {
		i := slices.IndexFunc(e.IDs, func(id string) bool { _, ok := index(id, e.Name); return ok })
		if i < 0 {
			c.VDIs = append(c.VDIs, e)
			continue
		}
		i, _ = index(e.IDs[i], e.Name)
		now := &c.VDIs[i]
		now.IDs, now.Succeeds = append(now.IDs, e.IDs...), cmp.Or(e.Succeeds, now.Succeeds)
		now.Original, now.Forked = cmp.Or(e.Original, now.Original), cmp.Or(e.Forked, now.Forked)
		now.Keep = retention{cmp.Or(now.Keep.Rule, e.Keep.Rule), now.Keep.Serial + e.Keep.Serial}
	}
}

// byID returns a function that finds an entry's position by any of its identities. The name decides
// among entries that have the same (Subject.sharesIdentity).
func (c *catalog) byID() func(id, name string) (int, bool) {
	index := map[string][]int{}
	for i, e := range c.VDIs {
		for _, id := range e.IDs {
			index[id] = append(index[id], i)
		}
	}
	return func(id, name string) (int, bool) {
		list := index[id]
		if len(list) == 0 {
			return 0, false
		}
		return list[max(0, slices.IndexFunc(list, func(i int) bool { return c.VDIs[i].Name == name }))], true
	}
}

// entries returns the catalog's entries, brought up to date.
func (c *catalog) entries(m *state.Map, jobs []*job, now time.Time) (list []entry) {
	included, index, seen := map[string]entry{}, c.byID(), map[int]bool{}
	for _, j := range jobs {
		included[j.Name] = entry{Included: true, Keep: j.keep, Succeeds: j.succeeds.Origin, Original: j.succeeds.VDI, Forked: j.forked}
	}
	for _, name := range vdiNames(m) {
		e := included[name]
		e.Name, e.IDs, e.Exempt = name, newSubject(m, name).identities(), !m.Working(name).ExpectsBackup()
		for _, id := range slices.Clone(e.IDs) {
			if i, ok := index(id, name); ok && !seen[i] {
				seen[i], e.IDs, e.Included = true, append(e.IDs, c.VDIs[i].IDs...), e.Included || c.VDIs[i].Included
				e.Keep, e.Succeeds = e.Keep.orLater(c.VDIs[i].Keep), cmp.Or(c.VDIs[i].Succeeds, e.Succeeds)
				e.Original, e.Forked = cmp.Or(c.VDIs[i].Original, e.Original), cmp.Or(c.VDIs[i].Forked, e.Forked)
			}
		}
		slices.Sort(e.IDs)
		e.IDs = slices.Compact(e.IDs)
		list = append(list, e)
	}
	for i, e := range c.VDIs {
		if e.Deleted.IsZero() {
			e.Deleted = now
		}
		if !seen[i] && e.Included {
			list = append(list, e)
		}
	}
	return list
}

// addConfig adds the present configuration to the earlier ones, if it differs.
func addConfig(list []*Config, now *Config, rule retain.Rule) []*Config {
	if n := len(list); n > 0 {
		last := *list[n-1]
		if last.Time = now.Time; reflect.DeepEqual(&last, now) {
			return list
		}
	}
	times := make([]time.Time, len(list))
	for i, c := range list {
		times[i] = c.Time
	}
	var kept []*Config
	for i, keep := range rule.Keep(now.Time, times) {
		if keep {
			kept = append(kept, list[i])
		}
	}
	return append(kept, now)
}

// configAt returns the last configuration up to a time, or else the first one.
func (c *catalog) configAt(at time.Time) (found *Config) {
	for _, config := range c.Configs {
		if found == nil || !config.Time.Truncate(time.Second).After(at) {
			found = config
		}
	}
	return found
}
