package sheepdog

import (
	"bytes"
	"encoding/binary"
)

var le = binary.LittleEndian

// Frame is the header of a request or of an answer, as it is sent.
type Frame [48]byte

// Request is a request's header. Its Op says which form the bytes from 16 on have.
//
//	         0 version  1 op  2 flags  4 epoch  8 id  12 length
//	object  16 object  24 source  40 offset
//	VDI     16 size  24 base  28 copies  29 erasure code  31 shift  32 snapshot  36 lock
type Request struct {
	Version uint8
	Op      Op
	Flags   uint16
	ID      uint32
	Length  uint32 // of the payload with FlagWrite; else the most that the answer may carry

	Object, Source Object
	Offset         uint64 // within the object

	Size                   uint64
	Base                   uint32 // a vid
	Copies, Erasure, Shift uint8
	Snapshot               uint32 // a snapshot's number; for OpNew, not 0 means "take one"
	Lock                   uint32
}

func (o Op) namesObject() bool { return o < OpNew || o == OpFlush }

// Request reads the frame as a request.
func (f *Frame) Request() Request {
	r := Request{Version: f[0], Op: Op(f[1]), Flags: le.Uint16(f[2:]), ID: le.Uint32(f[8:]), Length: le.Uint32(f[12:])}
	if r.Op.namesObject() {
		r.Object, r.Source, r.Offset = Object(le.Uint64(f[16:])), Object(le.Uint64(f[24:])), le.Uint64(f[40:])
		return r
	}
	r.Size, r.Base = le.Uint64(f[16:]), le.Uint32(f[24:])
	r.Copies, r.Erasure, r.Shift = f[28], f[29], f[31]
	r.Snapshot, r.Lock = le.Uint32(f[32:]), le.Uint32(f[36:])
	return r
}

// Frame encodes the request.
func (r Request) Frame() *Frame {
	f := &Frame{r.Version, byte(r.Op)}
	le.PutUint16(f[2:], r.Flags)
	le.PutUint32(f[8:], r.ID)
	le.PutUint32(f[12:], r.Length)
	if r.Op.namesObject() {
		le.PutUint64(f[16:], uint64(r.Object))
		le.PutUint64(f[24:], uint64(r.Source))
		le.PutUint64(f[40:], r.Offset)
		return f
	}
	le.PutUint64(f[16:], r.Size)
	le.PutUint32(f[24:], r.Base)
	f[28], f[29], f[31] = r.Copies, r.Erasure, r.Shift
	le.PutUint32(f[32:], r.Snapshot)
	le.PutUint32(f[36:], r.Lock)
	return f
}

// Answer is an answer's header. Length bytes follow it.
//
//	           0 … 15 as in a request  16 result
//	VDI       24 vid  32 copies  33 shift
//	defaults  20 copies  22 shift
type Answer struct {
	Epoch, ID, Length uint32
	Result            Result
	Vid               uint32
	Copies, Shift     uint8
}

// Answer reads the frame as the answer to an Op.
func (f *Frame) Answer(to Op) Answer {
	a := Answer{Epoch: le.Uint32(f[4:]), ID: le.Uint32(f[8:]), Length: le.Uint32(f[12:]), Result: Result(le.Uint32(f[16:]))}
	switch {
	case to == OpDefaults:
		a.Copies, a.Shift = f[20], f[22]
	case !to.namesObject():
		a.Vid, a.Copies, a.Shift = le.Uint32(f[24:]), f[32], f[33]
	}
	return a
}

// Frame encodes the answer to a request, with that request's ID.
func (a Answer) Frame(to Request) *Frame {
	echo := Request{Version: to.Version, Op: to.Op, Flags: to.Flags, ID: to.ID, Length: a.Length}
	if to.readByTGT() {
		echo.Source, echo.Offset = to.Object, to.Offset // for Repair
	}
	f := echo.Frame()
	le.PutUint32(f[4:], a.Epoch)
	le.PutUint32(f[16:], uint32(a.Result))
	switch {
	case to.Op == OpDefaults:
		f[20], f[22] = a.Copies, a.Shift
	case !to.Op.namesObject():
		le.PutUint32(f[24:], a.Vid)
		f[32], f[33] = a.Copies, a.Shift
	}
	return f
}

// Repair restores a read that tgt repeats. tgt receives an answer's header into the memory of its
// request. If the connection then breaks within the data, it sends that header as its request. So
// our answers carry the object and the offset in fields that tgt ignores.
func (r *Request) Repair() {
	if r.readByTGT() && r.Object == 0 {
		r.Object, r.Source = r.Source, 0
	}
}

func (r Request) readByTGT() bool { return r.Op == OpRead && r.Flags&FlagTGT != 0 }

// Names is the payload that names a VDI and a snapshot's tag. OpNew takes the first half alone.
func Names(name, tag string) []byte {
	b := make([]byte, 2*NameBytes)
	copy(b[:NameBytes], name)
	copy(b[NameBytes:], tag)
	return b
}

// ParseNames reads such a payload, or its first half.
func ParseNames(b []byte) (name, tag string, err error) {
	if len(b) != NameBytes && len(b) != 2*NameBytes {
		return "", "", Invalid
	}
	return text(b[:NameBytes]), text(b[NameBytes:]), nil
}

func text(field []byte) string {
	before, _, _ := bytes.Cut(field, []byte{0})
	return string(before)
}
