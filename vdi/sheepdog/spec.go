package sheepdog

import (
	"fmt"
	"io/fs"
)

// The numbers in this file are the protocol's.

const (
	Port = 7000
	// Version is the newest version. The original's own tools send it; QEMU and tgt send 0 or 1.
	Version = 2
	// NameBytes is the size of a field that holds a name or a tag.
	NameBytes = 256
	// BitmapBytes is the size of the answer to OpReadVDIs: one bit for each vid.
	BitmapBytes = 1 << 24 / 8
	// ObjectShift says that objects have 4 MiB, unless an inode says otherwise.
	ObjectShift = 22
	// LockShared is the Request.Lock of clients that expect other writers. The normal lock is 0.
	LockShared = 1
)

// Op says what a request asks for.
type Op uint8

const (
	OpCreate   Op = 0x01 // the first write to an object
	OpRead     Op = 0x02
	OpWrite    Op = 0x03
	OpDiscard  Op = 0x05
	OpNew      Op = 0x11 // create, clone, snapshot or roll back
	OpLock     Op = 0x12
	OpRelease  Op = 0x13
	OpLookup   Op = 0x14
	OpReadVDIs Op = 0x15
	OpFlush    Op = 0x16
	OpDelete   Op = 0x17
	OpDefaults Op = 0x18
)

// Flags of a request.
const (
	FlagWrite  = 0x01 // a payload follows the header
	FlagCOW    = 0x02 // the new object begins as a copy of Request.Source
	FlagCache  = 0x04 // the write need not be durable before the next flush
	FlagDirect = 0x08
	FlagTGT    = 0x20 // the client is tgt
)

// Result is the outcome of a request. Every Result but Success is used as an error.
type Result uint32

const (
	Success       Result = 0x00
	NoObject      Result = 0x02
	IOError       Result = 0x03
	Exists        Result = 0x04
	Invalid       Result = 0x05
	SystemError   Result = 0x06
	Locked        Result = 0x07
	NoVDI         Result = 0x08
	NoBase        Result = 0x09
	NoTag         Result = 0x0e
	Starting      Result = 0x0f
	NotLocked     Result = 0x10
	ShuttingDown  Result = 0x11
	WrongVersion  Result = 0x14
	NoSpace       Result = 0x15
	WaitForFormat Result = 0x16
	WaitForJoin   Result = 0x17
	Halted        Result = 0x19
	ReadOnly      Result = 0x1a // the vid has become a snapshot: look the name up again
)

var resultTexts = map[Result]string{
	NoObject:      "no such object",
	IOError:       "I/O error",
	Exists:        "the VDI exists already",
	Invalid:       "invalid request",
	SystemError:   "the node refuses or has failed: see its log",
	Locked:        "the VDI is locked",
	NoVDI:         "no such VDI",
	NoBase:        "no such base VDI",
	NoTag:         "no such snapshot",
	Starting:      "the node is starting",
	NotLocked:     "the client has not locked the VDI",
	ShuttingDown:  "the cluster is shutting down",
	WrongVersion:  "the node speaks another version of the protocol",
	NoSpace:       "no space is left",
	WaitForFormat: "the cluster is not formatted",
	WaitForJoin:   "the cluster waits for nodes",
	Halted:        "the cluster has too few nodes",
	ReadOnly:      "the object belongs to a snapshot",
}

func (r Result) Error() string {
	if text, ok := resultTexts[r]; ok {
		return text
	}
	return fmt.Sprintf("result %#x", uint32(r))
}

// Is makes a missing VDI or snapshot an fs.ErrNotExist.
func (r Result) Is(target error) bool { return target == fs.ErrNotExist && (r == NoVDI || r == NoTag) }

// Object is an object's id.
//
//	bit 63 … 56 │ 55 … 32 │ 31 … 0
//	      kind  │   vid   │ index
type Object uint64

// Kind says what an object holds.
type Kind uint8

const (
	KindData    Kind = 0x00
	KindVMState Kind = 0x40 // the memory of a machine, saved with a snapshot
	KindInode   Kind = 0x80
)

// Of is the id of an object of this kind.
func (k Kind) Of(vid, index uint32) Object {
	return Object(k)<<56 | Object(vid&0xffffff)<<32 | Object(index)
}

func (o Object) Kind() Kind     { return Kind(o >> 56) }
func (o Object) Vid() uint32    { return uint32(o>>32) & 0xffffff }
func (o Object) Index() uint32  { return uint32(o) }
func (o Object) String() string { return fmt.Sprintf("%016x", uint64(o)) }
