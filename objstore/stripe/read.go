package stripe

import (
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// Range is some bytes of one shard.
type Range struct{ Shard, Off, Len int }

// holds says that the stripe has count blocks from place on.
func (r *Record) holds(place, count int) bool {
	return place >= 0 && count > 0 && place <= r.Blocks()-count
}

// Ranges returns the bytes of the data shards that hold count blocks from place on, in order. With
// K = 1 every shard has the same bytes. It returns nil if the stripe lacks some of the places.
func (r *Record) Ranges(place, count int) (list []Range) {
	if !r.holds(place, count) {
		return nil
	}
	at := sum(r.Lengths[:place])
	end := at + sum(r.Lengths[place:place+count])
	size := r.Code.shardSize(end + sum(r.Lengths[place+count:]))
	for at < end {
		n := min(end-at, size-at%size)
		list = append(list, Range{at / size, at % size, n})
		at += n
	}
	return list
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// decoder is shared by all goroutines. It starts none, and allocates its buffers when it is used.
var decoder = must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecodeAllCapLimit(true),
	zstd.WithDecoderMaxMemory(16*blockSize)))

// unpackBlock fills block, which has blockSize bytes, and says whether packed is a block.
func unpackBlock(packed, block []byte) bool {
	if len(packed) < blockSize {
		var err error
		if packed, err = decoder.DecodeAll(packed, block[:0:blockSize]); err != nil {
			return false
		}
	}
	copy(block, packed)
	return len(packed) == blockSize
}

// Unpack decodes one block for each of crcs, from place on, into dst. packed is the bytes that
// Ranges names. Each block must have its CRC-32C (E5), or the error is ErrCorrupt.
func (r *Record) Unpack(place int, packed, dst []byte, crcs []uint32) error {
	if !r.holds(place, len(crcs)) || len(dst) < len(crcs)*blockSize || len(packed) != sum(r.Lengths[place:place+len(crcs)]) {
		return fmt.Errorf("unpack stripe %v places %d+%d from %d bytes: %w", r.Name, place, len(crcs), len(packed), errFormat)
	}
	for i, crc := range crcs {
		n, block := r.Lengths[place+i], dst[i*blockSize:][:blockSize]
		if !unpackBlock(packed[:n], block) || crc32.Checksum(block, castagnoli) != crc {
			return fmt.Errorf("stripe %v place %d fails its checksum: %w", r.Name, place+i, ErrCorrupt)
		}
		packed = packed[n:]
	}
	return nil
}

// Read decodes one block for each of crcs, from place on, into dst. It calls fetch for one range at
// a time, and keeps what that returns until it ends.
//
// If fetch fails, the range is reconstructed from K other shards. If it fails with ErrCorrupt,
// parts of the range are tried too (E7). If a block fails its checksum although fetch succeeded,
// Read fetches complete shards and leaves out those that do not match the record. With fewer than K
// good shards the error is ErrTooFew, and says what is wrong with each of the others.
func (r *Record) Read(place int, dst []byte, crcs []uint32, fetch func(Range) ([]byte, error)) error {
	ranges := r.Ranges(place, len(crcs))
	var packed []byte
	for _, at := range ranges {
		b, err := r.readHalves(at, fetch)
		if err != nil {
			return err
		}
		packed = append(packed, b...)
	}
	err := r.Unpack(place, packed, dst, crcs)
	if !errors.Is(err, ErrCorrupt) {
		return err
	}
	checked := func(at Range) ([]byte, error) {
		b, err := fetch(at)
		if err == nil {
			err = r.CheckShard(at.Shard, b)
		}
		return b, err
	}
	packed = packed[:0]
	for _, at := range ranges {
		shard, err := r.readRange(Range{at.Shard, 0, r.ShardSize()}, checked)
		if err != nil {
			return err
		}
		packed = append(packed, shard[at.Off:at.Off+at.Len]...)
	}
	return r.Unpack(place, packed, dst, crcs)
}

// readHalves is readRange for shards that may be corrupt in different places.
func (r *Record) readHalves(want Range, fetch func(Range) ([]byte, error)) ([]byte, error) {
	corrupt := false
	b, err := r.readRange(want, func(at Range) ([]byte, error) {
		b, err := fetch(at)
		corrupt = corrupt || errors.Is(err, ErrCorrupt)
		return b, err
	})
	if err == nil || !corrupt || want.Len == 1 {
		return b, err
	}
	half := want.Len / 2
	first, err := r.readHalves(Range{want.Shard, want.Off, half}, fetch)
	if err != nil {
		return nil, err
	}
	second, err := r.readHalves(Range{want.Shard, want.Off + half, want.Len - half}, fetch)
	return slices.Concat(first, second), err
}

// readRange fetches a range from its own shard, or else from K others.
func (r *Record) readRange(want Range, fetch func(Range) ([]byte, error)) ([]byte, error) {
	n := r.Code.Shards()
	parts, failures := make([][]byte, n), make([]error, n)
	for i, have := 0, 0; i < n; i++ {
		at := Range{(want.Shard + i) % n, want.Off, want.Len}
		b, err := fetch(at)
		if err == nil && len(b) != at.Len {
			err = fmt.Errorf("%d bytes instead of %d", len(b), at.Len)
		}
		if failures[at.Shard] = err; err != nil {
			continue
		}
		parts[at.Shard] = b
		if have++; i == 0 || have == r.Code.K {
			return r.Code.Reconstruct(parts, want.Shard)
		}
	}
	var why []string
	for i, err := range failures {
		if err != nil {
			why = append(why, fmt.Sprintf("shard %d: %v", i, err))
		}
	}
	return nil, fmt.Errorf("%w: stripe %v needs %d of its %d shards, and %d can be read (%s)",
		ErrTooFew, r.Name, r.Code.K, n, n-len(why), strings.Join(why, "; "))
}
