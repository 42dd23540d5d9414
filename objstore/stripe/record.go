package stripe

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Record describes a stripe. It never changes.
//
//	 0  magic   u32 "SSTR"
//	 4  format  u8 = 1 | codec u8 | k u8 | m u8
//	 8  key     u64 | term u64 | n u64
//	32  blocks  u32 | zero u32
//	40  hash    u64 × (k + m)
//	    length  u16 × blocks
//	    zeros up to 4,096 bytes
//
// All numbers are little-endian. It is stored as a block, and the block's checksum covers it.
type Record struct {
	Name    Name
	Code    Code
	Codec   Codec
	Lengths []uint16 // of each packed block; blockSize: it is not compressed
	Hashes  []uint64 // of each shard
}

// recordSize is the length of a marshaled record.
const recordSize = blockSize

const (
	recordMagic  = "SSTR"
	recordFormat = 1
	recordHead   = 40
)

// Marshal returns the recordSize bytes of a record that Encode or ParseRecord made.
func (r *Record) Marshal() []byte {
	le := binary.LittleEndian
	b := append(make([]byte, 0, recordSize), recordMagic...)
	b = append(b, recordFormat, byte(r.Codec), byte(r.Code.K), byte(r.Code.M))
	for _, v := range [...]uint64{r.Name.Key, r.Name.Term, r.Name.N, uint64(len(r.Lengths))} {
		b = le.AppendUint64(b, v)
	}
	for _, h := range r.Hashes {
		b = le.AppendUint64(b, h)
	}
	for _, n := range r.Lengths {
		b = le.AppendUint16(b, n)
	}
	return b[:recordSize]
}

var zeros [recordSize]byte

// ParseRecord decodes a record. It does not keep b.
func ParseRecord(b []byte) (*Record, error) {
	le := binary.LittleEndian
	if len(b) != recordSize || string(b[:4]) != recordMagic {
		return nil, fmt.Errorf("not a stripe's record: %w", errFormat)
	}
	if b[4] != recordFormat || Codec(b[5]) >= codecEnd {
		return nil, fmt.Errorf("stripe record of format %d with codec %d needs a newer program: %w", b[4], b[5], errFormat)
	}
	r := &Record{
		Name:  Name{le.Uint64(b[8:]), le.Uint64(b[16:]), le.Uint64(b[24:])},
		Code:  Code{int(b[6]), int(b[7])},
		Codec: Codec(b[5]),
	}
	if err := r.Code.Validate(); err != nil {
		return nil, fmt.Errorf("record of stripe %v: %w", r.Name, err)
	}
	blocks := le.Uint64(b[32:])
	if blocks == 0 || blocks > BlocksMax {
		return nil, fmt.Errorf("record of stripe %v: %d blocks: %w", r.Name, blocks, errFormat)
	}
	r.Hashes, r.Lengths, b = make([]uint64, r.Code.Shards()), make([]uint16, blocks), b[recordHead:]
	for i := range r.Hashes {
		r.Hashes[i], b = le.Uint64(b), b[8:]
	}
	for i := range r.Lengths {
		n := le.Uint16(b[2*i:])
		if n == 0 || n > blockSize || n < blockSize && r.Codec == Raw {
			return nil, fmt.Errorf("record of stripe %v: place %d has %d bytes: %w", r.Name, i, n, errFormat)
		}
		r.Lengths[i] = n
	}
	if b = b[2*blocks:]; string(b) != string(zeros[:len(b)]) {
		return nil, fmt.Errorf("record of stripe %v: reserved bytes are not zero: %w", r.Name, errFormat)
	}
	return r, nil
}

// Blocks is the number of blocks in the stripe.
func (r *Record) Blocks() int { return len(r.Lengths) }

// PackedSize is the size of all blocks after compression.
func (r *Record) PackedSize() int { return sum(r.Lengths) }

// ShardSize is the size of each shard. It is a multiple of blockSize, so a block of a stripe
// without compression lies in one shard and in one page of it.
func (r *Record) ShardSize() int { return r.Code.shardSize(r.PackedSize()) }

// StoredSize is the size of all shards.
func (r *Record) StoredSize() int { return r.ShardSize() * r.Code.Shards() }

func (c Code) shardSize(packed int) int {
	row := c.K * blockSize
	return (packed + row - 1) / row * blockSize
}

func sum(lengths []uint16) (n int) {
	for _, l := range lengths {
		n += int(l)
	}
	return n
}

// Hash is the hash of a shard, as a record has it.
func Hash(shard []byte) uint64 { return xxhash.Sum64(shard) }

// CheckShard returns ErrCorrupt unless shard is all of the stripe's shard i.
func (r *Record) CheckShard(i int, shard []byte) error {
	if i < 0 || i >= len(r.Hashes) {
		return fmt.Errorf("stripe %v has no shard %d: %w", r.Name, i, errFormat)
	}
	if len(shard) != r.ShardSize() || Hash(shard) != r.Hashes[i] {
		return fmt.Errorf("shard %d of stripe %v does not match its record: %w", i, r.Name, ErrCorrupt)
	}
	return nil
}

// Rebuild returns one complete shard. shards has the stripe's shards, or nil where one is missing.
// Those that do not match the record count as missing. The result is verified.
func (r *Record) Rebuild(shards [][]byte, shard int) ([]byte, error) {
	good := slices.Clone(shards)
	for i := range good {
		if good[i] != nil && r.CheckShard(i, good[i]) != nil {
			good[i] = nil
		}
	}
	return r.rebuildFrom(good, shard)
}

// rebuildFrom is Rebuild for shards that were checked.
func (r *Record) rebuildFrom(good [][]byte, shard int) ([]byte, error) {
	b, err := r.Code.Reconstruct(good, shard)
	if err != nil {
		return nil, fmt.Errorf("stripe %v: %w", r.Name, err)
	}
	if err := r.CheckShard(shard, b); err != nil {
		return nil, err
	}
	return b, nil
}
