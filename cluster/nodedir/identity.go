package nodedir

import (
	"encoding/json"
	"fmt"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Identity is what a first directory records about its node, in epoch/node.json.
type Identity struct {
	// Format is the level that the node has seen its cluster at. A program that cannot do that
	// level does not start here: it would skip what was agreed since.
	Format int    `json:"format"`
	UUID   string `json:"uuid"`
	// Cluster is the identity of the cluster whose raft it takes part in; "" before that.
	Cluster string `json:"cluster,omitempty"`
	// Formatted says that the node has seen the cluster formatted: its map is not empty.
	Formatted bool `json:"formatted,omitempty"`
	// Keys says that the node has saved keys. It does not start without them.
	Keys bool `json:"keys,omitempty"`
	// Private says that the node was created on loopback, so it admits only root and its own user
	// without credentials. Releases up to 0.11.1 ignore the field, and do not write it.
	Private bool `json:"private,omitempty"`
	// Incarnations are all that were made durable here, the newest last (R5).
	Incarnations []uint64 `json:"incarnations"`
	// Since is the oldest incarnation from which on the disks have every write that was
	// acknowledged. Boot is the machine's boot in which the newest began. Stopped says
	// that the newest ended in order.
	Since   uint64 `json:"since,omitempty"`
	Boot    string `json:"boot,omitempty"`
	Stopped bool   `json:"stopped,omitempty"`
	// WriteCount rises when the node has stored writes, from level 4 on.
	WriteCount uint64 `json:"writeCount,omitempty"`
	// Disks are the stores that were made for this node. If one of them is missing, so is what it
	// held.
	Disks []Disk `json:"disks,omitempty"`
	// Gone are disks that were removed from this node. If one turns up again it is not used.
	Gone []string `json:"gone,omitempty"`
	// Vacated are the directories that held a drive of this node, and no longer do.
	Vacated []string `json:"vacated,omitempty"`
	// Alone says that the cluster has no other node from which raft's log could be fetched.
	Alone bool `json:"alone,omitempty"`
	// Repairs records the damage that the node has found in its metadata.
	Repairs Repairs `json:"repairs,omitzero"`
	// Replacing says that the node has yet to take over the drives of another. After
	// that, Former are the UUIDs that its drives may name. The last is the one that it replaced.
	Replacing bool     `json:"replacing,omitempty"`
	Former    []string `json:"former,omitempty"`
}

// Disk is a store of this node: its UUID, and its last directory.
type Disk struct {
	UUID  string    `json:"uuid"`
	Dir   string    `json:"dir"`
	State DiskState `json:"state,omitempty"`
	Why   string    `json:"why,omitempty"` // DiskFailed, DiskMissing: what the disk said
	// Was is the state that a missing or failed disk had before.
	Was DiskState `json:"was,omitempty"`
	// Failure orders the failed disks: a higher one failed later. 0: the order is unknown.
	Failure int `json:"failure,omitempty"`
	// Returned is when the disk last came back after a failure, in Unix seconds. LastFault is what
	// it had said.
	Returned  int64  `json:"returned,omitempty"`
	LastFault string `json:"lastFault,omitempty"`
	// Inc is the last incarnation that the disk was told: a disk that does not know it is an older
	// copy. 0: it was told none yet.
	Inc uint64 `json:"incarnation,omitempty"`
	// Lost says that it went with the first directory of a replaced node, and is not expected back.
	Lost bool `json:"lost,omitempty"`
}

// DiskState is the state of a disk. Package node's comment draws the transitions.
type DiskState string

const (
	DiskInUse    DiskState = ""
	DiskFilling  DiskState = "filling"  // new: its share of the groups is being moved to it
	DiskRemoving DiskState = "removing" // its groups are being moved off it
	DiskMissing  DiskState = "missing"  // not found at the start; taken back when it is there
	// DiskFailed: it refused a call or gave no answer, or it is an older copy of itself. It is in
	// quarantine until it works again, or a person removes it.
	DiskFailed DiskState = "failed"
)

// Repairs records the damage that a node has found in its metadata. Times are Unix seconds.
type Repairs struct {
	Files   int    `json:"files,omitempty"`   // how often a file was damaged
	Maps    int    `json:"maps,omitempty"`    // how often its cluster map differed from the majority's
	LastAt  int64  `json:"lastAt,omitempty"`  // of either
	Last    string `json:"last,omitempty"`    // what was wrong then
	MapAt   int64  `json:"mapAt,omitempty"`   // when the map last differed
	Refetch bool   `json:"refetch,omitempty"` // the loss of raft's log is counted already
}

// ChecksumLevel is the first level at which every program writes checksums.
const ChecksumLevel = 3

// IdentityFile is node.json with its spare. A nil fsys is the operating system's file system.
func IdentityFile(fsys vfs.FS, path string) metafile.Mirror {
	if fsys == nil {
		fsys = vfs.OS{}
	}
	return metafile.Mirror{FS: fsys, Name: filepath.Join(path, Epoch, IdentityName)}
}

// ReadIdentity reads and verifies node.json, or its spare if it is damaged. It never writes. Its
// error wraps fs.ErrNotExist if path is no first directory.
func ReadIdentity(path string, fsys vfs.FS) (id Identity, err error) {
	file := IdentityFile(fsys, path)
	c, err := file.Read(func(spare []byte) bool {
		var id Identity
		return json.Unmarshal(spare, &id) == nil && id.Format >= ChecksumLevel
	})
	if err == nil {
		id, err = parseIdentity(c.JSON, c.Sealed)
	}
	if err != nil {
		return id, fmt.Errorf("read %s: %w", file.Name, err)
	}
	return id, nil
}

// parseIdentity decodes node.json. sealed says that its checksum was verified. If it has none, an
// older program wrote it, so its format and its members are among those that they know.
func parseIdentity(b []byte, sealed bool) (id Identity, err error) {
	decode := metafile.DecodeStrictly
	if sealed {
		decode = json.Unmarshal
	}
	if err := decode(b, &id); err != nil {
		return id, err
	}
	switch {
	case !sealed && id.Format >= ChecksumLevel:
		return id, fmt.Errorf("format %d: %w", id.Format, metafile.ErrNoChecksum)
	case id.Format < 1:
		return id, fmt.Errorf("%w: there is no format %d", metafile.ErrDamaged, id.Format)
	case id.Format > state.NewestLevel:
		return id, fmt.Errorf("format %d, but this program supports up to %d: the cluster is at that level, %w", id.Format, state.NewestLevel, state.ErrNewer)
	case id.UUID == "" || len(id.UUID) > 64 || len(id.Cluster) > 64:
		return id, fmt.Errorf("%w: it names no node", metafile.ErrDamaged)
	}
	return id, nil
}
