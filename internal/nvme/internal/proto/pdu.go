// Package proto has the wire formats of NVMe/TCP that the target and the initiator share. The
// numbers are those of the NVM Express base, NVM command set and TCP transport specifications. All
// integers are little-endian.
//
//	| type 1 | flags 1 | header length 1 | data offset 1 | PDU length 4 | rest of the header |
//	| header digest 4, if agreed | padding | data | data digest 4, if agreed and there is data |
package proto

import (
	"encoding/binary"
	"hash/crc32"
)

// LE is the protocol's byte order.
var LE = binary.LittleEndian

// The types of PDU.
const (
	ICReq    = 0
	ICResp   = 1
	H2CTerm  = 2
	C2HTerm  = 3
	Capsule  = 4
	Response = 5
	H2CData  = 6
	C2HData  = 7
	R2T      = 9
)

// The flags of a PDU.
const (
	flagHeaderDigest = 1 << 0
	flagDataDigest   = 1 << 1
	FlagLast         = 1 << 2
	flagSuccess      = 1 << 3 // C2HData: no response follows
)

const (
	commonLen = 8
	digestLen = 4
	initLen   = 128 // of ICReq and ICResp
	shortLen  = 24  // of all headers but those and a capsule's
)

// headerLen returns the length of the header of a type of PDU, or 0 for an unknown type.
func headerLen(kind byte) int {
	switch kind {
	case ICReq, ICResp:
		return initLen
	case Capsule:
		return commonLen + len(Command{})
	case H2CTerm, C2HTerm, Response, H2CData, C2HData, R2T:
		return shortLen
	}
	return 0
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Digest is the CRC-32C of b.
func Digest(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// Terms is what ICReq asks for and ICResp grants.
//
//	| common header 8 | version 2 | alignment 1 | digests 1 | limit 4 | reserved 112 |
type Terms struct {
	Version                  uint16
	Align                    uint8 // data for this side starts at a multiple of 4*(Align+1)
	HeaderDigest, DataDigest bool
	Limit                    uint32 // ICResp: the most data in one H2CData
}

// ParseTerms reads the header of an ICReq or ICResp.
func ParseTerms(h []byte) Terms {
	return Terms{LE.Uint16(h[8:]), h[10], h[11]&1 != 0, h[11]&2 != 0, LE.Uint32(h[12:])}
}

// Append appends an ICReq or ICResp.
func (t Terms) Append(b []byte, kind byte) []byte {
	h := [initLen]byte{0: kind, 2: initLen, 4: initLen, 10: t.Align}
	LE.PutUint16(h[8:], t.Version)
	if t.HeaderDigest {
		h[11] |= 1
	}
	if t.DataDigest {
		h[11] |= 2
	}
	LE.PutUint32(h[12:], t.Limit)
	return append(b, h[:]...)
}

// appendHeader appends all of a PDU that precedes its n bytes of data.
func (t Terms) appendHeader(b []byte, kind, flags byte, rest []byte, n int) []byte {
	start, end := len(b), commonLen+len(rest)
	if t.HeaderDigest {
		flags |= flagHeaderDigest
		end += digestLen
	}
	offset, total := 0, end
	if n > 0 {
		unit := 4 * (int(t.Align) + 1)
		offset = (end + unit - 1) / unit * unit
		total = offset + n
		if t.DataDigest {
			flags |= flagDataDigest
			total += digestLen
		}
	}
	b = append(b, kind, flags, byte(commonLen+len(rest)), byte(offset))
	b = append(LE.AppendUint32(b, uint32(total)), rest...)
	if t.HeaderDigest {
		b = LE.AppendUint32(b, Digest(b[start:]))
	}
	for len(b)-start < offset {
		b = append(b, 0)
	}
	return b
}

// AppendCapsule appends the header of a command with n bytes of data in its capsule.
func (t Terms) AppendCapsule(b []byte, c *Command, n int) []byte {
	return t.appendHeader(b, Capsule, 0, c[:], n)
}

// Completion is the answer to a command.
//
//	| common header 8 | result 8 | queue head 2 | queue 2 | command ID 2 | status<<1 2 |
type Completion struct {
	Result          uint64
	Head, Queue, ID uint16
	Status          Status
}

// ParseCompletion reads the header of a Response.
func ParseCompletion(h []byte) Completion {
	return Completion{LE.Uint64(h[8:]), LE.Uint16(h[16:]), LE.Uint16(h[18:]), LE.Uint16(h[20:]), Status(LE.Uint16(h[22:]) >> 1)}
}

// AppendCompletion appends a Response.
func (t Terms) AppendCompletion(b []byte, c Completion) []byte {
	var h [shortLen - commonLen]byte
	LE.PutUint64(h[0:], c.Result)
	LE.PutUint16(h[8:], c.Head)
	LE.PutUint16(h[10:], c.Queue)
	LE.PutUint16(h[12:], c.ID)
	LE.PutUint16(h[14:], uint16(c.Status)<<1)
	return t.appendHeader(b, Response, 0, h[:], 0)
}

// Transfer is the header of an R2T, H2CData or C2HData.
//
//	| common header 8 | command ID 2 | tag 2 | offset 4 | length 4 | reserved 4 |
type Transfer struct {
	ID, Tag        uint16
	Offset, Length uint32
}

// ParseTransfer reads the header of an R2T, H2CData or C2HData.
func ParseTransfer(h []byte) Transfer {
	return Transfer{LE.Uint16(h[8:]), LE.Uint16(h[10:]), LE.Uint32(h[12:]), LE.Uint32(h[16:])}
}

// AppendTransfer appends an R2T, or the header of an H2CData or C2HData.
func (t Terms) AppendTransfer(b []byte, kind, flags byte, x Transfer) []byte {
	var h [shortLen - commonLen]byte
	LE.PutUint16(h[0:], x.ID)
	LE.PutUint16(h[2:], x.Tag)
	LE.PutUint32(h[4:], x.Offset)
	LE.PutUint32(h[8:], x.Length)
	if kind == R2T {
		x.Length = 0
	}
	return t.appendHeader(b, kind, flags, h[:], int(x.Length))
}

// Violation is a breach of the transport protocol. It ends the connection.
type Violation struct {
	Code uint16
	What string
}

// The codes of a Violation.
const (
	BadHeader       = 1
	BadSequence     = 2
	BadHeaderDigest = 3
	OutOfRange      = 4
	TooMuchData     = 5
	Unsupported     = 6
)

func (v *Violation) Error() string { return "protocol violation: " + v.What }

// Append appends the C2HTerm that reports v.
func (v *Violation) Append(b []byte) []byte {
	var h [shortLen - commonLen]byte
	LE.PutUint16(h[:], v.Code)
	return Terms{}.appendHeader(b, C2HTerm, 0, h[:], 0)
}
