package nodedir

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
)

// ownNames are what a node and its store keep at the top of a drive, apart from sockets.
var ownNames = []string{"obj", "journal", "shards", "aside", Epoch, "events", "audit",
	"catalog", "reach", "identity", "identity.removed", "reserve", "lock", LockName, "sheepdog-locks.json"}

// OwnFiles lists the node's files and directories at the top of a drive. An operator may keep other
// things beside them.
func OwnFiles(dir string) (paths []string) {
	for _, name := range ownNames {
		for _, path := range []string{filepath.Join(dir, name), filepath.Join(dir, name+metafile.Spare)} {
			if _, err := os.Stat(path); err == nil {
				paths = append(paths, path)
			}
		}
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
