package setup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// keysName is the file beside node.json that has the keys of a secure node.
const keysName = "keys.json"

// contents is what a directory holds.
type contents struct {
	empty   bool
	node    *nodedir.Identity // nil: it is no first directory
	store   string            // the UUID of its store; "": it has none
	storeOf string            // the cluster of that store
	keys    *trust.SavedKeys  // nil: it has none that can be read
	saved   *state.Map        // nil below level 3, and without a store
	savedAt time.Time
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
	if c.node != nil {
		return c.saved.NodeByUUID(c.node.UUID)
	}
	for _, n := range c.saved.Nodes {
		if !n.Removed && slices.ContainsFunc(n.Disks, func(k state.Disk) bool { return k.UUID == c.store }) {
			return n
		}
	}
	return nil
}

// formerAddr is that node's address, or "". A witness has it only in its list of keys.
func (c contents) formerAddr() string {
	if n := c.former(); n != nil {
		return n.Addr
	}
	if c.keys != nil {
		if root := c.keys.RootCredentials(); root != nil && root.Trust.Key(c.node.UUID) != nil {
			return root.Trust.Key(c.node.UUID).Addr
		}
	}
	return ""
}

// isWitness reports whether the node is a member that never had a store.
func (c contents) isWitness() bool {
	return c.node != nil && c.node.Formatted && c.store == "" && len(c.node.Disks) == 0
}

func readContents(dir string) (c contents, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return c, err
	}
	c.empty = !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
	if id, err := objstore.ReadIdentity(objstore.Config{Dir: dir, FS: vfs.ReadOnly(vfs.OS{})}); err == nil {
		c.store, c.storeOf = id.Disk, id.Cluster
	}
	if m, at, err := nodedir.ReadSavedMap(dir, nil); err == nil {
		c.saved, c.savedAt = m, at
	}
	id, err := nodedir.ReadIdentity(dir, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	} else if err != nil {
		return c, err
	}
	c.node = &id
	file := metafile.Mirror{FS: vfs.ReadOnly(vfs.OS{}), Name: filepath.Join(dir, nodedir.Epoch, keysName)}
	if saved, err := file.Read(func([]byte) bool { return true }); err == nil {
		if keys, err := trust.OpenSavedKeys(id.UUID, saved.JSON); err == nil {
			c.keys = keys
		}
	}
	return c, nil
}
