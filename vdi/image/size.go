package image

import (
	"fmt"
	"io"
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
		size = le.Uint64(f.vhdxItem(vhdxDiskSizeItem, 8))
	case "vmdk":
		size = f.vmdkSectors() * sector
	}
	return size, f.err
}
