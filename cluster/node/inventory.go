package node

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// found is what a directory holds.
type found struct {
	dir  string
	disk string // the store's identity; "": there is none
	// stale says why the disk must not be served: it is an older copy, or broken. "": it is good.
	stale string
}

// check finds the node's disks, and says which are missing (missing.go). It looks into the
// directories named at the start and those where disks were last. Before the node takes part in
// anything it refuses disks of another cluster or node. Disks that were removed are left alone,
// and those that failed are examined later (quarantine.go).
func (s *stores) check(cluster string) (list []found, missing []knownDisk, err error) {
	v := inventory{s: s, cluster: cluster, self: s.self.get(), at: map[string]string{}, fails: map[string]string{}}
	if v.self.Replacing {
		return nil, nil, s.checkInherited(cluster)
	}
	for _, d := range s.named {
		if err := v.look(d, true); err != nil {
			return nil, nil, err
		}
	}
	for _, k := range v.self.Disks {
		if v.at[k.UUID] != "" || k.State == DiskFailed || slices.Contains(s.named, k.Dir) {
			continue
		}
		if err := v.look(k.Dir, false); err != nil {
			return nil, nil, err
		}
	}
	missing = v.missing()
	return s.withoutVacated(s.withoutNew(v.list, missing), v.self), missing, nil
}

// inventory gathers what the directories of a node hold.
type inventory struct {
	s       *stores
	cluster string
	self    identity

	list  []found
	at    map[string]string // disk → its directory
	fails map[string]string // directory → why it cannot be read
}

// look sees what a directory holds. named says that the node was started with it: then it may
// become a disk even if it is empty.
func (v *inventory) look(dir string, named bool) error {
	id, err := v.s.identity(dir)
	if v.s.unreadable(dir, err) {
		v.fails[dir] = err.Error()
		return nil
	}
	if err != nil {
		return err
	}
	k := v.s.known(id.Disk)
	switch {
	case id.Disk == "" && (!named || v.s.gateway || v.s.retired(dir, v.self)):
		return nil
	case id.Disk == "":
		v.list = append(v.list, found{dir: dir})
		return nil
	case id.Cluster != state.BaseIdentity(v.cluster):
		return fmt.Errorf("directory %s belongs to cluster %s, this node to %q", dir, id.Cluster, v.cluster)
	case id.Node != "" && !v.self.owns(id.Node):
		return fmt.Errorf("directory %s belongs to node %s, this is node %s: %s", dir, id.Node, v.self.UUID, health.ForForeignFiles)
	case v.at[id.Disk] != "":
		return fmt.Errorf("directories %s and %s hold the same drive %s: one is a copy", v.at[id.Disk], dir, id.Disk)
	case slices.Contains(v.self.Gone, id.Disk):
		v.s.log.Warn("this drive was removed from the node and is not used",
			"dir", dir, "disk", id.Disk, "next", health.ForRemovedDrive(dir))
		return nil
	}
	if err := v.s.refuseTakenOver(dir, &v.self); err != nil {
		return err
	}
	v.at[id.Disk] = dir
	switch k.State {
	case DiskFailed:
		v.s.log.Warn("this drive has failed, and is taken back if it works again", "dir", dir, "disk", id.Disk, "why", k.Why,
			"next", "keep it; "+health.SeeStatus)
		return nil
	case DiskMissing: // it is taken back when the node is in service
		return nil
	}
	why, err := v.s.stale(dir, k)
	if vfs.DriveError(err) {
		why, err = err.Error(), nil
	}
	v.list = append(v.list, found{dir, id.Disk, why})
	return err
}

// missing lists the disks that the node remembers and does not have, and failed ones that have
// moved.
func (v *inventory) missing() (list []knownDisk) {
	for _, k := range v.self.Disks {
		dir := v.at[k.UUID]
		if k.State == DiskFailed && dir != "" && dir != k.Dir {
			k.Dir = dir
			list = append(list, k)
		}
		if k.State == DiskFailed || dir != "" && k.State != DiskMissing {
			continue
		}
		if k.State == DiskRemoving {
			if id, err := objstore.Retired(v.s.config(k.Dir)); err == nil && id.Disk == k.UUID {
				continue // its removal was all but complete
			}
		}
		list = append(list, asMissing(k, dir, v.fails[k.Dir]))
	}
	return list
}

// identity reads whose store is in a directory. If there is none, that is no error.
func (s *stores) identity(dir string) (objstore.Identity, error) {
	id, err := objstore.ReadIdentity(s.config(dir))
	if errors.Is(err, objstore.ErrNotStore) || errors.Is(err, os.ErrNotExist) {
		return objstore.Identity{}, nil
	}
	return id, err
}

// retired says whether a directory was a disk of this node that was removed.
func (s *stores) retired(dir string, self identity) bool {
	id, err := objstore.Retired(s.config(dir))
	if err != nil || !self.owns(id.Node) {
		return false
	}
	s.log.Info("this directory is a drive that was removed from the node: `sheep node disk add` adds it again", "dir", dir, "disk", id.Disk)
	return true
}
