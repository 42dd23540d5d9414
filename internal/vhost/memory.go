package vhost

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sort"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
)

// region is a piece of the guest's memory.
type region struct {
	guest   uint64 // its address in descriptors
	host    uint64 // its address in the hypervisor, by which rings are named
	bytes   []byte
	mapping []byte       // the whole pages around it
	users   atomic.Int32 // memories that have it
}

// mappingMax is beyond any machine's memory, and keeps sums from overflowing.
const mappingMax = 1 << 47

// mapRegion maps the region that a message describes.
//
//	| guest address 8 | size 8 | hypervisor's address 8 | offset in the file 8 |
func mapRegion(b []byte, fd int) (*region, error) {
	r := &region{guest: le.Uint64(b), host: le.Uint64(b[16:])}
	size, offset := le.Uint64(b[8:]), le.Uint64(b[24:])
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, os.NewSyscallError("fstat", err)
	}
	if size == 0 || size > mappingMax || offset > mappingMax || r.guest+size < r.guest {
		return nil, fmt.Errorf("a region of %d bytes at %#x, and at %d in its file", size, r.guest, offset)
	}
	page := uint64(max(st.Blksize, 1)) // huge pages can only be unmapped whole
	skip := offset % page
	var err error
	if r.mapping, err = mapFile(fd, offset-skip, (skip+size+page-1)/page*page); err != nil {
		return nil, err
	}
	r.bytes = r.mapping[skip : skip+size]
	return r, nil
}

// mapWhole maps the file of a message that begins with a size and an offset.
func mapWhole(m *proto.Message) ([]byte, error) {
	size, offset := le.Uint64(m.Body), le.Uint64(m.Body[8:])
	if size > mappingMax || offset != 0 {
		return nil, fmt.Errorf("shared memory of %d bytes at offset %d", size, offset)
	}
	return mapFile(m.FDs[0], 0, size)
}

// mapFile reserves no huge pages. That is the hypervisor's decision, and most of the memory of
// virtio-mem may never be plugged in.
func mapFile(fd int, offset, size uint64) ([]byte, error) {
	b, err := unix.Mmap(fd, int64(offset), int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_NORESERVE)
	if err != nil {
		return nil, fmt.Errorf("map %d bytes of shared memory: %w", size, err)
	}
	_ = unix.Madvise(b, unix.MADV_DONTDUMP) // keeps the guest's secrets out of a core dump
	return b, nil
}

func unmap(b []byte) {
	if b != nil {
		_ = unix.Munmap(b)
	}
}

// memory is the guest's memory at one time. It never changes, and its regions stay mapped while it
// is held (V3).
type memory struct {
	regions []*region // in the order of the guest's addresses
	holders atomic.Int32
}

// newMemory returns a memory that is held once.
func newMemory(regions []*region) *memory {
	slices.SortFunc(regions, func(a, b *region) int { return cmp.Compare(a.guest, b.guest) })
	for _, r := range regions {
		r.users.Add(1)
	}
	return (&memory{regions: regions}).hold()
}

func (m *memory) hold() *memory {
	m.holders.Add(1)
	return m
}

func (m *memory) release() {
	if m.holders.Add(-1) > 0 {
		return
	}
	for _, r := range m.regions {
		if r.users.Add(-1) == 0 {
			unmap(r.mapping)
		}
	}
}

var errUnmapped = errors.New("not in the guest's memory")

// span is contiguous memory of the guest.
type span struct {
	guest uint64
	bytes []byte
}

// spans is a buffer of the guest.
type spans []span

// appendSpans adds a range of guest addresses, which may cross regions.
func (m *memory) appendSpans(list spans, guest uint64, n uint32) (spans, error) {
	for left := uint64(n); left > 0; {
		b := m.from(guest)
		if b == nil {
			return list, fmt.Errorf("address %#x is %w", guest, errUnmapped)
		}
		b = b[:min(left, uint64(len(b)))]
		list = append(list, span{guest, b})
		guest, left = guest+uint64(len(b)), left-uint64(len(b))
	}
	return list, nil
}

// from returns the rest of the region that has a guest's address, or nil.
func (m *memory) from(guest uint64) []byte {
	after := sort.Search(len(m.regions), func(i int) bool { return m.regions[i].guest > guest })
	if after == 0 {
		return nil
	}
	r := m.regions[after-1]
	if guest-r.guest >= uint64(len(r.bytes)) {
		return nil
	}
	return r.bytes[guest-r.guest:]
}

// atHost finds a part of a ring by the hypervisor's address.
func (m *memory) atHost(host uint64, n int, align uintptr) (span, error) {
	for _, r := range m.regions {
		at, size := host-r.host, uint64(len(r.bytes))
		if at >= size || uint64(n) > size-at {
			continue
		}
		if uintptr(unsafe.Pointer(&r.bytes[at]))%align != 0 {
			return span{}, fmt.Errorf("the ring at %#x is not aligned", host)
		}
		return span{r.guest + at, r.bytes[at:][:n]}, nil
	}
	return span{}, fmt.Errorf("the ring at %#x is %w; QEMU needs a memory backend with share=on", host, errUnmapped)
}

func (list spans) length() (n uint64) {
	for _, s := range list {
		n += uint64(len(s.bytes))
	}
	return n
}

// read fills p from an offset in the buffer.
func (list spans) read(p []byte, offset uint64) {
	for _, s := range list {
		skip := min(offset, uint64(len(s.bytes)))
		offset -= skip
		if p = p[copy(p, s.bytes[skip:]):]; len(p) == 0 {
			return
		}
	}
}

// write copies p to an offset in the buffer, and logs the pages afterwards (V5).
func (list spans) write(p []byte, offset uint64, log dirtyLog) {
	for _, s := range list {
		skip := min(offset, uint64(len(s.bytes)))
		offset -= skip
		n := copy(s.bytes[skip:], p)
		log.mark(s.guest+skip, n)
		if p = p[n:]; len(p) == 0 {
			return
		}
	}
}

// dirtyLog has a bit for each page of the guest, which a migration copies again once it is set. It
// is nil while the guest is not migrating.
type dirtyLog []byte

// mark logs a range. It must be called within guard.
func (log dirtyLog) mark(guest uint64, n int) {
	if log == nil || n == 0 {
		return
	}
	for page := guest / proto.LogPageBytes; page <= (guest+uint64(n)-1)/proto.LogPageBytes; page++ {
		if page/8 >= uint64(len(log)) {
			panic(fault{fmt.Errorf("address %#x is beyond the dirty log", guest)})
		}
		atomic.OrUint32((*uint32)(unsafe.Pointer(&log[page/32*4])), 1<<(page%32))
	}
}

// fault is a panic that guard turns into an error.
type fault struct{ error }

// guard calls f, which accesses shared memory. If the hypervisor has truncated that memory's file,
// guard returns an error instead of letting SIGBUS end the process (V2).
func guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch p := recover().(type) {
		case nil:
		case fault:
			err = p.error
		case interface{ Addr() uintptr }:
			err = errors.New("the shared memory has shrunk")
		default:
			panic(p)
		}
	}()
	return f()
}
