package copier

import (
	"errors"

	"github.com/cespare/xxhash/v2"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Object is one copy of an object with all its layers, on a drive of this node or on another node.
// An objstore.BlockError reports that a block is bad there, or that the object's tables are lost
// (objstore.ErrDamaged).
type Object interface {
	// Part describes the layers in a range, or only the first ones if more is true. It returns nil
	// if the object does not exist.
	Part(r objstore.Range) (u *objstore.Unit, more bool, err error)
	// Read reads len(crcs) neighbouring blocks of a layer as they are now, with their checksums.
	Read(vid objstore.Vid, first int, dst []byte, crcs []uint32) error
	// Digests reads at least the wanted blocks of a layer, or all of them if wanted is nil.
	Digests(vid objstore.Vid, wanted *objstore.Blocks) (*Digests, error)
	// Ages reports when the blocks of a layer were written. It returns nil if the layer does not
	// exist or is lost.
	Ages(vid objstore.Vid) (*objstore.Ages, error)
	// ChangedSince marks the blocks that entries above lsn may have changed, in any layer. It
	// returns nil if that is not known.
	ChangedSince(lsn uint64) *objstore.Blocks
	// LastEntry returns an LSN that all further changes will exceed, or 0. The object's version
	// does not promise that, since it can be ahead of the group's log (R20).
	LastEntry() uint64

	// Put stores blocks where no read sees them. With sync, all that was put becomes durable.
	Put(items []wire.CopyItem, data []byte, owner wire.Holder, sync bool) error
	// Install atomically makes the object what u describes, or deletes it if u is nil. It uses the
	// blocks that were put, and otherwise those that the object has. It compares only checksums.
	Install(u *objstore.Unit) error
	// Lay is Install for the layers of one part. The object cannot be read until Install.
	Lay(part *objstore.Unit) error
}

// OneLayer is the range that describes a single layer.
func OneLayer(vid objstore.Vid) objstore.Range {
	return objstore.Range{After: vid - 1, To: vid, Blocks: objstore.BlocksPerObject}
}

// NotPlain reports whether a read failed because the block has been freed or encoded.
func NotPlain(err error) bool {
	return errors.Is(err, objstore.ErrStale) || errors.Is(err, objstore.ErrEncoded)
}

// Digest is a hash that tells whether two blocks are equal. It is 0 if a block was not read.
type Digest uint64

// DigestOf hashes a block.
func DigestOf(block []byte) Digest { return Digest(max(1, xxhash.Sum64(block))) }

// Digests are those of one layer, by block.
type Digests [objstore.BlocksPerObject]Digest

// Contradict reports whether a block is readable in both layers, and differs.
func (d *Digests) Contradict(other *Digests) bool {
	for i := range d {
		if d[i] != 0 && other[i] != 0 && d[i] != other[i] {
			return true
		}
	}
	return false
}
