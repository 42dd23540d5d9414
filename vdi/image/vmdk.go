package image

import (
	"bytes"
	"errors"
	"regexp"
	"strconv"
)

// A vmdk has a descriptor, which is text, and extents, which hold the disk one after the other. The
// descriptor is a file of its own, or lies in the only extent. A flat extent is raw. A sparse one
// has a directory of tables, which point to its grains of data.
const (
	vmdkHosted   = "KDMV"             // a sparse extent of VMware Workstation, VirtualBox or QEMU
	vmdkVMFS     = "COWD"             // the delta of a snapshot on VMFS 5
	vmdkSESparse = "\xbe\xba\xfe\xca" // the same on VMFS 6

	// descriptorBytesMax bounds the text that describes a vmdk.
	descriptorBytesMax = 1 << 20
)

// extent is a line of a descriptor.
type extent struct {
	sectors, offset uint64 // the offset is that in a flat extent's file, in sectors
	flat            bool
	file            string
}

var (
	extentLine = regexp.MustCompile(`(?m)^[ \t]*(?:RW|RDONLY|NOACCESS)[ \t]+(\d+)[ \t]+(\w*)(?:[ \t]+"([^"\r\n]*)"[ \t]*(\d*))?`)
	// virtualBoxParent matches the only place in which VirtualBox names a parent. Without one, it
	// writes zeros there.
	virtualBoxParent = regexp.MustCompile(`(?m)^[ \t]*ddb\.uuid\.parent[ \t]*=[ \t]*"[-0{]*[1-9a-fA-F]`)
)

// vmdkDescriptor returns the descriptor's text, which is empty for an extent that has none.
func (f *bounded) vmdkDescriptor() []byte {
	at, length := uint64(0), f.size
	switch string(f.read(0, 4)) {
	case vmdkVMFS, vmdkSESparse:
		return nil
	case vmdkHosted:
		h := f.read(0, 44)
		at, length = le.Uint64(h[28:])*sector, le.Uint64(h[36:])*sector
	}
	text, _, _ := bytes.Cut(f.read(at, min(length, descriptorBytesMax)), []byte{0})
	return text
}

func extentsOf(descriptor []byte) (list []extent) {
	for _, line := range extentLine.FindAllSubmatch(descriptor, -1) {
		sectors, _ := strconv.ParseUint(string(line[1]), 10, 48) // too large: the maximum
		offset, _ := strconv.ParseUint(string(line[4]), 10, 48)
		kind := string(line[2])
		list = append(list, extent{sectors, offset, kind == "FLAT" || kind == "VMFS", string(line[3])})
	}
	return list
}

// vmdkCapacity returns the sectors that a sparse extent's header states; 0: it is a descriptor.
func (f *bounded) vmdkCapacity() uint64 {
	switch string(f.read(0, 4)) {
	case vmdkVMFS:
		return uint64(le.Uint32(f.read(12, 4)))
	case vmdkHosted:
		return le.Uint64(f.read(12, 8))
	}
	return 0
}

// vmdkSectors adds up the extents in the descriptor. The header of a sparse extent has a capacity
// too, and the larger number counts.
func (f *bounded) vmdkSectors() (sum uint64) {
	for _, e := range extentsOf(f.vmdkDescriptor()) {
		sum += e.sectors
	}
	return max(f.vmdkCapacity(), sum)
}

// vmdk checks a descriptor, or a sparse extent of any kind.
func (f *bounded) vmdk() {
	switch string(f.read(0, 4)) {
	case vmdkHosted:
		f.vmdkHosted()
	case vmdkVMFS:
		const perTable = 4096
		h := f.read(0, 28)
		directory := f.read(uint64(le.Uint32(h[20:]))*sector, 4*uint64(le.Uint32(h[24:])))
		f.vmdkGrains(directory, perTable, uint64(le.Uint32(h[16:])), f.vmdkCapacity(), f.needSectors)
	case vmdkSESparse:
		f.vmdkSESparse()
	}
	text := f.vmdkDescriptor()
	if f.err == nil && virtualBoxParent.Match(text) && !bytes.Contains(text, []byte("parentFileNameHint")) {
		f.err = errVirtualBoxSnapshot // qemu-img would read its parent's part as zeros
	}
}

var errVirtualBoxSnapshot = errors.New("it holds only the differences to its parent, as a VirtualBox snapshot does: " +
	"join them with `VBoxManage clonemedium FILE whole.vdi --format VDI` on its old host, and import whole.vdi")

func (f *bounded) needSectors(at, n uint64) { f.need(at*sector, n*sector) }

func (f *bounded) vmdkHosted() {
	const compressed, atEnd = 1 << 16, ^uint64(0)
	h := f.read(0, sector)
	if be.Uint64(h[56:]) == atEnd && f.size >= 2*sector { // a stream repeats the header before its end
		if h = f.read(f.size-2*sector, sector); string(h[:4]) != vmdkHosted {
			f.need(f.size, 1)
		}
	}
	capacity, grain, perTable := le.Uint64(h[12:]), le.Uint64(h[20:]), uint64(le.Uint32(h[44:]))
	if capacity == 0 || capacity > 1<<48 || grain == 0 || grain > 1<<21 || perTable == 0 || perTable > 512 {
		return
	}
	directory := f.read(le.Uint64(h[56:])*sector, 4*((capacity+grain*perTable-1)/(grain*perTable)))
	if le.Uint32(h[8:])&compressed == 0 {
		f.vmdkGrains(directory, perTable, grain, capacity, f.needSectors)
		return
	}
	last := uint64(0)
	f.vmdkGrains(directory, perTable, grain, capacity, func(at, _ uint64) { last = max(last, at) })
	if last > 0 { // a compressed grain begins with its place (8 bytes) and its length (4)
		f.need(last*sector+12, uint64(le.Uint32(f.read(last*sector, 12)[8:])))
	}
}

// vmdkGrains calls each with the place and the length of every stored grain. All is in sectors.
func (f *bounded) vmdkGrains(directory []byte, perTable, grain, capacity uint64, each func(at, n uint64)) {
	const zeroGrain = 1
	for i := uint64(0); i < uint64(len(directory))/4 && f.err == nil; i++ {
		at := uint64(le.Uint32(directory[4*i:]))
		if at == 0 {
			continue
		}
		table := f.read(at*sector, 4*perTable)
		for j := range perTable {
			if at, guest := uint64(le.Uint32(table[4*j:])), (i*perTable+j)*grain; at > zeroGrain && guest < capacity {
				each(at, min(grain, capacity-guest))
			}
		}
	}
}

// vmdkSESparse follows entries of 64 bits, whose top four say what they are. They count tables and
// grains from the beginning of a region, and a grain's number has its low 12 bits on top.
func (f *bounded) vmdkSESparse() {
	const grain, tableSectors, hasTable, hasGrain = 8, 64, 1, 3
	h := f.read(0, 200)
	directory, tables, grains := f.read(le.Uint64(h[128:])*sector, le.Uint64(h[136:])*sector), le.Uint64(h[144:]), le.Uint64(h[192:])
	for ; len(directory) >= 8 && f.err == nil; directory = directory[8:] {
		if le.Uint64(directory)>>60 != hasTable {
			continue
		}
		table := f.read((tables+uint64(le.Uint32(directory))*tableSectors)*sector, tableSectors*sector)
		for ; len(table) > 0; table = table[8:] {
			if e := le.Uint64(table); e>>60 == hasGrain {
				f.needSectors(grains+(e>>48&0xfff|e&(1<<48-1)<<12)*grain, grain)
			}
		}
	}
}
