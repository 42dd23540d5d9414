package node

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// IsMetadata reports whether a path in a first directory is the node's and not its store's. That
// includes files that were set aside.
func IsMetadata(path string) bool {
	name, ok := strings.CutPrefix(path, epochDir+"/")
	return ok && (strings.HasPrefix(name, "raft") || strings.Contains(name, ".json") || strings.HasPrefix(name, replacedPrefix))
}

// Finding is a damaged metadata file.
type Finding struct {
	File    string // relative to the directory
	Problem string
	// Repairable says that the node repairs it at its next start.
	Repairable bool
}

// CheckMetadata verifies node.json, keys.json and raft's files in a stopped node's first directory.
// It never writes. Its error wraps fs.ErrNotExist if dir is no first directory.
func CheckMetadata(dir string) (list []Finding, err error) {
	fsys := vfs.OS{}
	add := func(name string, problem error, repairable bool) {
		rel, _ := filepath.Rel(dir, name)
		list = append(list, Finding{rel, problem.Error(), repairable})
	}
	mirror := func(file metafile.Mirror, err error) {
		if err != nil {
			add(file.Name, err, false)
			return
		}
		for _, name := range file.Damaged() {
			add(name, errors.New("it does not match its checksum"), true)
		}
	}
	id, err := readIdentity(fsys, dir)
	if _, noRaft := fsys.ReadDir(nodedir.RaftDir(dir)); errors.Is(err, fs.ErrNotExist) && noRaft != nil {
		return nil, err
	}
	if errors.Is(err, fs.ErrPermission) {
		return nil, err
	}
	mirror(nodedir.IdentityFile(fsys, dir), err)
	if _, _, err := readKeys(fsys, dir, id); id.Keys || !errors.Is(err, fs.ErrNotExist) {
		mirror(keysFile(fsys, dir), err)
	}
	others, _ := filepath.Glob(filepath.Join(dir, epochDir, "*.json"))
	for _, name := range others {
		if base := filepath.Base(name); base != identityName && base != keysName {
			if err := metafile.Read(fsys, name, new(any)); err != nil {
				add(name, err, base == "applied.json") // the node writes that one from time to time
			}
		}
	}
	stored, err := consensus.Read(nodedir.RaftDir(dir))
	switch {
	case errors.Is(err, fs.ErrNotExist) && !id.Formatted:
	case errors.Is(err, fs.ErrNotExist):
		add(nodedir.RaftDir(dir), fmt.Errorf("%s is missing", consensus.LogName), !id.Alone)
	case errors.Is(err, consensus.ErrDamaged):
		add(nodedir.RaftDir(dir), err, !id.Alone)
	case err != nil:
		return list, err
	default:
		for _, err := range stored.Unneeded {
			add(nodedir.RaftDir(dir), err, true)
		}
	}
	return list, nil
}
