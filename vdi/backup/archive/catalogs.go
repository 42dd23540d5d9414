package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Each backup names the catalog that was current when it was made. So a catalog that is missing, or
// was replaced by an older one, counts as damaged, and no run deletes by its rules (B9).
const catalogPrefix = "catalog-"

var errOldCatalog error = &kindError{errors.New("it is missing, or an older one has taken its place"), backup.ErrDamaged}

// catalogsOf is the prefix of the names of a cluster's catalogs.
func catalogsOf(cluster string) string { return catalogPrefix + digest(cluster) + "-" }

// catalogName has the number 0 before the first catalog.
func catalogName(prefix string, number uint64) string { return fmt.Sprintf("%s%010d", prefix, number) }

func splitCatalogName(name string) (prefix string, number uint64) {
	prefix = name[:strings.LastIndex(name, "-")+1]
	number, _ = strconv.ParseUint(name[len(prefix):], 10, 64)
	return prefix, number
}

// expectedCatalog is the newest catalog with a prefix that a backup names.
func expectedCatalog(prefix string, folders []*Folder) string {
	name := catalogName(prefix, 0)
	for _, f := range folders {
		for _, p := range f.heads {
			if strings.HasPrefix(p.Head.Catalog, prefix) {
				name = max(name, p.Head.Catalog)
			}
		}
	}
	return name
}

// readCatalog returns the newest catalog with a prefix, or nil, and the names of all, sorted.
func readCatalog(ctx context.Context, a Notes, prefix string, folders []*Folder) (c *catalog, names []string, err error) {
	expected := expectedCatalog(prefix, folders)
	for range 2 { // a run may replace the note in between
		if names, err = a.NoteNames(ctx); err != nil {
			return nil, nil, err
		}
		names = slices.DeleteFunc(names, func(name string) bool {
			_, number := splitCatalogName(name)
			return name != catalogName(prefix, number)
		})
		switch n := len(names); {
		case n == 0 && expected == catalogName(prefix, 0):
			return nil, nil, nil
		case n == 0 || names[n-1] < expected:
			err = fmt.Errorf("%s: %w", expected, errOldCatalog)
		default:
			if c, err = readCatalogNote(ctx, a, names[n-1]); !errors.Is(err, fs.ErrNotExist) {
				return c, names, err
			}
		}
	}
	return nil, names, err
}

func readCatalogNote(ctx context.Context, a Notes, name string) (c *catalog, err error) {
	b, err := a.ReadNote(ctx, name)
	if err == nil {
		c, err = parseCatalog(b)
	}
	if _, number := splitCatalogName(name); err == nil && c.Number != 0 && c.Number != number {
		err = errOldCatalog
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return c, nil
}

// readCatalogs returns the catalogs of all clusters and users that can be read, by their prefixes.
func readCatalogs(ctx context.Context, a Notes, folders []*Folder) (map[string]*catalog, error) {
	names, err := a.NoteNames(ctx)
	catalogs, seen := map[string]*catalog{}, map[string]bool{}
	for _, name := range names {
		prefix, _ := splitCatalogName(name)
		if seen[prefix] || !strings.HasPrefix(prefix, catalogPrefix) {
			continue
		}
		seen[prefix] = true
		switch c, _, err := readCatalog(ctx, a, prefix, folders); {
		case c != nil:
			catalogs[prefix] = c
		case err != nil && !errors.Is(err, backup.ErrDamaged) && !errors.Is(err, backup.ErrNewer):
			return nil, err
		}
	}
	return catalogs, err
}

// isExcerpt reports whether the directory has only folders that were copied out of an archive, and
// the holds of their readers.
func (d *Dir) isExcerpt(ctx context.Context) bool {
	names, err := d.NoteNames(ctx)
	return err == nil && !exists(filepath.Join(d.path, idFile)) && !exists(filepath.Join(d.path, expectedFolder)) &&
		!slices.ContainsFunc(names, func(name string) bool { return !strings.HasPrefix(name, holdPrefix) })
}

// CheckCatalogs reads the catalogs of the clusters and users that back up to folders, and returns
// the damage.
func CheckCatalogs(ctx context.Context, a Notes, folders []*Folder) (broken []error, err error) {
	if d, ok := a.(*Dir); ok && d.isExcerpt(ctx) {
		return nil, nil
	}
	if err := checkIdentity(a); err != nil {
		broken = append(broken, err)
	}
	seen, last := map[string]bool{"": true}, lastBackups(folders)
	for _, f := range folders {
		if f.latest() == nil {
			continue
		}
		named, _ := splitCatalogName(f.latest().Catalog)
		for _, prefix := range []string{catalogsOf(f.cluster()), named} {
			if seen[prefix] {
				continue
			}
			seen[prefix] = true
			switch _, _, err := readCatalog(ctx, a, prefix, folders); {
			case errors.Is(err, errOldCatalog) && outlived(last, f.cluster()): // no run will end this alarm
			case errors.Is(err, backup.ErrDamaged):
				broken = append(broken, fmt.Errorf("the list of VDIs and settings, which the cluster's next run replaces: %w", err))
			case err != nil:
				return broken, err
			}
		}
	}
	return broken, nil
}
