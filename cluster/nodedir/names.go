package nodedir

import (
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// namesFormat is the version of epoch/names.json.
const namesFormat = 1

// savedNames are the last addresses of the host names that a node uses. With them it starts while
// DNS is down. The file is only a cache, so a damaged one is ignored until it is replaced.
type savedNames struct {
	Format int `json:"format"`
	wire.Names
}

func namesFile(dir string) string { return filepath.Join(dir, Epoch, "names.json") }

// SaveNames replaces the names in a node's first directory.
func SaveNames(dir string, names wire.Names) error {
	return metafile.Write(vfs.OS{}, namesFile(dir), savedNames{namesFormat, names})
}

// ReadNames returns what SaveNames wrote, or no names.
func ReadNames(dir string) wire.Names {
	var saved savedNames
	if metafile.Read(readOnly(nil), namesFile(dir), &saved) != nil || saved.Format != namesFormat {
		return wire.Names{}
	}
	return saved.Names
}
