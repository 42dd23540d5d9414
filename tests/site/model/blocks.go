package model

import (
	"bytes"
	"encoding/binary"
)

// BlockSize is the unit in which guests read and write.
const BlockSize = 4096

// Magic begins each block that a guest has written.
const Magic = "SITE"

// A stamp names the write from which a block has its contents. No two writes of a site share one.
const (
	Zeros   uint32 = 0
	Garbage uint32 = 0xffffffff // no guest has written this here
)

// Image has the stamp of each block of a disk.
type Image []uint32

// Decode returns the stamps in the bytes of a disk.
func Decode(disk []byte) Image {
	image := make(Image, len(disk)/BlockSize)
	want := make([]byte, BlockSize)
	for i := range image {
		block := disk[i*BlockSize:][:BlockSize]
		image[i] = binary.LittleEndian.Uint32(block[4:])
		if fill(want, i, image[i]); !bytes.Equal(block, want) {
			image[i] = Garbage
		}
	}
	return image
}

// Bytes reverses Decode.
func (im Image) Bytes() []byte {
	disk := make([]byte, len(im)*BlockSize)
	for i, stamp := range im {
		fill(disk[i*BlockSize:][:BlockSize], i, stamp)
	}
	return disk
}

// fill writes what the guests' firmware writes.
func fill(to []byte, block int, stamp uint32) {
	if stamp == Zeros {
		clear(to)
		return
	}
	copy(to, Magic)
	binary.LittleEndian.PutUint32(to[4:], stamp)
	binary.LittleEndian.PutUint32(to[8:], uint32(block))
	for i, x := 12, stamp^uint32(block)<<20; i < BlockSize; i += 4 {
		x = x*1664525 + 1013904223
		binary.LittleEndian.PutUint32(to[i:], x)
	}
}

// at treats the blocks beyond the end as zeros, as they are when the disk grows.
func (im Image) at(block int) uint32 {
	if block >= len(im) {
		return Zeros
	}
	return im[block]
}
