package backup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

var (
	// ErrDamaged says that a stream is not as it was written.
	ErrDamaged = errors.New("the backup is damaged")
	// ErrCut says that the end of a stream is missing.
	ErrCut = errors.New("the backup is cut off: its end is missing")
	// ErrNewer says that a newer program wrote the stream.
	ErrNewer = errors.New("a newer release of sheep wrote this backup; use that one to read it")
	// ErrNoBackup says that something else was given.
	ErrNoBackup = errors.New("this is not a backup made by `sheep vdi backup`")
)

// Kinds of records.
const (
	kindHead   = 1
	kindObject = 2
	kindEnd    = 3

	// only in a transfer stream
	kindKeepalive = 4
	kindFailure   = 5
)

const (
	prefaceBytes = len(magic) + 4
	recordBytes  = 16
	endBytes     = 8 + 32
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// record is one as it lies in the stream.
type record struct {
	kind, index uint32
	body        []byte
}

// header is what stands before the body.
func (r *record) header() []byte {
	b := make([]byte, 0, recordBytes)
	b = le.AppendUint32(b, r.kind)
	b = le.AppendUint32(b, r.index)
	b = le.AppendUint32(b, uint32(len(r.body)))
	return le.AppendUint32(b, crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, r.body))
}

// bodyMax is how long a record's body may be.
func bodyMax(kind uint32) int {
	switch kind {
	case kindHead:
		return headMax
	case kindObject:
		return packedMax
	case kindEnd:
		return endBytes
	case kindKeepalive:
		return 0
	case kindFailure:
		return failureBytesMax
	}
	return -1
}

// readRecord reads the next record and checks it.
func readRecord(in io.Reader) (*record, error) {
	var h [recordBytes]byte
	if _, err := io.ReadFull(in, h[:]); err != nil {
		return nil, cut(err)
	}
	r := &record{kind: le.Uint32(h[:]), index: le.Uint32(h[4:])}
	length := le.Uint32(h[8:])
	if most := bodyMax(r.kind); most < 0 || length > uint32(most) {
		return nil, fmt.Errorf("%w: a record of kind %d is %d bytes long", ErrDamaged, r.kind, length)
	}
	r.body = buffer(int(length))
	if _, err := io.ReadFull(in, r.body); err != nil {
		return nil, cut(err)
	}
	if crc32.Update(crc32.Checksum(h[:12], castagnoli), castagnoli, r.body) != le.Uint32(h[12:]) {
		return nil, fmt.Errorf("%w: a checksum is wrong", ErrDamaged)
	}
	return r, nil
}

// cut names the end of a stream that comes too early.
func cut(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrCut
	}
	return fmt.Errorf("%w: %w", errRead, err)
}
