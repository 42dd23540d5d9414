package simulation

import (
	"encoding/binary"

	"github.com/sheepdog-go/sheepdog/objstore"
)

// With twins, all blocks that clients fill have the same checksum, and a resync must tell
// them apart by other means (R20). So must a replay (store rule 9).

// word is what a write of a value repeats. For twins it is the value and then its checksum.
func (w *sim) word(value uint64) uint64 {
	if !w.has[twins] {
		return value
	}
	return value | uint64(objstore.Checksum(binary.LittleEndian.AppendUint32(nil, uint32(value))))<<32
}

// value is the reverse of word. It leaves alone what no write has made.
func (w *sim) value(word uint64) uint64 {
	if value := uint64(uint32(word)); w.word(value) == word {
		return value
	}
	return word
}
