// Package aside is about blocks that are set aside: an older copy had them, no current copy can
// read them, and nothing proves that they are the current version (R34 in
// docs/design/replication.md).
//
// A primary writes them to files before the older copy is overwritten or deleted. From then on only
// a person decides: Recover writes them to a VDI, and removing the files gives them up.
package aside

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Layer is the content of one file: blocks of one layer of one object.
type Layer struct {
	Cluster string
	Key     objstore.Key
	RootGen uint64
	Vid     objstore.Vid // 0: the blocks were in no layer, and are zeros
	Gen     uint64
	LSN     uint64 // the object's version in the older copy
	Blocks  []Block
}

// Block is one block, as it was stored. In an encrypted VDI that is ciphertext.
type Block struct {
	Index uint16
	Disk  uint64 // state.VDI.Disk of the VDI that it belongs to; 0: not known
	Data  []byte // nil: zeros
}

// A file is magic, the Layer as JSON, and the CRC-32C of both as a little-endian u32.
const magic = "sheepdog blocks set aside, format 1\n"

// Encode returns a file's name and content. Equal layers have equal names.
func (l *Layer) Encode() (name string, data []byte) {
	text, _ := json.Marshal(l) // it has no type that can fail
	data = append([]byte(magic), text...)
	sum := objstore.Checksum(data)
	return fmt.Sprintf("%v-%06x-%d-%08x", l.Key, l.Vid, l.LSN, sum), binary.LittleEndian.AppendUint32(data, sum)
}

// Parse decodes a file.
func Parse(data []byte) (*Layer, error) {
	end := len(data) - 4
	if end < len(magic) || string(data[:len(magic)]) != magic {
		return nil, errors.New("it is not a file of blocks that this release has set aside")
	}
	l := new(Layer)
	if objstore.Checksum(data[:end]) != binary.LittleEndian.Uint32(data[end:]) || json.Unmarshal(data[len(magic):end], l) != nil {
		return nil, errors.New("it is corrupt")
	}
	for _, b := range l.Blocks {
		if b.Index >= objstore.BlocksPerObject || b.Data != nil && len(b.Data) != objstore.BlockSize {
			return nil, fmt.Errorf("its block %d is malformed", b.Index)
		}
	}
	return l, nil
}

// Roots returns the families that files with these names are about.
func Roots(names []string) (roots []objstore.Vid) {
	for _, name := range names {
		if key, ok := keyOf(name); ok && !slices.Contains(roots, key.Root()) {
			roots = append(roots, key.Root())
		}
	}
	return roots
}

// keyOf returns the object that a file's name is about.
func keyOf(name string) (key objstore.Key, ok bool) {
	first, _, cut := strings.Cut(name, "-")
	n, err := strconv.ParseUint(first, 16, 64)
	return objstore.Key(n), cut && err == nil && !strings.HasSuffix(name, ".new")
}

// DiskOf returns Block.Disk for a layer, as far as the map knows it.
func DiskOf(m *state.Map, vid objstore.Vid, gen uint64) uint64 {
	if v := m.VDI(vid); v != nil && v.Gen == gen {
		return v.Disk
	}
	for _, l := range m.Merged {
		if l.Vid == vid && l.Gen == gen {
			return m.VDI(l.Into).Disk
		}
	}
	return 0
}
