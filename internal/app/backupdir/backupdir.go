// Package backupdir finds the directories of backups that all users of this machine can read.
package backupdir

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

const (
	archiveMark = "sheep-backup.json" // in every directory of backups
	// archiveEntriesMax bounds the search for a readable backup. Their modes are usually all alike.
	archiveEntriesMax = 1000

	othersRead, othersEnter = 0o004, 0o001
)

// Exposed examines those of a cluster's backup targets that are directories on this machine. It
// hangs if one of their file systems does.
func Exposed(m *state.Map) (list []manage.OpenBackups) {
	for _, t := range m.BackupTargets {
		if !filepath.IsAbs(t.Name) {
			continue
		}
		if names, data := Examine(t.Name); names || data {
			list = append(list, manage.OpenBackups{Path: t.Name, Data: data, SMB: onSMB(t.Name)})
		}
	}
	return list
}

func onSMB(dir string) bool {
	mounts, _ := mounttable.Read()
	kind := mounts.Holding(mounttable.Resolve(dir)).FSType
	return kind == "cifs" || kind == "smb3"
}

// Examine reports whether all users can list a directory of backups, and whether they can read a
// backup in it.
func Examine(dir string) (names, data bool) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil || !allMayEnter(dir) {
		return false, false
	}
	return exposure(os.DirFS(dir))
}

// allMayEnter also looks at the directories above.
func allMayEnter(dir string) bool {
	st, err := os.Stat(dir)
	return err == nil && st.Mode()&othersEnter != 0 && (dir == "/" || allMayEnter(filepath.Dir(dir)))
}

// exposure is Examine for an archive that all users can enter.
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
