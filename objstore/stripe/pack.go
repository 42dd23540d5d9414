package stripe

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/klauspost/compress/zstd"
)

// Codec says how a stripe's blocks are compressed. The numbers are on disk: append only.
type Codec uint8

const (
	Raw  Codec = 0 // not at all
	Zstd Codec = 1 // each block that gains an eighth is a zstd frame

	codecEnd = 2
)

func (c Codec) String() string {
	switch c {
	case Raw:
		return "raw"
	case Zstd:
		return "zstd"
	}
	return fmt.Sprintf("codec(%d)", uint8(c))
}

// compressedMax is the longest compressed block. A smaller gain is not worth the time of each read.
const compressedMax = blockSize - blockSize/8

// packer collects the blocks of one stripe. It is for one goroutine, and ends with Encode.
type packer struct {
	codec   Codec
	zstd    *zstd.Encoder // nil for Raw
	frame   []byte
	packed  []byte
	lengths []uint16
}

// newPacker begins a stripe.
func newPacker(codec Codec) *packer {
	p := &packer{codec: codec}
	// Blocks without repeats get no entropy coding. It gains 2 % on the files of a Debian system,
	// and makes packing of incompressible data take 3.6 times as long.
	if codec == Zstd {
		p.zstd = must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithEncoderCRC(false), zstd.WithSingleSegment(true), zstd.WithWindowSize(blockSize), zstd.WithLowerEncoderMem(true)))
	}
	return p
}

// must is for constructors that fail only if their options are wrong.
func must[T any](v T, err error) T {
	if err != nil {
		panic("stripe: " + err.Error())
	}
	return v
}

// Len is the number of blocks so far, which is the place of the next one.
func (p *packer) Len() int { return len(p.lengths) }

// Add adds the first blockSize bytes of block.
func (p *packer) Add(block []byte) {
	if !p.addIfSmaller(block) {
		p.add(block[:blockSize])
	}
}

// addIfSmaller is Add for a block that compresses by an eighth. It returns false for others.
func (p *packer) addIfSmaller(block []byte) bool {
	if p.zstd == nil {
		return false
	}
	if p.frame = p.zstd.EncodeAll(block[:blockSize], p.frame[:0]); len(p.frame) > compressedMax {
		return false
	}
	p.add(p.frame)
	return true
}

func (p *packer) add(packed []byte) {
	if len(p.packed)+len(packed) > cap(p.packed) { // append would copy a large stripe many times
		p.packed = slices.Grow(p.packed, max(len(p.packed), 16*blockSize))
	}
	p.packed = append(p.packed, packed...)
	p.lengths = append(p.lengths, uint16(len(packed)))
}

// Encode returns the stripe's record and its shards. Shards may share memory.
func (p *packer) Encode(name Name, code Code) (*Record, [][]byte, error) {
	if err := code.Validate(); err != nil {
		return nil, nil, err
	}
	if p.Len() == 0 || p.Len() > BlocksMax || p.codec >= codecEnd {
		return nil, nil, fmt.Errorf("encode stripe %v: %d blocks with %v: %w", name, p.Len(), p.codec, errFormat)
	}
	padding := code.K*code.shardSize(len(p.packed)) - len(p.packed)
	shards, err := code.split(append(p.packed, make([]byte, padding)...))
	if err != nil {
		return nil, nil, fmt.Errorf("encode stripe %v: %w", name, err)
	}
	r := &Record{Name: name, Code: code, Codec: p.codec, Lengths: p.lengths}
	for _, s := range shards {
		r.Hashes = append(r.Hashes, Hash(s))
	}
	*p = packer{codec: p.codec}
	return r, shards, nil
}

// Encode makes a stripe of consecutive blocks.
func Encode(name Name, code Code, codec Codec, blocks []byte) (*Record, [][]byte, error) {
	if len(blocks)%blockSize != 0 {
		return nil, nil, fmt.Errorf("encode stripe %v: %d bytes: %w", name, len(blocks), errFormat)
	}
	p := newPacker(codec)
	for block := range slices.Chunk(blocks, blockSize) {
		p.Add(block)
	}
	return p.Encode(name, code)
}

// Verify shows that shards which were read back hold blocks (E2). shards has nil for those that
// were not read. It needs all parity shards, and K shards in all. It decodes through the parity,
// since reading the data shards alone would not show that the parity is right.
func (r *Record) Verify(shards [][]byte, blocks []byte) error {
	c := r.Code
	if len(shards) != c.Shards() || len(blocks) != r.Blocks()*blockSize {
		return fmt.Errorf("verify stripe %v: %d shards and %d bytes: %w", r.Name, len(shards), len(blocks), errFormat)
	}
	for i, s := range shards {
		if s == nil && i >= c.K {
			return fmt.Errorf("verify stripe %v: parity shard %d is missing: %w", r.Name, i, ErrTooFew)
		}
		if s != nil {
			if err := r.CheckShard(i, s); err != nil {
				return err
			}
		}
	}
	data, err := r.dataThroughParity(shards)
	if err != nil {
		return err
	}
	if c.M > c.K { // some parity shards took no part
		if err := r.checkParity(data, shards[c.K:]); err != nil {
			return err
		}
	}
	packed, block := slices.Concat(data...), make([]byte, blockSize)
	for place, n := range r.Lengths {
		if !unpackBlock(packed[:n], block) || !bytes.Equal(block, blocks[place*blockSize:][:blockSize]) {
			return fmt.Errorf("verify stripe %v: place %d decodes to other bytes: %w", r.Name, place, ErrCorrupt)
		}
		packed = packed[n:]
	}
	return nil
}

// dataThroughParity decodes the data shards from the last K of the given shards.
func (r *Record) dataThroughParity(shards [][]byte) (data [][]byte, err error) {
	last := make([][]byte, len(shards))
	for i, n := len(shards)-1, 0; i >= 0 && n < r.Code.K; i-- {
		if last[i] = shards[i]; shards[i] != nil {
			n++
		}
	}
	data = make([][]byte, r.Code.K)
	for i := range data {
		if data[i], err = r.rebuildFrom(last, i); err != nil {
			return nil, err
		}
	}
	return data, nil
}

func (r *Record) checkParity(data, parity [][]byte) error {
	known := append(slices.Clone(data), make([][]byte, len(parity))...)
	for i := range parity { // which match their hashes
		if _, err := r.rebuildFrom(known, len(data)+i); err != nil {
			return err
		}
	}
	return nil
}
