package image

import (
	"fmt"
	"io"
	"slices"
)

// tableHeadBytes hold a disk's MBR, and the header of its GPT.
const tableHeadBytes = 2 * sector

// headOf returns the beginning of a disk, or as much of it as can be read.
func headOf(r io.ReaderAt) []byte {
	head := make([]byte, tableHeadBytes)
	n, _ := r.ReadAt(head, 0)
	return head[:n]
}

// partitionsEnd returns the size that a disk needs according to its partition table, or 0 if it
// has none. It is all that can tell a raw image from one that is cut off.
func partitionsEnd(head []byte) (end uint64) {
	const entries, entryBytes, bootable, protective = 446, 16, 0x80, 0xee
	if len(head) < tableHeadBytes || string(head[sector-2:sector]) != "\x55\xaa" {
		return 0
	}
	for entry := range slices.Chunk(head[entries:sector-2], entryBytes) {
		switch gpt := head[sector:]; {
		case entry[0]&^bootable != 0: // the boot code of a file system
			return 0
		case entry[4] == protective && string(gpt[:8]) == "EFI PART": // its copy is in the last sector
			end = max(end, (le.Uint64(gpt[32:])+1)*sector)
		case entry[4] != protective && entry[4] != 0:
			end = max(end, (uint64(le.Uint32(entry[8:]))+uint64(le.Uint32(entry[12:])))*sector)
		}
	}
	return end
}

// Shortfall returns a warning if a raw disk that begins so is too small for its partitions, and ""
// otherwise.
func Shortfall(head []byte, size uint64) string {
	end := partitionsEnd(head)
	if end <= size {
		return ""
	}
	return fmt.Sprintf("the image has %d bytes, but its partition table needs %d: it seems to be cut off, so download or copy it again", size, end)
}
