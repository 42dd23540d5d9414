package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Every drive keeps a copy of what node.json says about the node's drives. A replacement rebuilds
// node.json from it (replace.go). The cluster map cannot serve for that: it lists only the drives
// that work, and not where they are mounted.

const (
	// driveListMeta names the store's value that holds a driveList, as JSON.
	driveListMeta = "drives"
	// replaceMeta names a value that exists while the node runs with --replace.
	replaceMeta = "replace"
)

// driveList describes a node and its drives.
type driveList struct {
	Version int         `json:"version"` // 1; a list of another version is ignored
	Node    string      `json:"node"`    // the UUID that used the drive last
	Cluster string      `json:"cluster"` // the whole identity, which a rescue changes
	First   string      `json:"first"`   // the node's first directory
	Drives  []knownDisk `json:"drives"`
	Gone    []string    `json:"gone,omitempty"`
	Vacated []string    `json:"vacated,omitempty"`
	// Diverged and Unmarked are those of epoch/rescue.json.
	Diverged bool     `json:"diverged,omitempty"`
	Unmarked []string `json:"unmarked,omitempty"`
}

func parseDriveList(b []byte) *driveList {
	var l driveList
	if json.Unmarshal(b, &l) != nil || l.Version != 1 || l.Node == "" {
		return nil
	}
	return &l
}

// readDriveList returns nil if the drive in dir has no list that can be read.
func (s *stores) readDriveList(dir string) *driveList {
	b, err := objstore.ReadMeta(s.config(dir), driveListMeta)
	if err != nil {
		return nil
	}
	return parseDriveList(b)
}

// writeDriveList brings a drive's list up to date, and notes whether --replace is set.
func (s *stores) writeDriveList(st *objstore.Store) error {
	self := s.self.get()
	for i := range self.Disks {
		if k := &self.Disks[i]; k.State != DiskMissing && k.State != DiskFailed {
			k.Inc = 0 // the map has it, and the list need not change at every start
		}
	}
	rescued := s.rescuer.file.Load()
	list, err := json.Marshal(driveList{Version: 1, Node: self.UUID, Cluster: self.Cluster, First: s.named[0], Drives: self.Disks, Gone: self.Gone,
		Vacated: self.Vacated, Diverged: rescued.Diverged, Unmarked: rescued.Unmarked})
	if err == nil {
		err = updateMeta(st, driveListMeta, list)
	}
	if err != nil {
		return err
	}
	if s.replaceFlag {
		return updateMeta(st, replaceMeta, []byte("the node was last started with --replace\n"))
	}
	return updateMeta(st, replaceMeta, nil)
}

// updateMeta writes a value only if it differs. nil removes it.
func updateMeta(st *objstore.Store, name string, value []byte) error {
	have, err := st.Meta(name)
	if (err == nil || errors.Is(err, fs.ErrNotExist)) && bytes.Equal(have, value) {
		return nil
	}
	return st.SetMeta(name, value)
}

// spreadDriveList updates the list on all drives that work, after a drive was added or removed. A
// drive that misses it gets it at the next start. opMu and incMu are held.
func (s *stores) spreadDriveList() {
	for _, d := range s.disks() {
		if d.store == nil || d.State == DiskFailed {
			continue
		}
		if err := unlessFailed(d.store, func() error { return s.writeDriveList(d.store) }); err != nil {
			s.log.Info("update the list of drives", "dir", d.Dir, "err", err)
		}
	}
}

// owns reports whether a UUID on a drive means this node: its own, or one that it has replaced.
func (id *identity) owns(uuid string) bool {
	return uuid == id.UUID || slices.Contains(id.Former, uuid)
}

// refuseTakenOver refuses a drive that a replacement has used since. So an old first directory that
// turns up again is stopped before it writes to the drive.
func (s *stores) refuseTakenOver(dir string, self *identity) error {
	if l := s.readDriveList(dir); l != nil && !self.owns(l.Node) {
		return fmt.Errorf("the first directory %s was replaced and cannot be used again: %s now belongs to node %s. Start the node on its new first directory; if it has none, %s",
			s.named[0], dir, l.Node, health.ForForeignFiles)
	}
	return nil
}
