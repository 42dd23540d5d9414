package libvirt

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/internal/app/platform"
)

// libvirt reads the headers of qcow2 images only after the step "prepare". So the hook does that
// itself, to find a VDI below an overlay that `qemu-img create -b` has made.

const (
	chainMax       = 200  // images, as in libvirt
	backingNameMax = 1023 // bytes, by the qcow2 specification
)

// chainBelow returns the backing stores that only headers name. libvirt reports what is wrong with
// a chain, so this just stops there.
func (s *step) chainBelow(top platform.Disk) (chain []platform.Disk) {
	for d := top; d.Unexplored && len(chain) < chainMax; {
		name, format := readBacking(s.path(d.Path))
		if name == "" {
			break
		}
		d = parseBacking(name, filepath.Dir(d.Path))
		// A guest can write what looks like a header into a raw image.
		d.ReadOnly, d.Backing, d.Unexplored = top.ReadOnly, true, format == "qcow2" && d.Kind != platform.NBD
		chain = append(chain, d)
	}
	return chain
}

func readBacking(image string) (name, format string) {
	f, err := os.OpenFile(image, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", ""
	}
	defer f.Close()
	header := make([]byte, 64<<10)
	n, _ := f.ReadAt(header, 0)
	return parseHeader(header[:n])
}

// parseHeader returns the backing store of a qcow2 image. Its numbers are big-endian.
//
//	0 magic   4 version   8 offset of the name   16 its length   100 the header's length (version 3)
//	then extensions: type, length, and data that is padded to 8 bytes
func parseHeader(b []byte) (name, format string) {
	const formatExtension = 0xe2792aca
	number := func(at uint64) uint64 { return uint64(binary.BigEndian.Uint32(b[at:])) }
	if len(b) < 104 || string(b[:4]) != "QFI\xfb" || number(8) != 0 {
		return "", ""
	}
	offset, length, at := number(12), number(16), uint64(72)
	if length > backingNameMax || offset+length > uint64(len(b)) {
		return "", ""
	}
	if number(4) >= 3 {
		at = number(100)
	}
	for ; at+8 <= offset; at += 8 + (number(at+4)+7)&^7 {
		if end := at + 8 + number(at+4); number(at) == formatExtension && end <= offset {
			format = string(b[at+8 : end])
		}
	}
	return string(b[offset : offset+length]), format
}

// parseBacking reads the name of an NBD export, or a path below dir.
func parseBacking(name, dir string) platform.Disk {
	d := platform.ParseName(name)
	if d.Kind == platform.NBD {
		return d
	}
	if !filepath.IsAbs(d.Path) {
		d.Path = filepath.Join(dir, d.Path)
	}
	if strings.HasPrefix(d.Path, "/dev/") {
		d.Kind = platform.Device
	}
	return d
}
