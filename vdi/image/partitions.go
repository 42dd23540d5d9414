package image

import (
	"cmp"
	"fmt"
	"io"
	"slices"
)

const (
	largeSector = 4096
	// tableHeadBytes hold a disk's MBR and the header of its GPT, or a file system's superblock.
	tableHeadBytes = largeSector + sector
)

// headOf returns the beginning of a disk, or as much of it as can be read.
func headOf(r io.ReaderAt) []byte {
	head := make([]byte, tableHeadBytes)
	n, _ := r.ReadAt(head, 0)
	return head[:n]
}

// neededSize returns the size that a disk needs according to its beginning, or 0 if that does not
// say. It is all that can tell a raw image from one that is cut off.
func neededSize(head []byte) uint64 {
	padded := make([]byte, tableHeadBytes)
	copy(padded, head)
	return cmp.Or(partitionsEnd(padded), fileSystemEnd(padded))
}

// fileSystemEnd returns the size of the XFS or ext4 file system that a disk begins with, or 0.
func fileSystemEnd(head []byte) uint64 {
	const extMagic, extShiftMax, ext64Bit = 0xef53, 6, 0x80
	if string(head[:4]) == "XFSB" {
		return uint64(be.Uint32(head[4:])) * be.Uint64(head[8:])
	}
	super := head[1024:]
	blocks, shift, revision := uint64(le.Uint32(super[4:])), le.Uint32(super[24:]), le.Uint32(super[76:])
	if le.Uint16(super[56:]) != extMagic || shift > extShiftMax || revision > 1 {
		return 0
	}
	if le.Uint32(super[96:])&ext64Bit != 0 {
		blocks |= uint64(le.Uint32(super[336:])) << 32
	}
	return blocks << (10 + shift)
}

// partitionsEnd returns where a disk ends according to its partition table, or 0 if it has none.
func partitionsEnd(head []byte) (end uint64) {
	const entries, entryBytes, bootable, protective = 446, 16, 0x80, 0xee
	if string(head[sector-2:sector]) != "\x55\xaa" {
		return 0
	}
	for entry := range slices.Chunk(head[entries:sector-2], entryBytes) {
		switch gpt, largeGPT := head[sector:], head[largeSector:]; {
		case entry[0]&^bootable != 0: // the boot code of a file system
			return 0
		case entry[4] == protective && string(gpt[:8]) == "EFI PART": // its copy is in the last sector
			end = max(end, (le.Uint64(gpt[32:])+1)*sector)
		case entry[4] == protective && string(largeGPT[:8]) == "EFI PART":
			end = max(end, (le.Uint64(largeGPT[32:])+1)*largeSector)
		case entry[4] != protective && entry[4] != 0:
			end = max(end, (uint64(le.Uint32(entry[8:]))+uint64(le.Uint32(entry[12:])))*sector)
		}
	}
	return end
}

// Shortfall returns a reason for doubt if a raw disk that begins so is too small for its partitions
// or its file system, and "" otherwise.
func Shortfall(head []byte, size uint64) string {
	end := neededSize(head)
	if end <= size {
		return ""
	}
	return fmt.Sprintf("the image has %d bytes, but its partition table or file system needs %d: it seems to be cut off, so download or copy it again", size, end)
}
