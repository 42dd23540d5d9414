package nodedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
)

// ownNames are the regular files that a node and its store keep at the top of a drive.
var ownNames = []string{"catalog", "reach", "identity", "identity.removed", "reserve", "lock", LockName, "sheepdog-locks.json"}

// ownFolders are their directories there, each with the names that they use in it. An operator may
// have had a directory "audit" or "journal" first. Guests' data may have any suffix, as a copy that
// was put aside has.
var ownFolders = map[string]string{
	Epoch:     `.*`,
	"obj":     `[0-9a-f]{8}.*`,
	"shards":  `[0-9a-f]{8}.*`,
	"journal": `\d{3}(\D.*)?`,
	"aside":   `[0-9a-f]{16}-.*`,
	"events":  `[a-z]+\.v1\.jsonl(\.1)?`,
	"audit":   `(changes|uses|refusals)\.jsonl(\.1)?`,
}

// OwnFiles lists the node's files and directories on a drive, apart from sockets. An operator may
// keep other things beside them. It reads no deeper than the directories at the top.
func OwnFiles(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if names, ok := ownFolders[e.Name()]; ok {
			paths = append(paths, ownIn(path, names, e.IsDir())...)
		} else if e.Type().IsRegular() && slices.Contains(ownNames, strings.TrimSuffix(e.Name(), metafile.Spare)) {
			paths = append(paths, path)
		}
	}
	return paths
}

// ownIn returns a directory that holds nothing but the node's entries. It returns only those
// entries if there are others, or if the operator has made the directory a symbolic link.
func ownIn(folder, names string, isDir bool) (paths []string) {
	own := regexp.MustCompile(`^(` + names + `|\.tmp-\d+-\d+)(\.new)?$`)
	entries, _ := os.ReadDir(folder) // one that cannot be listed counts as empty, so it is closed
	for _, e := range entries {
		if own.MatchString(e.Name()) && e.Type() != fs.ModeSymlink {
			paths = append(paths, filepath.Join(folder, e.Name()))
		}
	}
	// The logs' directories come with their first file, so an empty one is the operator's.
	unused := len(entries) == 0 && slices.Contains([]string{"events", "audit"}, filepath.Base(folder))
	if isDir && len(paths) == len(entries) && !unused {
		return []string{folder}
	}
	return paths
}

// MakePrivate closes OwnFiles to all users but their owner, and reports whether any was open.
// Releases up to 0.6 created them readable for all. Closing a directory protects all that is below
// it. The drive's own directory keeps its mode, because users may have been given a socket in it.
func MakePrivate(dir string) (wasOpen bool, err error) {
	const others = 0o077
	for _, path := range OwnFiles(dir) {
		if st, missing := os.Stat(path); missing == nil && st.Mode()&others != 0 {
			wasOpen, err = true, errors.Join(err, os.Chmod(path, st.Mode()&^others))
		}
	}
	return wasOpen, err
}
