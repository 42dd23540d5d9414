package backup

import (
	"math/bits"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

const (
	sampleBytes = 64 // of each block
	// sampleDistinctMin is how many different values a sample of random bytes has at least. The
	// mean is 57 with a deviation of 2.2; base64 text has 41.
	sampleDistinctMin = 48

	zstdMagic     = 0xFD2FB528
	zstdBlockMax  = 128 << 10
	zstdOneWindow = 0xA0 // frame descriptor: a single segment, whose size takes 4 bytes
)

// incompressible reports whether nearly all blocks of a large object look random, as encrypted and
// compressed data do. Trying to compress those costs processor time and saves no space.
func incompressible(data []byte) bool {
	blocks := len(data) / client.BlockSize
	if len(data) < pooledMin {
		return false
	}
	regular, starts := 0, make(map[uint64]struct{}, blocks)
	for i := range blocks {
		block := data[i*client.BlockSize:][:client.BlockSize]
		starts[le.Uint64(block)] = struct{}{}
		var seen [4]uint64
		for _, b := range block[i*17*sampleBytes%client.BlockSize:][:sampleBytes] {
			seen[b/64] |= 1 << (b % 64)
		}
		if bits.OnesCount64(seen[0])+bits.OnesCount64(seen[1])+bits.OnesCount64(seen[2])+bits.OnesCount64(seen[3]) < sampleDistinctMin {
			regular++
		}
	}
	repeated := blocks - len(starts)
	return regular+repeated <= blocks/64
}

// appendRawFrame appends a zstd frame that holds the parts uncompressed (RFC 8878, 3.1.1). The
// second part is not empty.
func appendRawFrame(b, first, second []byte) []byte {
	left := len(first) + len(second)
	b = le.AppendUint32(append(le.AppendUint32(b, zstdMagic), zstdOneWindow), uint32(left))
	for _, part := range [][]byte{first, second} {
		for len(part) > 0 {
			n := min(len(part), zstdBlockMax)
			header := n << 3
			if left -= n; left == 0 {
				header |= 1 // the last block
			}
			b = append(append(b, byte(header), byte(header>>8), byte(header>>16)), part[:n]...)
			part = part[n:]
		}
	}
	return b
}
