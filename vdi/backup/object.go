package backup

import (
	"fmt"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

const (
	blocksPerObject = client.ObjectSize / client.BlockSize

	runBytes  = 8
	plainMax  = 4 + blocksPerObject*(runBytes+extraMax+client.BlockSize)
	packedMax = plainMax + plainMax/64 // what zstd makes of bytes that can't be compressed
)

// run is a row of neighbouring blocks that changed.
type run struct {
	first, blocks uint16
	data          bool // they hold bytes; else they became zeros
}

// changed is what changed in one object.
type changed struct {
	index  uint32
	runs   []run
	data   []byte // of the runs with data, one after the other
	memory []byte // the buffer that holds data, for recycle
}

// dataBlocks is how many blocks of the runs hold bytes.
func dataBlocks(runs []run) (n int) {
	for _, r := range runs {
		if r.data {
			n += int(r.blocks)
		}
	}
	return n
}

func newEncoder(atOnce int) (*zstd.Encoder, error) {
	return zstd.NewWriter(nil, zstd.WithEncoderConcurrency(atOnce), zstd.WithEncoderLevel(zstd.SpeedFastest))
}

func newDecoder(atOnce int) (*zstd.Decoder, error) {
	return zstd.NewReader(nil, zstd.WithDecoderConcurrency(atOnce), zstd.WithDecoderMaxMemory(uint64(plainMax)))
}

// pack is a record's body.
func (c *changed) pack(z *zstd.Encoder) []byte {
	list := le.AppendUint32(make([]byte, 0, 4+len(c.runs)*runBytes), uint32(len(c.runs)))
	for _, r := range c.runs {
		holds := uint32(0)
		if r.data {
			holds = 1
		}
		list = le.AppendUint16(list, r.first)
		list = le.AppendUint16(list, r.blocks)
		list = le.AppendUint32(list, holds)
	}
	n := len(list) + len(c.data)
	body := buffer(n + n/64 + 64)[:0] // with room for data that cannot be compressed
	if incompressible(c.data) {
		return appendRawFrame(body, list, c.data)
	}
	plain := append(append(buffer(n)[:0], list...), c.data...)
	defer recycle(plain)
	return z.EncodeAll(plain, body)
}

// unpack reads a record's body. Runs are in order and do not touch the end of the disk.
func unpack(z *zstd.Decoder, index uint32, body []byte, h *Head) (*changed, error) {
	var frame zstd.Header
	frame.Decode(body) // DecodeAll reports a bad one
	b, err := z.DecodeAll(body, buffer(int(min(frame.FrameContentSize, uint64(plainMax))))[:0])
	if err != nil {
		return nil, fmt.Errorf("%w: object %d: %w", ErrDamaged, index, err)
	}
	damaged := fmt.Errorf("%w: object %d is malformed", ErrDamaged, index)
	if len(b) < 4 {
		return nil, damaged
	}
	n := le.Uint32(b)
	memory, b := b, b[4:]
	if n == 0 || n > blocksPerObject || len(b) < int(n)*runBytes {
		return nil, damaged
	}
	c := &changed{index: index, runs: make([]run, n), memory: memory}
	end := blocksIn(h.Size, index)
	next := 0
	for i := range c.runs {
		r := run{le.Uint16(b), le.Uint16(b[2:]), le.Uint32(b[4:]) == 1}
		if int(r.first) < next || r.blocks == 0 || int(r.first)+int(r.blocks) > end || le.Uint32(b[4:]) > 1 {
			return nil, damaged
		}
		next = int(r.first) + int(r.blocks)
		c.runs[i], b = r, b[runBytes:]
	}
	if blocks := dataBlocks(c.runs); len(b) != blocks*(client.BlockSize+h.Extra) {
		return nil, damaged
	} else {
		c.data = b[blocks*h.Extra:]
	}
	return c, nil
}

// blocksIn is how many blocks of an object lie within a disk of this size.
func blocksIn(size uint64, index uint32) int {
	begin := uint64(index) * client.ObjectSize
	if begin >= size {
		return 0
	}
	return int((min(size-begin, client.ObjectSize) + client.BlockSize - 1) / client.BlockSize)
}
