package nodedir

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// SavedMapName names the store's value that holds a copy of the cluster map (epoch/map). The store
// checksums, replaces and scrubs it. The value is a gzip stream (RFC 1952) of what state.WriteMap
// writes, whose first byte is the format's version. The modification time in the gzip header is the
// time of saving.
const SavedMapName = "map"

// savedMapInflatedMax bounds the memory that a damaged value can take. It holds a million VDIs.
const savedMapInflatedMax = 1 << 30

// ReadSavedMap returns the copy of the cluster map on a stopped node's drive, and the time at which
// it was saved. The map has no users, keys or sessions. The error is fs.ErrNotExist if the drive
// has no copy, as in clusters below level 3. A nil fsys is the operating system's file system.
func ReadSavedMap(dir string, fsys vfs.FS) (*state.Map, time.Time, error) {
	b, err := objstore.ReadMeta(objstore.Config{Dir: dir, FS: readOnly(fsys)}, SavedMapName)
	if err != nil {
		return nil, time.Time{}, err
	}
	return ParseSavedMap(b)
}

// ParseSavedMap decodes the value.
func ParseSavedMap(b []byte) (*state.Map, time.Time, error) {
	z, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return nil, time.Time{}, fmt.Errorf("decode the saved cluster map: %w", err)
	}
	at := z.ModTime
	m, err := state.ReadMap(io.LimitReader(z, savedMapInflatedMax))
	return m, at, err
}

// RegisteredAddrs lists the main and peer addresses (host:port) that the node of a first directory
// last had in its cluster. It is empty if the directory does not tell.
func RegisteredAddrs(dir string, fsys vfs.FS) []string {
	id, err := ReadIdentity(dir, fsys)
	if err != nil {
		return nil
	}
	if m, _, err := ReadSavedMap(dir, fsys); err == nil {
		if n := m.NodeByUUID(id.UUID); n != nil {
			return append([]string{n.Addr}, n.PeerAddrs...)
		}
	}
	return nil
}
