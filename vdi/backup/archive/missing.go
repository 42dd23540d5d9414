package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// suggestDeletion formats the command that deletes from some folders of an archive.
func suggestDeletion(a any, folders []string, options ...string) string {
	var target string
	switch a := a.(type) {
	case *Dir:
		target = a.path
	case *Bucket:
		target, options = a.b.String(), slices.Concat(a.Options, options)
	}
	return backup.Suggest("backup delete", append([]string{target}, folders...), options...)
}

// missingRemedy says how the alarm about a folder's missing backups ends.
func missingRemedy(a Archive, key string) string {
	return "put back what is missing, or give it up, with the folder's other backups that cannot be restored: " +
		suggestDeletion(a, []string{key + "/"}, "--damaged")
}

// WithRemedy adds the way out to a folder's damage, if backups are missing.
func WithRemedy(a Archive, f *Folder, broken []error) []error {
	if errors.Is(errors.Join(broken...), ErrMissing) {
		return append(broken, errors.New(missingRemedy(a, f.Key)))
	}
	return broken
}

// warnOfMissing has one warning for each folder that lacks backups.
func warnOfMissing(a Archive, folders []*Folder, warn func(string)) {
	for _, f := range folders {
		if i := slices.IndexFunc(f.lost, func(l loss) bool { return errors.Is(l.err, ErrMissing) }); i >= 0 {
			warn(fmt.Sprintf("%v; %s", f.lost[i].err, missingRemedy(a, f.Key)))
		}
	}
}

// WarnOfOrphans reports data that belongs to no known backup. That need not be damage, because
// releases up to 0.7 did not record what they left for a later run to delete.
func (a *Bucket) WarnOfOrphans(ctx context.Context, warn func(string)) error {
	bytes, err := a.b.OrphanBytes(ctx)
	if bytes > 0 {
		warn(fmt.Sprintf("%s of data belongs to no listed backup, and is kept, with all that it may build on: "+
			"either an earlier release has left it, or files in %s are missing; "+
			"put those back, or give the data up: %s", units.Human(uint64(bytes)), a.b.URL("points/"),
			suggestDeletion(a, nil, "--damaged")))
	}
	return err
}

// WithoutRemoved omits the folders that a person seems to have removed from a directory, which was
// the way to delete backups up to release 0.7, and warns of each. A folder stays in the list, as
// damage, if its VDI still expects backups and has no others.
func WithoutRemoved(ctx context.Context, a Archive, folders []*Folder, warn func(string)) ([]*Folder, error) {
	if !slices.ContainsFunc(folders, func(f *Folder) bool { return f.removed }) {
		return folders, nil
	}
	all, err := a.Folders()
	if err != nil {
		return nil, err
	}
	catalogs, err := readCatalogs(ctx, a, all)
	var bare []entry
	for _, c := range catalogs {
		bare = append(bare, c.withoutBackups(all)...)
	}
	return slices.DeleteFunc(slices.Clone(folders), func(f *Folder) bool {
		if !f.removed || slices.ContainsFunc(bare, func(e entry) bool { return e.Deleted.IsZero() && !e.Exempt && f.mayHold(e.Name) }) {
			return false
		}
		warn(fmt.Sprintf("the folder %s/ is gone; %s", f.Key, missingRemedy(a, f.Key)))
		return true
	}), err
}

// withoutBackups returns the VDIs that a run has included, and of which no backup can be read.
func (c *catalog) withoutBackups(all []*Folder) []entry {
	saved := map[string]bool{}
	for _, f := range called(all, "") {
		for _, p := range f.heads {
			saved[p.Head.VDI] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(c.VDIs), func(e entry) bool {
		return !e.Included || slices.ContainsFunc(e.IDs, func(id string) bool { return saved[id] })
	})
}
