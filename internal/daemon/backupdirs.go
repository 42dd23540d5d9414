package daemon

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

const (
	archiveMark = "sheep-backup.json" // in every directory of backups
	// archiveEntriesMax bounds the search for a readable backup. Their modes are usually all alike.
	archiveEntriesMax = 1000

	othersRead, othersEnter = 0o004, 0o001
)

// openBackups examines those of the cluster's backup targets that are directories on this machine.
func (m *machine) openBackups(ctx context.Context) []manage.OpenBackups {
	const key = "" // no drive has this directory
	list, _ := withinTime(ctx, &m.probing, key, func() (list []manage.OpenBackups) {
		for _, t := range m.n.Map().BackupTargets {
			if dir, err := filepath.EvalSymlinks(t.Name); err == nil && filepath.IsAbs(t.Name) && allMayEnter(dir) {
				if names, data := exposure(os.DirFS(dir)); names || data {
					list = append(list, manage.OpenBackups{Path: t.Name, Data: data})
				}
			}
		}
		return list
	})
	return list
}

// allMayEnter also looks at the directories above.
func allMayEnter(dir string) bool {
	st, err := os.Stat(dir)
	return err == nil && st.Mode()&othersEnter != 0 && (dir == "/" || allMayEnter(filepath.Dir(dir)))
}

// exposure reports whether all users can list an archive, and whether they can read a backup in it.
func exposure(archive fs.FS) (names, data bool) {
	if _, err := fs.Stat(archive, archiveMark); err != nil {
		return false, false
	}
	seen := 0
	fs.WalkDir(archive, ".", func(path string, _ fs.DirEntry, _ error) error {
		st, err := fs.Stat(archive, path)
		switch seen++; {
		case data || seen > archiveEntriesMax:
			return fs.SkipAll
		case err != nil:
		case path == ".":
			names = st.Mode()&othersRead != 0
		case st.IsDir() && st.Mode()&othersEnter == 0:
			return fs.SkipDir
		case !st.IsDir() && st.Mode()&othersRead != 0:
			data = strings.HasSuffix(path, ".backup") || strings.HasPrefix(path, "packs/")
		}
		return nil
	})
	return names, data
}
