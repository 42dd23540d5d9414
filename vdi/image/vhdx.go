package image

import (
	"errors"
	"fmt"
)

// The GUIDs of a vhdx's regions and metadata items, as they are stored.
const (
	vhdxBlocksRegion   = "\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08"
	vhdxMetadataRegion = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
	vhdxParametersItem = "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
	vhdxDiskSizeItem   = "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"
	vhdxSectorSizeItem = "\x1d\xbf\x41\x81\x6f\xa9\x09\x47\xba\x47\xf2\x33\xa8\xfa\xab\x5f"
)

// vhdxEntry returns what follows a GUID in a table. The entries of the region table and of the
// metadata table have 32 bytes: a GUID, and then an offset.
func (f *bounded) vhdxEntry(table, headerBytes uint64, guid string) []byte {
	const tableBytes, entryBytes = 64 << 10, 32
	for b := f.read(table, tableBytes)[headerBytes:]; len(b) >= entryBytes; b = b[entryBytes:] {
		if string(b[:len(guid)]) == guid {
			return b[len(guid):]
		}
	}
	if f.err == nil {
		f.err = fmt.Errorf("the image is damaged: its table at byte %d lacks an entry", table)
	}
	return make([]byte, entryBytes)
}

func (f *bounded) vhdxRegion(guid string) (offset, length uint64) {
	const regionTable = 192 << 10
	entry := f.vhdxEntry(regionTable, 16, guid)
	return le.Uint64(entry), uint64(le.Uint32(entry[8:]))
}

// vhdxItem returns the first bytes of a metadata item.
func (f *bounded) vhdxItem(guid string, n uint64) []byte {
	metadata, _ := f.vhdxRegion(vhdxMetadataRegion)
	return f.read(metadata+uint64(le.Uint32(f.vhdxEntry(metadata, 32, guid))), n)
}

// vhdxObstacle finds the reason for which qemu-img has refused a vhdx, or returns nil.
func (f *bounded) vhdxObstacle() error {
	const hasParent, stateMask, present, offsetMask = 1 << 1, 7, 6, ^uint64(1<<20 - 1)
	parameters, sectorBytes := f.vhdxItem(vhdxParametersItem, 8), le.Uint32(f.vhdxItem(vhdxSectorSizeItem, 4))
	switch {
	case f.err != nil:
		return f.err
	case le.Uint32(parameters[4:])&hasParent != 0:
		return errors.New("it holds only the differences to another vhdx, as a Hyper-V checkpoint does: " +
			"merge it into its parent with Merge-VHD, or delete the guest's checkpoints, and import the parent")
	case sectorBytes != sector:
		return fmt.Errorf("its disk has sectors of %d bytes, and qemu-img reads only those of 512: "+
			"attach it on its old host, and copy the disk to a raw image there", sectorBytes)
	}
	for table := f.read(f.vhdxRegion(vhdxBlocksRegion)); len(table) >= 8; table = table[8:] {
		if entry := le.Uint64(table); entry&stateMask == present {
			f.need(entry&offsetMask, uint64(le.Uint32(parameters)))
		}
	}
	return f.err
}
