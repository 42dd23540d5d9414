package image

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"
)

// errCut says that the end of an image is missing.
var errCut = errors.New("the image is cut off: download or copy it again")

var be, le = binary.BigEndian, binary.LittleEndian

const (
	sector    = 512
	vhdCookie = "conectix"
	// tableBytesMax bounds a table that is read into memory. It is QEMU's limit for qcow2.
	tableBytesMax = 32 << 20
)

// checkComplete refuses an image whose tables point behind the end of its file: qemu-img would read
// zeros there. It makes that check for vhdx itself, and refuses headers that make no sense.
func checkComplete(r io.ReaderAt, size int64, format string) error {
	f := &bounded{r: r, size: uint64(size)}
	switch format {
	case "qcow2":
		f.qcow2()
	case "vmdk":
		f.vmdk()
	case "vdi":
		f.vdi()
	case "vhd":
		f.vhd()
	}
	return f.err
}

// obstacle returns the reason for which qemu-img has refused a file, or nil if it finds none.
// qemu-img itself says little more than "Invalid argument".
func obstacle(r io.ReaderAt, size int64, format string) error {
	const vdiDifferencing = 4
	f := &bounded{r: r, size: uint64(size)}
	switch {
	case format == "vhdx" && string(f.read(0, 8)) == "vhdxfile":
		return f.vhdxObstacle()
	case format == "vdi" && le.Uint32(f.read(0x4c, 4)) == vdiDifferencing:
		return errVirtualBoxSnapshot
	case format == "vmdk" && f.vmdkCapacity() > 0 && len(f.vmdkDescriptor()) == 0:
		return errors.New("it is only one extent of a vmdk: import its descriptor, the small .vmdk file beside it, with --other-files")
	}
	return nil
}

// bounded is a file that remembers the first access behind its end.
type bounded struct {
	r    io.ReaderAt
	size uint64
	err  error

	dataFileBytes uint64 // what the tables of a qcow2 need of its data file
}

func (f *bounded) need(off, n uint64) {
	if f.err == nil && (off > f.size || n > f.size-off) {
		f.err = errCut
	}
}

// read returns zeros after an error.
func (f *bounded) read(off, n uint64) []byte {
	if n > tableBytesMax {
		f.err, n = errors.New("the image is damaged: one of its tables is too large"), 0
	}
	b := make([]byte, n)
	if f.need(off, n); f.err == nil && n > 0 {
		_, f.err = f.r.ReadAt(b, int64(off))
	}
	return b
}

// qcow2 follows both levels of the cluster table (QEMU, docs/interop/qcow2).
func (f *bounded) qcow2() {
	const offsetMask, owned, compressed, allZero, extendedL2 = 0x00ff_ffff_ffff_fe00, 1 << 63, 1 << 62, 1, 1 << 4
	h := f.read(0, 80)
	version, shift, diskSize := be.Uint32(h[4:]), uint64(be.Uint32(h[20:])), be.Uint64(h[24:])
	features, entryBytes := uint64(0), uint64(8)
	if version >= 3 {
		features = be.Uint64(h[72:])
	}
	if string(h[:4]) != "QFI\xfb" || version < 2 || shift < 9 || shift > 21 {
		return
	}
	if be.Uint32(h[32:]) != 0 && f.err == nil {
		f.err = errors.New("it is an encrypted qcow2: decrypt it with `qemu-img convert --object secret,id=key,file=PASSPHRASE-FILE " +
			"--image-opts driver=qcow2,encrypt.key-secret=key,file.filename=FILE plain.raw`, and import plain.raw")
	}
	if features&extendedL2 != 0 {
		entryBytes = 16
	}
	needData := f.need
	if features&qcow2DataFile != 0 {
		needData = func(off, n uint64) { f.dataFileBytes = max(f.dataFileBytes, off+n) }
	}
	cluster := uint64(1) << shift
	l1 := f.read(be.Uint64(h[40:]), 8*uint64(be.Uint32(h[36:])))
	for i := uint64(0); i < uint64(len(l1))/8 && f.err == nil; i++ {
		table := be.Uint64(l1[8*i:]) & offsetMask
		if table == 0 {
			continue
		}
		l2 := f.read(table, cluster)
		for j := range cluster / entryBytes {
			e, guest := be.Uint64(l2[j*entryBytes:]), (i*(cluster/entryBytes)+j)<<shift
			switch {
			case guest >= diskSize:
			case e&compressed != 0: // it need not fill its last sector
				split := 62 - (shift - 8)
				f.need(e&(1<<split-1)&^(sector-1), e>>split&(1<<(shift-8)-1)*sector+1)
			case e&(offsetMask|owned) == 0: // a data file has a cluster at offset 0
			case entryBytes == 16:
				if used := uint64(bits.Len32(be.Uint32(l2[j*16+12:]))); used > 0 {
					needData(e&offsetMask, min(used*cluster/32, diskSize-guest))
				}
			case e&allZero == 0:
				needData(e&offsetMask, min(cluster, diskSize-guest))
			}
		}
	}
}

// qcow2Header returns the header of a qcow2 in the form of version 3, and zeros for another format.
func qcow2Header(r io.ReaderAt, format string) []byte {
	h := make([]byte, 80)
	if format == "qcow2" {
		r.ReadAt(h, 0) // checkComplete reports a failure
	}
	if be.Uint32(h[4:]) < 3 {
		clear(h[72:])
	}
	return h
}

// markedCorrupt returns a reason for doubt if QEMU has marked an image as corrupt, or else "".
func markedCorrupt(r io.ReaderAt, format string) string {
	if be.Uint64(qcow2Header(r, format)[72:])&qcow2Corrupt == 0 {
		return ""
	}
	return "QEMU has marked the image as corrupt: use a backup of it, or repair a copy with `qemu-img check -r all FILE`"
}

// internalSnapshots does the same if an image holds more than its current disk.
func internalSnapshots(r io.ReaderAt, format string) string {
	if be.Uint32(qcow2Header(r, format)[60:]) == 0 {
		return ""
	}
	return "the image has internal snapshots, which an import leaves out: " +
		"`qemu-img snapshot -l FILE` lists them, and `qemu-img convert -l SNAPSHOT FILE snapshot.raw` saves one"
}

// vdi has its allocated blocks one after the other.
func (f *bounded) vdi() {
	h := f.read(0, 0x188)
	if string(h[0x40:0x44]) == "\x7f\x10\xda\xbe" {
		f.need(uint64(le.Uint32(h[0x158:])), uint64(le.Uint32(h[0x178:]))*uint64(le.Uint32(h[0x184:])))
	}
}

// vhd ends with a footer, of which a dynamic image has a copy at its beginning.
func (f *bounded) vhd() {
	const fixed, differencing = 2, 4
	footer := f.vhdFooter()
	switch found := string(footer[:8]) == vhdCookie; {
	case !found && string(f.read(0, 8)) == vhdCookie:
		f.need(f.size, 1)
	case !found:
		f.err = fmt.Errorf("it has no vhd footer, so it is cut off or no vhd %s", rawHint)
	case be.Uint32(footer[60:]) == differencing: // qemu-img would read its parent's part as zeros
		f.err = errors.New("it holds only the differences to another vhd: merge the two first")
	case be.Uint32(footer[60:]) == fixed:
		f.need(be.Uint64(footer[48:]), sector)
	}
}

func (f *bounded) vhdFooter() []byte { return f.read(f.size-min(f.size, sector), sector) }

// fixedVHD reports whether a file is a disk's bytes followed by their vhd footer.
func fixedVHD(r io.ReaderAt, size int64) bool {
	f := &bounded{r: r, size: uint64(size)}
	return footerOf(f.vhdFooter(), f.size-sector)
}

// footerOf reports whether a sector is the vhd footer of a disk of this size.
func footerOf(footer []byte, size uint64) bool {
	return string(footer[:8]) == vhdCookie && be.Uint64(footer[48:]) == size
}

// footerless reads a raw disk from a stream. A fixed vhd differs from one only by the footer at its
// end, which is left out.
type footerless struct {
	in   *bufio.Reader
	done uint64
}

func (f *footerless) Read(b []byte) (int, error) {
	ahead, err := f.in.Peek(min(len(b)+sector, f.in.Size()))
	switch disk := len(ahead) - sector; {
	case err != nil && err != io.EOF:
		return 0, err
	case err == nil || disk >= 0 && footerOf(ahead[disk:], f.done+uint64(disk)):
		ahead = ahead[:disk]
	}
	if len(ahead) == 0 {
		return 0, err
	}
	n, err := f.in.Discard(copy(b, ahead))
	f.done += uint64(n)
	return n, err
}
