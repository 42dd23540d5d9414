package medium

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/hashicorp/raft"
)

// Two kinds of checksums protect raft's log. Older programs ignore both, so they are written at
// every level.
//
// Each entry has one in raft.Log.Extensions. The leader computes it, and it travels with the entry:
//
//	CRC-32C of   index 8 │ term 8 │ type 1 │ data
//
// The seal covers the log as a whole: raft's term and vote, and which entries exist. Every
// transaction writes it:
//
//	transaction 8 │ CRC-32C of that 4 │ CRC-32C of the summary 4
//	summary:  entries 8 │ sum of their checksums 8 │ for each of VoteKeys: size 4 │ value
//
// If the seal names an earlier transaction than the file's newest, an older program has written
// since. Then the seal says nothing, and only the entries' own checksums count.
const (
	SealKey  = "!seal" // sorts first: a page that loses elements loses its last ones
	sealSize = 16

	TermKey      = "CurrentTerm"
	VoteTermKey  = "LastVoteTerm"
	CandidateKey = "LastVoteCand"

	// ReserveKey names a value that takes pages of the log's file, and gives them back.
	ReserveKey = "reserve"
)

// VoteKeys are the values that raft stores besides its entries.
var VoteKeys = []string{TermKey, VoteTermKey, CandidateKey}

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	be         = binary.BigEndian
)

// ErrDamaged reports that raft's log or a snapshot is not what was written.
var ErrDamaged = errors.New("damaged")

// Damaged returns an ErrDamaged with a reason.
func Damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

func entryChecksum(e *raft.Log) []byte {
	head := append(be.AppendUint64(be.AppendUint64(nil, e.Index), e.Term), byte(e.Type))
	sum := crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, e.Data)
	return be.AppendUint32(nil, sum)
}

// CheckEntry verifies an entry's checksum. An entry of an older program has none, and passes.
func CheckEntry(e *raft.Log) error {
	if len(e.Extensions) > 0 && !bytes.Equal(e.Extensions, entryChecksum(e)) {
		return Damaged("entry %d does not match its checksum", e.Index)
	}
	return nil
}

// WithChecksum returns the entry, or a copy of it that has a checksum.
func WithChecksum(e *raft.Log) *raft.Log {
	if len(e.Extensions) > 0 {
		return e
	}
	own := *e
	own.Extensions = entryChecksum(e)
	return &own
}

// Content is what raft's log holds. Entries and values are never changed in place.
type Content struct {
	Entries []*raft.Log // by index, ascending; there may be a gap before a snapshot's index
	Values  map[string][]byte
}

// Number returns a value that raft stored as a number, or 0.
func (c Content) Number(key string) uint64 {
	if v := c.Values[key]; len(v) == 8 {
		return be.Uint64(v)
	}
	return 0
}

// Seal is the seal of c in a transaction. All entries have their checksums.
func (c Content) Seal(tx uint64) []byte {
	var sum uint64
	for _, e := range c.Entries {
		sum += uint64(be.Uint32(e.Extensions))
	}
	summary := be.AppendUint64(be.AppendUint64(nil, uint64(len(c.Entries))), sum)
	for _, k := range VoteKeys {
		summary = append(be.AppendUint32(summary, uint32(len(c.Values[k]))), c.Values[k]...)
	}
	b := be.AppendUint64(nil, tx)
	b = be.AppendUint32(b, crc32.Checksum(b, castagnoli))
	return be.AppendUint32(b, crc32.Checksum(summary, castagnoli))
}

// Verify checks what was loaded from transaction tx, and gives all entries their checksums. sealed
// is false if an older program wrote last.
func (c Content) Verify(tx uint64) (sealed bool, err error) {
	for i, e := range c.Entries {
		if err := CheckEntry(e); err != nil {
			return false, err
		}
		c.Entries[i] = WithChecksum(e)
	}
	for _, k := range slices.Sorted(maps.Keys(c.Values)) {
		switch size := len(c.Values[k]); {
		case k == CandidateKey, k == ReserveKey, k == SealKey && size == sealSize:
		case (k == TermKey || k == VoteTermKey) && size == 8:
		default:
			return false, Damaged("it has a value %.20q of %d bytes", k, size)
		}
	}
	seal, ok := c.Values[SealKey]
	switch {
	case !ok, be.Uint32(seal[8:]) == crc32.Checksum(seal[:8], castagnoli) && be.Uint64(seal) < tx:
		if n := len(c.Entries); n > 0 && c.Entries[n-1].Term > c.Number(TermKey) {
			return false, Damaged("its term is %d, its last entry's %d", c.Number(TermKey), c.Entries[n-1].Term)
		}
		return false, nil
	case !bytes.Equal(seal, c.Seal(tx)):
		return false, Damaged("its term, its vote or its list of entries does not match the checksum")
	}
	return true, nil
}
