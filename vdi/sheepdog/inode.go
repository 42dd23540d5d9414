package sheepdog

import (
	"fmt"
	"time"
)

const (
	// HeaderBytes is the size of an inode's header. The index follows it.
	HeaderBytes = 4664
	// IndexEntries is how many objects an index has room for. Each entry is a vid of EntryBytes.
	IndexEntries = 1 << 20
	EntryBytes   = 4
	// InodeBytes is the part of an inode that clients use.
	InodeBytes = HeaderBytes + IndexEntries*EntryBytes
	// StoredInodeBytes adds the reference counts that the original keeps behind the index.
	StoredInodeBytes = InodeBytes + IndexEntries*8
)

// Inode is the header of an inode.
//
//	  0 name      256 tag     512 created  520 frozen  528 VM clock  536 size  544 VM state
//	552 code      553 hyper   554 copies   555 shift   556 number    560 vid   564 parent
type Inode struct {
	Name, Tag string // a deleted VDI has no name
	Created   Time
	Frozen    Time   // not 0: it is a snapshot
	VMClock   uint64 // nanoseconds
	Size      uint64
	VMState   uint64 // bytes of saved memory
	Hyper     bool   // the index is a tree, for more than IndexEntries objects
	Copies    uint8
	Erasure   uint8  // 0: copies; otherwise K/2 in the upper four bits, and M in the lower
	Shift     uint8  // objects have 1<<Shift bytes
	Number    uint32 // of a snapshot; a working VDI has that of its next snapshot
	Vid       uint32
	Parent    uint32
}

// ParseInode reads a header.
func ParseInode(b *[HeaderBytes]byte) Inode {
	return Inode{
		Name: text(b[:256]), Tag: text(b[256:512]),
		Created: Time(le.Uint64(b[512:])), Frozen: Time(le.Uint64(b[520:])),
		VMClock: le.Uint64(b[528:]), Size: le.Uint64(b[536:]), VMState: le.Uint64(b[544:]),
		Erasure: b[552], Hyper: b[553] != 0, Copies: b[554], Shift: b[555],
		Number: le.Uint32(b[556:]), Vid: le.Uint32(b[560:]), Parent: le.Uint32(b[564:]),
	}
}

// Code is the VDI's erasure code as K:M, or "".
func (n Inode) Code() string {
	if n.Erasure == 0 {
		return ""
	}
	return fmt.Sprintf("%d:%d", n.Erasure>>4*2, n.Erasure&0xf)
}

// Bytes encodes the header.
func (n Inode) Bytes() *[HeaderBytes]byte {
	b := new([HeaderBytes]byte)
	copy(b[:], Names(n.Name, n.Tag))
	le.PutUint64(b[512:], uint64(n.Created))
	le.PutUint64(b[520:], uint64(n.Frozen))
	le.PutUint64(b[528:], n.VMClock)
	le.PutUint64(b[536:], n.Size)
	le.PutUint64(b[544:], n.VMState)
	if n.Hyper {
		b[553] = 1
	}
	b[552], b[554], b[555] = n.Erasure, n.Copies, n.Shift
	le.PutUint32(b[556:], n.Number)
	le.PutUint32(b[560:], n.Vid)
	le.PutUint32(b[564:], n.Parent)
	return b
}

// Time has Unix seconds in its upper half and nanoseconds in its lower half.
type Time uint64

// TimeOf converts a time. The result is never 0.
func TimeOf(t time.Time) Time { return max(1, Time(t.Unix())<<32|Time(t.Nanosecond())) }

// Time converts it back.
func (t Time) Time() time.Time { return time.Unix(int64(t>>32), int64(uint32(t))) }
