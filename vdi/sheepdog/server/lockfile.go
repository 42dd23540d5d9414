package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// lockFile keeps the locks across a restart. Afterwards a client names only a vid, which may belong
// to a snapshot or to another disk by then. A lost file loses no data: the writes of its clients
// are refused until they lock their disks anew.
type lockFile struct {
	Format int      `json:"format"`
	Locks  []record `json:"locks"`
}

const (
	lockFileFormat   = 1
	lockFileBytesMax = 64 << 20
)

// record is the part of a lock that is stored.
type record struct {
	Owner  owner  `json:"owner"`
	Name   string `json:"name"`   // by which the client knows the disk
	Disk   uint64 `json:"disk"`   // its identity
	Shared bool   `json:"shared"` // the disk takes several writers
	// Follows says that the client's index has no holes, and that its vids mean the working disk.
	Follows bool `json:"follows"`
	// Trace is missing from the files of releases before 0.10.
	Trace state.Trace `json:"trace,omitzero"`

	// These are guarded by locks.mu.
	Count   int      `json:"count"`   // OpLocks that were not released
	Vids    []uint32 `json:"vids"`    // that the client was told
	Gen     uint64   `json:"gen"`     // of the last session
	Gateway string   `json:"gateway"` // the cluster client that had it, or that asks for the next
}

// loadLocks begins with the locks of the node's last run. They are asleep.
func loadLocks(s *Server, b *vdi.Backend) *locks {
	ls := &locks{s: s, backend: b, saving: make(chan struct{}, 1)}
	records, err := readLockFile(s.cfg.FS, s.cfg.LockFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Error("clients of the Sheepdog protocol must reopen their VDIs", "file", s.cfg.LockFile, "err", err,
			"next", "restart those clients")
	}
	for _, r := range records {
		ls.list = append(ls.list, ls.newLock(r))
	}
	return ls
}

func readLockFile(fsys vfs.FS, name string) ([]record, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.NewSectionReader(f, 0, lockFileBytesMax))
	if err != nil {
		return nil, err
	}
	if _, err := metafile.Unseal(b); err != nil && !errors.Is(err, metafile.ErrNoChecksum) { // older programs write none
		return nil, err
	}
	var file lockFile
	if err := json.Unmarshal(b, &file); err != nil {
		return nil, err
	}
	if file.Format != lockFileFormat {
		return nil, fmt.Errorf("its format %d is unknown to this release", file.Format)
	}
	return file.Locks, nil
}

// change calls f under mu, and stores the outcome.
func (ls *locks) change(f func()) {
	ls.mu.Lock()
	f()
	ls.mu.Unlock()
	ls.save()
}

// save writes the file if a record has changed. A node whose disk is full serves on.
func (ls *locks) save() {
	ls.saving <- struct{}{}
	defer func() { <-ls.saving }()
	file := lockFile{Format: lockFileFormat}
	ls.mu.Lock()
	for _, l := range ls.list {
		file.Locks = append(file.Locks, l.record)
	}
	b, err := json.Marshal(file)
	ls.mu.Unlock()
	cfg := &ls.s.cfg
	if err == nil && !bytes.Equal(b, ls.saved) {
		err = durable.Replace(cfg.FS, cfg.LockFile, metafile.Seal(b))
	}
	if err != nil {
		cfg.Logger.Error("locks of the Sheepdog protocol will not survive a restart", "file", cfg.LockFile, "err", err,
			"next", "make that file writable, and free space for it")
		b = nil
	}
	ls.saved = b
}
