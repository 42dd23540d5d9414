package image

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strconv"
)

// checkSize refuses an image whose disk, as qemu-img would read it, does not have the size that the
// image's own header states. qemu-img rounds some sizes down, and skips the extents of a vmdk that
// it does not support.
func checkSize(r io.ReaderAt, fileSize int64, format string, read uint64) error {
	stated, err := statedSize(r, fileSize, format)
	if err == nil && (read < stated || read-stated >= sector) {
		err = fmt.Errorf("its header states a disk of %d bytes, but qemu-img would read %d: "+
			"convert it to a raw image with the program that made it", stated, read)
	}
	return err
}

// statedSize returns the size of an image's disk in bytes.
func statedSize(r io.ReaderAt, fileSize int64, format string) (size uint64, err error) {
	f := &bounded{r: r, size: uint64(fileSize)}
	switch format {
	case "qcow2":
		size = be.Uint64(f.read(24, 8))
	case "vdi":
		size = le.Uint64(f.read(0x170, 8))
	case "vhd":
		size = be.Uint64(f.vhdFooter()[48:])
	case "vhdx":
		size = f.vhdxSize()
	case "vmdk":
		size = f.vmdkSectors() * sector
	}
	return size, f.err
}

// descriptorBytesMax bounds the text that describes a vmdk.
const descriptorBytesMax = 1 << 20

// vmdkExtent matches a line that describes a part of the disk, and its length in sectors.
var vmdkExtent = regexp.MustCompile(`(?m)^[ \t]*(?:RW|RDONLY|NOACCESS)[ \t]+(\d+)[ \t]`)

// vmdkSectors adds up the extents in the descriptor, which is a file of its own or lies in a sparse
// extent. The header of such an extent has a capacity too, and the larger number counts.
func (f *bounded) vmdkSectors() uint64 {
	var capacity, sum uint64
	at, length := uint64(0), f.size
	switch string(f.read(0, 4)) {
	case "COWD":
		return uint64(le.Uint32(f.read(12, 4)))
	case "KDMV":
		h := f.read(0, 44)
		capacity, at, length = le.Uint64(h[12:]), le.Uint64(h[28:])*sector, le.Uint64(h[36:])*sector
	}
	text, _, _ := bytes.Cut(f.read(at, min(length, descriptorBytesMax)), []byte{0})
	for _, extent := range vmdkExtent.FindAllSubmatch(text, -1) {
		sectors, _ := strconv.ParseUint(string(extent[1]), 10, 48) // too large: the maximum
		sum += sectors
	}
	return max(capacity, sum)
}

// vhdxSize follows the region table to the metadata table, and that to the item "virtual disk
// size". The entries of both tables have 32 bytes: a GUID, and then an offset.
func (f *bounded) vhdxSize() uint64 {
	const (
		regionTable, tableBytes, entryBytes = 192 << 10, 64 << 10, 32

		metadataRegion = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
		diskSizeItem   = "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"
	)
	find := func(table, headerBytes uint64, guid string) []byte {
		for b := f.read(table, tableBytes)[headerBytes:]; len(b) >= entryBytes; b = b[entryBytes:] {
			if string(b[:len(guid)]) == guid {
				return b[len(guid):]
			}
		}
		if f.err == nil {
			f.err = fmt.Errorf("the image is damaged: its table at byte %d lacks the disk's size", table)
		}
		return make([]byte, entryBytes)
	}
	metadata := le.Uint64(find(regionTable, 16, metadataRegion))
	item := le.Uint32(find(metadata, 32, diskSizeItem))
	return le.Uint64(f.read(metadata+uint64(item), 8))
}
