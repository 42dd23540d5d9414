package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A node that has lost its identity is replaced by one with a new UUID, which takes over its number
// and its drives (docs/design/replacement.md):
//
//	step                                                      after a crash
//	1. move what is left of the old identity aside            --replace does it again
//	2. write a blank node.json that says Replacing            the node continues, also without the flag
//	3. join raft as a learner, with no store open             the same
//	4. rebuild the list of drives, and write it to node.json  until that write, step 4 is repeated
//	5. register, naming the old UUID                          as at any start
//
// Step 5 is an ordinary start with a missing drive (missing.go).

const (
	// replacedPrefix begins the names of the files in epoch/ that are left of a replaced identity.
	replacedPrefix = "replaced-"
	// oldEndsWait is how long the old node may stay in service: many times the length of a lease.
	oldEndsWait = time.Minute
)

// errNoIdentity marks the errors of a start that --replace can get past.
var errNoIdentity = errors.New("the node's identity is lost")

// identityLost adds the next step to an error that says why a node's identity cannot be read.
func identityLost(why error) error {
	return fmt.Errorf("%w. If %w, start it with --replace and name all its directories: the data on them is kept", why, errNoIdentity)
}

// Member reports whether the node holds data of a formatted cluster. It needs no quorum for that.
func (n *Node) Member() bool {
	id := n.dir.get()
	return id.member()
}

func (id *identity) member() bool { return id.Formatted || id.Replacing || len(id.Former) > 0 }

// Replacing reports whether the node has yet to take over the drives of the node it replaces.
func (n *Node) Replacing() bool { return n.dir.get().Replacing }

// drive is a directory that holds a node's store.
type drive struct {
	dir string
	objstore.Identity
}

// drivesIn lists the directories that hold a node's store.
func drivesIn(cfg objstore.Config, dirs []string) (list []drive) {
	for _, cfg.Dir = range dirs {
		if id, err := objstore.ReadIdentity(cfg); err == nil && id.Node != "" {
			list = append(list, drive{cfg.Dir, id})
		}
	}
	return list
}

func errNoDrives(dirs []string) error {
	return fmt.Errorf("--replace finds no drive of a node in %s: %s", strings.Join(dirs, ", "), health.ForNoDrives)
}

func (c *Config) fs() vfs.FS {
	if c.Store.FS == nil {
		return vfs.OS{}
	}
	return c.Store.FS
}

// refuseWithoutFirst refuses to run a new node on the drives of another, or in place of one that
// was to be replaced.
func refuseWithoutFirst(cfg *Config) error {
	first := cfg.Dirs[0]
	if !isBlank(first, cfg.fs()) {
		return nil
	}
	drives := drivesIn(cfg.Store, cfg.Dirs)
	if len(drives) > 0 && drives[0].dir == first {
		return identityLost(fmt.Errorf("the data in %s belongs to cluster %s, but its node's %s is gone", first, drives[0].Cluster, filepath.Join(epochDir, identityName)))
	}
	if len(drives) > 0 {
		return identityLost(fmt.Errorf("directory %s holds no node, and %s is a drive of node %s: mount the drive that belongs to %s", first, drives[0].dir, drives[0].Node, first))
	}
	if cfg.Replace {
		return errNoDrives(cfg.Dirs)
	}
	return nil
}

// beginReplacement takes steps 1 and 2.
func beginReplacement(cfg *Config) error {
	drives := drivesIn(cfg.Store, cfg.Dirs)
	if len(drives) == 0 {
		return errNoDrives(cfg.Dirs)
	}
	if err := refuseWrongOrder(cfg, drives); err != nil {
		return err
	}
	if err := refuseLeftoverFlag(cfg, drives); err != nil {
		return err
	}
	if err := setIdentityAside(cfg.fs(), cfg.Dirs[0]); err != nil {
		return fmt.Errorf("move the old identity aside: %w", err)
	}
	d, err := openDir(cfg.Dirs[0], cfg.Store.FS)
	if err != nil {
		return err
	}
	defer d.close()
	cfg.Logger.Info("this node replaces another and keeps its drives", "old", drives[0].Node, "new", d.get().UUID)
	return d.change(func(id *identity) { id.Replacing = true })
}

// refuseWrongOrder refuses to make another of the old node's drives the first directory while a
// directory without a drive is named after it. The replacement would leave that one unused.
func refuseWrongOrder(cfg *Config, drives []drive) error {
	first, store := drives[0], cfg.Store
	if first.dir != cfg.Dirs[0] || !isBlank(first.dir, cfg.fs()) {
		return nil
	}
	store.Dir = first.dir
	b, _ := objstore.ReadMeta(store, driveListMeta) // without a list, the order is unknown
	l := parseDriveList(b)
	if l == nil || slices.ContainsFunc(l.Drives, func(k knownDisk) bool { return k.UUID == first.Disk && k.Dir == l.First }) {
		return nil
	}
	for _, dir := range cfg.Dirs[1:] {
		if !slices.ContainsFunc(drives, func(d drive) bool { return d.dir == dir }) {
			return fmt.Errorf("%s is a drive of the old node but was not its first directory, and %s holds no drive: "+
				"name the new, empty directory first. Nothing was changed", first.dir, dir)
		}
	}
	return nil
}

// refuseLeftoverFlag makes --replace harmless in a unit file. If the node ran with the flag before,
// nobody has decided that this first directory is lost. Perhaps it is only not mounted.
func refuseLeftoverFlag(cfg *Config, drives []drive) error {
	var marks []string
	for _, d := range drives {
		store := cfg.Store
		store.Dir = d.dir
		if _, err := objstore.ReadMeta(store, replaceMeta); !errors.Is(err, fs.ErrNotExist) {
			marks = append(marks, "'"+strings.ReplaceAll(filepath.Join(d.dir, epochDir, replaceMeta), "'", `'\''`)+"'")
		}
	}
	if len(marks) == 0 {
		return nil
	}
	return fmt.Errorf("directory %s holds no usable node, and --replace is left over from an earlier start: mount the drive that belongs there. "+
		"If the node must be replaced again, confirm it with `rm %s`", cfg.Dirs[0], strings.Join(marks, " "))
}

// setIdentityAside renames the node's own files. The store in the same first directory stays.
func setIdentityAside(fsys vfs.FS, first string) error {
	lock, err := lockDir(fsys, first)
	if err != nil {
		return err
	}
	defer lock.Close()
	epoch, prefix := filepath.Join(first, epochDir), replacedPrefix+newUUID()[:8]+"."
	// node.json goes first: without it, no start uses the rest.
	for _, name := range []string{identityName + metafile.Spare, identityName, keysName + metafile.Spare, keysName,
		rescueName + metafile.Spare, rescueName, "raft"} {
		err := fsys.Rename(filepath.Join(epoch, name), filepath.Join(epoch, prefix+name))
		if err == nil {
			err = fsys.SyncDir(epoch)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// checkInherited stands in for check until step 4 is done. cluster is "" while the node has none.
func (s *stores) checkInherited(cluster string) error {
	drives := drivesIn(s.cfg, s.named)
	if len(drives) == 0 {
		return errNoDrives(s.named)
	}
	for _, d := range drives {
		if cluster != "" && d.Cluster != state.BaseIdentity(cluster) {
			return fmt.Errorf("directory %s belongs to cluster %s, not to %s", d.dir, d.Cluster, cluster)
		}
	}
	return nil
}

// replaceOld takes step 4 once the old node has ended. Until then it returns nil, and live calls it
// again. An error is final.
func (j *joiner) replaceOld() error {
	if j.mapCurrent.IsZero() {
		if !j.catchUp() {
			return nil
		}
		j.mapCurrent = time.Now()
	}
	m := j.Map()
	drives := drivesIn(j.stores.cfg, j.stores.named)
	old, err := ownerOf(m, drives, j.UUID())
	switch {
	case err != nil:
		return err
	case !old.Ended && time.Since(j.mapCurrent) > oldEndsWait:
		return fmt.Errorf("node %d, which these drives belong to, is running at %s: they are copies of its drives", old.ID, old.Addr)
	case !old.Ended:
		return nil
	}
	if err := j.stores.inherit(m, old, drives); err != nil {
		return fmt.Errorf("take over the drives of node %d: %w", old.ID, err)
	}
	j.log.Info("took over the drives of the replaced node", "node", old.ID, "old", old.UUID)
	return nil
}

// catchUp reports whether this node's map has everything that was agreed before the call. It sends
// a command that changes nothing through raft. The leader's map index would not do, because a new
// leader may still be applying its log.
func (j *joiner) catchUp() bool {
	ctx, cancel := context.WithTimeout(j.life.ctx, registerTimeout)
	defer cancel()
	res, err := j.Propose(ctx, &state.Command{ID: consensus.NewID(), Time: time.Now(), Ended: &state.Ended{Why: "read the cluster map for a replacement"}})
	if err == nil {
		err = j.cons.WaitApplied(ctx, res.Index) // Propose does not wait for a refused command
	}
	if err != nil {
		j.log.Info("waiting for the cluster", "err", err)
	}
	return err == nil
}

// ownerOf finds the node that the drives belong to. self may have made a store before a crash.
func ownerOf(m *state.Map, drives []drive, self string) (old *state.Node, err error) {
	for _, d := range drives {
		switch n := m.NodeEverOf(d.Node); {
		case d.Node == self:
		case n == nil:
			return nil, fmt.Errorf("directory %s belongs to node %s, which the cluster does not know", d.dir, d.Node)
		case n.Removed:
			return nil, fmt.Errorf("directory %s belongs to node %d, which was removed from the cluster: %s", d.dir, n.ID, health.ForRemovedNode)
		case old != nil && old != n:
			return nil, fmt.Errorf("directory %s belongs to node %d, and another to node %d: name the drives of one node", d.dir, n.ID, old.ID)
		default:
			old = n
		}
	}
	if old == nil {
		return nil, errors.New("no directory holds a drive of the node to replace: mount the drives, and name them after the first directory")
	}
	return old, nil
}
