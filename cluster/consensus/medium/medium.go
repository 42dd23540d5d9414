// Package medium defines what raft's log and snapshots are stored on, and their checksums. Package
// consensus has the medium of a real node, and package memlog has one for tests.
package medium

import (
	"cmp"
	"encoding/json"
	"hash/crc64"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
)

// Medium is where raft's log and snapshots lie.
type Medium interface {
	Shelf
	// Load reads the log, and the number of its newest transaction. It changes nothing and verifies
	// no checksum. Its error wraps fs.ErrNotExist if there is no log.
	Load() (c Content, tx uint64, err error)
	// Open prepares for writing, and creates the log if there is none. A partial log is one that is
	// being fetched: until Complete is called, the next process finds no log.
	Open(partial bool) error
	Complete() error
	// Commit makes a change durable in one transaction, with the seal of what results.
	Commit(ch Change, result Content) error
	// Rewrite sets the log aside and writes it again.
	Rewrite(c Content) error
	// Discard makes the next process find no log. This one can still commit.
	Discard() error
	// SetAside moves the log and all snapshots out of the way, and says where they are now.
	SetAside() (where string, err error)
	Close()
}

// Change is one transaction.
type Change struct {
	Drop  []*raft.Log
	Put   []*raft.Log
	Key   string // "": no value changes
	Value []byte
}

// Find returns the position of the first entry at index or beyond.
func (c Content) Find(index uint64) (at int, found bool) {
	return slices.BinarySearchFunc(c.Entries, index, func(e *raft.Log, index uint64) int {
		return cmp.Compare(e.Index, index)
	})
}

// Shelf is where a medium keeps snapshots.
type Shelf interface {
	// SnapshotIDs lists the complete snapshots.
	SnapshotIDs() ([]string, error)
	SnapshotMeta(id string) ([]byte, error)
	SnapshotData(id string) (io.ReadCloser, error)
	CreateSnapshot(meta raft.SnapshotMeta, t raft.Transport) (raft.SnapshotSink, error)
	// SealSnapshot adds the checksum to a description that has none.
	SealSnapshot(id string) error
	SetSnapshotAside(id string) error
}

// SnapshotMeta is a snapshot's description.
type SnapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte
}

// ECMA is the table of SnapshotMeta.CRC.
var ECMA = crc64.MakeTable(crc64.ECMA)

// EncodeSnapshotMeta returns a description with its checksum.
func EncodeSnapshotMeta(m SnapshotMeta) ([]byte, error) {
	b, err := json.Marshal(&m)
	if err != nil {
		return nil, err
	}
	return metafile.Seal(b), nil
}
