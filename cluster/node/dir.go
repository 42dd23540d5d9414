package node

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

const (
	lockName     = "node.lock"
	epochDir     = "epoch"
	identityName = "node.json"
	// incarnationsMax is how many incarnations are remembered. What counts is the newest that was
	// registered. It is among these, unless the node was restarted this often without reaching the
	// cluster once.
	incarnationsMax = 256
)

// identity is what a directory knows of its node, in epoch/node.json.
type identity struct {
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
	// Incarnations are all that were made durable here, the newest last (R5).
	Incarnations []uint64 `json:"incarnations"`
	// Since is the oldest incarnation from which on the disks have every write that was
	// acknowledged (whole.go). Boot is the machine's boot in which the newest began. Stopped says
	// that the newest ended in order.
	Since   uint64 `json:"since,omitempty"`
	Boot    string `json:"boot,omitempty"`
	Stopped bool   `json:"stopped,omitempty"`
	// WriteCount rises when the node has stored writes, from level 4 on (history.go).
	WriteCount uint64 `json:"writeCount,omitempty"`
	// Disks are the stores that were made for this node. If one of them is missing, so is what it
	// held (missing.go).
	Disks []knownDisk `json:"disks,omitempty"`
	// Gone are disks that were removed from this node. If one turns up again it is not used.
	Gone []string `json:"gone,omitempty"`
	// Vacated are the directories that held a drive of this node, and no longer do (vacated.go).
	Vacated []string `json:"vacated,omitempty"`
	// Alone says that the cluster has no other node from which raft's log could be fetched.
	Alone bool `json:"alone,omitempty"`
	// Repairs records the damage that the node has found in its metadata (metadata.go).
	Repairs Repairs `json:"repairs,omitzero"`
	// Replacing says that the node has yet to take over the drives of another (replace.go). After
	// that, Former are the UUIDs that its drives may name. The last is the one that it replaced.
	Replacing bool     `json:"replacing,omitempty"`
	Former    []string `json:"former,omitempty"`
}

// knownDisk is a store of this node: who it is, and where it was last.
type knownDisk struct {
	UUID  string    `json:"uuid"`
	Dir   string    `json:"dir"`
	State DiskState `json:"state,omitempty"`
	Why   string    `json:"why,omitempty"` // DiskFailed, DiskMissing: what the disk said
	// Was is the state that a missing disk had before.
	Was DiskState `json:"was,omitempty"`
	// Inc is the last incarnation that the disk was told: a disk that does not know it is an older
	// copy. 0: it was told none yet.
	Inc uint64 `json:"incarnation,omitempty"`
	// Lost says that it went with the first directory of a replaced node, and is not expected back.
	Lost bool `json:"lost,omitempty"`
}

// dir is a node's first directory, locked.
type dir struct {
	path string
	fs   vfs.FS
	lock io.Closer

	mu   sync.Mutex // guards what follows, and the two files
	id   identity
	keys []byte // what keys.json holds; nil: there is none
}

// openDir locks a directory and reads the node's identity, or makes one. A nil fsys is the
// operating system's file system.
func openDir(path string, fsys vfs.FS) (*dir, error) {
	if fsys == nil {
		fsys = vfs.OS{}
	}
	d := &dir{path: path, fs: fsys}
	err := mkdirAll(fsys, filepath.Join(path, epochDir))
	if err != nil {
		return nil, fmt.Errorf("open node directory: %w", err)
	}
	if d.lock, err = lockDir(fsys, path); err != nil {
		return nil, err
	}
	if err := d.read(); err != nil {
		d.lock.Close()
		return nil, err
	}
	return d, nil
}

func mkdirAll(fsys vfs.FS, path string) error {
	if _, ok := fsys.(vfs.OS); ok {
		return os.MkdirAll(path, 0o700)
	}
	err := fsys.Mkdir(path)
	if errors.Is(err, fs.ErrNotExist) {
		if err = mkdirAll(fsys, filepath.Dir(path)); err == nil {
			err = fsys.Mkdir(path)
		}
	}
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return errors.Join(err, fsys.SyncDir(filepath.Dir(path)))
}

// lockDir takes the directory's lock. Closing the file frees the lock, and so does the process's
// end.
func lockDir(fsys vfs.FS, path string) (io.Closer, error) {
	if err := mkdirAll(fsys, path); err != nil {
		return nil, fmt.Errorf("open node directory: %w", err)
	}
	l, err := fsys.Lock(filepath.Join(path, lockName))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("directory %s is in use by another daemon", path)
	}
	if err != nil {
		return nil, fmt.Errorf("lock node directory: %w", err)
	}
	return l, nil
}

func (d *dir) close() { d.lock.Close() }

// read reads the identity; a directory without one gets one.
func (d *dir) read() error {
	id, _, err := readIdentity(d.fs, d.path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := d.fs.ReadDir(d.raft()); err == nil {
			return identityLost(fmt.Errorf("directory %s is incomplete: it has a raft log but no %s", d.path, filepath.Join(epochDir, identityName)))
		}
		d.id = identity{Format: 1, UUID: newUUID()}
		return d.write(d.id)
	}
	if errors.Is(err, metafile.ErrDamaged) || metafile.Unreadable(err) {
		return identityLost(err)
	}
	d.id = id
	return err
}

// checksumLevel is the first level at which every program writes checksums.
const checksumLevel = 3

func identityFile(fsys vfs.FS, path string) metafile.Mirror {
	if fsys == nil {
		fsys = vfs.OS{}
	}
	return metafile.Mirror{FS: fsys, Name: filepath.Join(path, epochDir, identityName)}
}

// readIdentity reads node.json, or its spare if it is damaged, and changes nothing.
func readIdentity(fsys vfs.FS, path string) (id identity, sealed bool, err error) {
	file := identityFile(fsys, path)
	c, err := file.Read(func(spare []byte) bool {
		var id identity
		return json.Unmarshal(spare, &id) == nil && id.Format >= checksumLevel
	})
	if err == nil {
		id, err = parseIdentity(c.JSON, c.Sealed)
	}
	if err != nil {
		return id, false, fmt.Errorf("read %s: %w", file.Name, err)
	}
	return id, c.Sealed, nil
}

// isBlank reports whether a first directory holds no node, or one that has never had a cluster.
func isBlank(dir string, fsys vfs.FS) bool {
	id, _, err := readIdentity(fsys, dir)
	return errors.Is(err, fs.ErrNotExist) || err == nil && id.Cluster == "" && !id.Replacing
}

// ClusterOf reads from a node's first directory which cluster it belongs to; "": none. It is also
// "" if the directory cannot be read: Start says why. A nil fsys is the operating system's file
// system.
func ClusterOf(dir string, fsys vfs.FS) string {
	id, _, err := readIdentity(fsys, dir)
	if err != nil {
		return ""
	}
	return id.Cluster
}

// parseIdentity decodes node.json. sealed says that its checksum was verified. If it has none, an
// older program wrote it, so its format and its members are among those that they know.
func parseIdentity(b []byte, sealed bool) (id identity, err error) {
	decode := metafile.DecodeStrictly
	if sealed {
		decode = json.Unmarshal
	}
	if err := decode(b, &id); err != nil {
		return id, err
	}
	switch {
	case !sealed && id.Format >= checksumLevel:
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

func (id identity) encode() []byte {
	b, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		panic(err) // it has only strings, numbers and lists of them
	}
	return append(b, '\n')
}

// write replaces the identity durably. After a crash the old or the new one is there.
func (d *dir) write(id identity) error {
	if err := identityFile(d.fs, d.path).Write(id.encode()); err != nil {
		return fmt.Errorf("write node identity: %w", err)
	}
	return nil
}

// raft is where raft's log lies.
func (d *dir) raft() string { return RaftDir(d.path) }

func (d *dir) get() identity {
	d.mu.Lock()
	defer d.mu.Unlock()
	id := d.id
	id.Incarnations, id.Disks, id.Gone = slices.Clone(id.Incarnations), slices.Clone(id.Disks), slices.Clone(id.Gone)
	return id
}

// change makes a change durable.
func (d *dir) change(f func(*identity)) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	id := d.id
	id.Incarnations, id.Disks, id.Gone = slices.Clone(id.Incarnations), slices.Clone(id.Disks), slices.Clone(id.Gone)
	f(&id)
	id.Vacated = vacated(id.Vacated, d.id.Disks, id.Disks)
	if err := d.write(id); err != nil {
		return err
	}
	d.id = id
	return nil
}

func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	s := hex.EncodeToString(b[:])
	return s[:8] + "-" + s[8:12] + "-" + s[12:16] + "-" + s[16:20] + "-" + s[20:]
}

// bootID is this boot of this machine.
func bootID() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("read the machine's boot id: %w", err)
	}
	if len(b) < 36 {
		return "", fmt.Errorf("the machine's boot id is %q", b)
	}
	return string(b[:36]), nil
}
