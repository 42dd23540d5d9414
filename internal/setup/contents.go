package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// contents is what a directory holds.
type contents struct {
	empty bool
	node  *nodedir.Identity // nil: it is no first directory
	store string            // the UUID of its store; "": it has none
	saved *state.Map        // of a first directory; nil below level 3
}

func (c contents) cluster() string {
	if c.node == nil {
		return ""
	}
	return c.node.Cluster
}

// former is the node as its cluster last knew it, or nil.
func (c contents) former() *state.Node {
	if c.saved == nil {
		return nil
	}
	return c.saved.NodeByUUID(c.node.UUID)
}

func readContents(dir string) (c contents, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return c, err
	}
	c.empty = !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
	if id, err := objstore.ReadIdentity(objstore.Config{Dir: dir, FS: vfs.ReadOnly(vfs.OS{})}); err == nil {
		c.store = id.Disk
	}
	id, err := nodedir.ReadIdentity(dir, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	} else if err != nil {
		return c, err
	}
	c.node = &id
	if m, _, err := nodedir.ReadSavedMap(dir, nil); err == nil {
		c.saved = m
	}
	return c, nil
}

// withoutReplay are the file systems that are examined, each with the option that keeps a read-only
// mount from writing its journal back.
var withoutReplay = map[string]string{"ext4": "noload", "xfs": "norecovery"}

// peek reads an unmounted file system, and writes nothing to it. The mount is detached at once, so
// it ends with this process.
func peek(device, kind string) (contents, error) {
	dir, err := os.MkdirTemp("/run", "sheep-setup-")
	if err != nil {
		return contents{}, err
	}
	defer os.Remove(dir)
	if err := unix.Mount(device, dir, kind, unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, withoutReplay[kind]); err != nil {
		return contents{}, fmt.Errorf("mount it read-only: %w", err)
	}
	top, err := os.Open(dir)
	if err := errors.Join(err, unix.Unmount(dir, unix.MNT_DETACH)); err != nil {
		return contents{}, err
	}
	defer top.Close()
	return readContents(fmt.Sprintf("/proc/self/fd/%d", top.Fd()))
}
