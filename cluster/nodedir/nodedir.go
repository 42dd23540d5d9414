// Package nodedir defines the records that a node keeps about itself in its directories, and reads
// them: its identity, the incarnations of each drive, and the copy of the cluster map. Package node
// writes them. They are apart from it so that a program can read the drives of a stopped node
// without linking the storage node.
package nodedir

import (
	"errors"
	"io"
	"path/filepath"
	"syscall"

	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Names in a node's first directory.
const (
	LockName     = "node.lock" // locked while a daemon runs
	Epoch        = "epoch"     // the directory of the node's metadata
	IdentityName = "node.json" // in Epoch
)

// RaftDir is where raft's log lies in a node's first directory. consensus.Read reads it.
func RaftDir(dir string) string { return filepath.Join(dir, Epoch, "raft") }

// LockStopped keeps a daemon from starting on a directory until the lock is closed. It writes
// nothing. The error is objstore.ErrLocked if a daemon runs there.
func LockStopped(dir string, fsys vfs.FS) (io.Closer, error) {
	lock, err := readOnly(fsys).Lock(filepath.Join(dir, LockName))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, objstore.ErrLocked
	}
	return lock, err
}

func readOnly(fsys vfs.FS) vfs.FS {
	if fsys == nil {
		fsys = vfs.OS{}
	}
	return vfs.ReadOnly(fsys)
}
