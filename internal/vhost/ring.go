package vhost

import (
	"errors"
	"fmt"
	"sync/atomic"
	"unsafe"

	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
)

// ringSizeMax is QEMU's limit. It also bounds a chain of descriptors.
const ringSizeMax = 1024

// layout is where a ring lies, by the hypervisor's addresses.
type layout struct {
	size                    uint16
	descAt, availAt, usedAt uint64
}

// ring is a split virtqueue (virtio 1.2, section 2.7). The guest can change it at any moment, so
// each field is read once. Its methods must be called within guard.
//
//	descriptor  | address 8 | length 4 | flags 2 | next 2 |
//	available   | flags 2 | index 2 | head 2 ...            | used event 2 |
//	used        | flags 2 | index 2 | head 4, length 4 ...  | available event 2 |
type ring struct {
	layout
	memory            *memory // held for the ring
	desc, avail, used span
	stored            func() // if set, follows each store; tests kill the server there
}

func mapRing(m *memory, l layout) (*ring, error) {
	if l.size == 0 {
		return nil, errors.New("the ring has no size")
	}
	n := int(l.size)
	desc, err1 := m.atHost(l.descAt, n*proto.DescBytes, 1)
	avail, err2 := m.atHost(l.availAt, 6+2*n, 2)
	used, err3 := m.atHost(l.usedAt, 6+8*n, 4)
	for _, err := range []error{err1, err2, err3} {
		if err != nil {
			return nil, err
		}
	}
	return &ring{layout: l, memory: m.hold(), desc: desc, avail: avail, used: used}, nil
}

// word returns the aligned 32 bits around a 16-bit field, and the field's shift in them. Go has no
// atomic operations on 16 bits.
func word(s span, offset int) (*uint32, uintptr) {
	p := unsafe.Pointer(&s.bytes[offset])
	odd := uintptr(p) & 2
	return (*uint32)(unsafe.Add(p, -int(odd))), 8 * odd
}

func load16(s span, offset int) uint16 {
	w, shift := word(s, offset)
	return uint16(atomic.LoadUint32(w) >> shift)
}

// storeUsed sets a field of the used ring, which the guest only reads.
func (r *ring) storeUsed(offset int, v uint16, log dirtyLog) {
	w, shift := word(r.used, offset)
	atomic.AddUint32(w, (uint32(v)-uint32(load16(r.used, offset)))<<shift)
	r.wrote(offset, 2, log)
}

// wrote follows each store to the used ring.
func (r *ring) wrote(offset, n int, log dirtyLog) {
	log.mark(r.used.guest+uint64(offset), n)
	if r.stored != nil {
		r.stored()
	}
}

func (r *ring) availIndex() uint16 { return load16(r.avail, 2) }
func (r *ring) usedIndex() uint16  { return load16(r.used, 2) }

func (r *ring) head(index uint16) uint16 { return load16(r.avail, 4+2*int(index&(r.size-1))) }

// entry is the offset of an entry in the used ring.
func (r *ring) entry(index uint16) int { return 4 + 8*int(index&(r.size-1)) }

func (r *ring) usedID(index uint16) uint32 {
	w, _ := word(r.used, r.entry(index))
	return atomic.LoadUint32(w)
}

func (r *ring) putUsedID(index uint16, id uint32, log dirtyLog) {
	w, _ := word(r.used, r.entry(index))
	atomic.StoreUint32(w, id)
	r.wrote(r.entry(index), 4, log)
}

func (r *ring) putUsed(index, head uint16, written uint32, log dirtyLog) {
	le.PutUint64(r.used.bytes[r.entry(index):], uint64(written)<<32|uint64(head))
	r.wrote(r.entry(index), 8, log)
}

// publish sets the used index and clears the flags, in one store.
func (r *ring) publish(index uint16, log dirtyLog) {
	w, _ := word(r.used, 0)
	atomic.StoreUint32(w, uint32(index)<<16)
	r.wrote(0, 4, log)
}

// wantKick asks the guest to kick when it offers the request with this index.
func (r *ring) wantKick(index uint16, log dirtyLog) { r.storeUsed(4+8*int(r.size), index, log) }

// wantsInterrupt says whether the guest is to be told that the used index has moved.
func (r *ring) wantsInterrupt(from, to uint16, eventIndex bool) bool {
	if !eventIndex {
		return load16(r.avail, 0)&proto.AvailNoInterrupt == 0
	}
	return to-load16(r.avail, 4+2*int(r.size))-1 < to-from
}

// chain is the memory of one request.
type chain struct {
	out, in spans // what the guest sends, and what it wants filled
	table   spans // of the descriptors that are being read
}

// walk reads and checks the descriptors of a request (V2).
func (c *chain) walk(r *ring, m *memory, head uint16) (err error) {
	c.out, c.in, c.table = c.out[:0], c.in[:0], append(c.table[:0], r.desc)
	index, count := uint32(head), uint32(r.size)
	indirect, writable := false, false
	for range ringSizeMax + 1 {
		if index >= count {
			return fmt.Errorf("descriptor %d is beyond its table of %d", index, count)
		}
		var d [proto.DescBytes]byte
		c.table.read(d[:], uint64(index)*proto.DescBytes)
		address, length, flags := le.Uint64(d[:]), le.Uint32(d[8:]), le.Uint16(d[12:])
		index = uint32(le.Uint16(d[14:]))
		switch {
		case flags&proto.DescIndirect != 0:
			if indirect || flags&proto.DescNext != 0 || length%proto.DescBytes != 0 {
				return errors.New("an indirect descriptor is nested, continued or of a wrong length")
			}
			index, count, indirect = 0, length/proto.DescBytes, true
			c.table, err = m.appendSpans(c.table[:0], address, length)
		case flags&proto.DescWrite != 0:
			writable = true
			c.in, err = m.appendSpans(c.in, address, length)
		case writable:
			return errors.New("a readable descriptor follows a writable one")
		default:
			c.out, err = m.appendSpans(c.out, address, length)
		}
		if err != nil || flags&(proto.DescNext|proto.DescIndirect) == 0 {
			return err
		}
	}
	return fmt.Errorf("a chain of descriptors has a loop, or more than %d", ringSizeMax)
}
