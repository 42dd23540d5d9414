package simfs

import (
	"syscall"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Room is what somebody else leaves of a file system.
type Room int

const (
	// RoomFree: all that the capacity allows.
	RoomFree Room = iota
	// RoomNone: nothing, and what becomes free is taken at once. Files can be
	// made and have no bytes. What has its space can be written over.
	RoomNone
	// RoomNoneCopying is RoomNone on a file system that copies on write:
	// writing over something needs space, too, but for files that are written
	// in place.
	RoomNoneCopying
	// RoomNoneReserved is RoomNoneCopying on a file system that neither writes in place nor
	// reserves space, as ZFS: every write fails.
	RoomNoneReserved
)

// SetRoom has somebody else fill the file system, or leave it again.
func (f *FS) SetRoom(r Room) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.room = r
}

// allocate gives a page of a file its space, to be written.
func (f *FS) allocate(i *inode, p *page) bool {
	if f.room == RoomNoneReserved {
		return false
	}
	if p.hole && i.ahead > 0 {
		i.ahead--
		p.hole = false
		return true
	}
	if f.room == RoomNone && p.hole || f.room == RoomNoneCopying && (p.hole || !i.inPlace) {
		return false
	}
	if !p.hole {
		return true
	}
	if f.capacity > 0 && f.used+pageSize > f.capacity {
		return false
	}
	p.hole = false
	f.used += pageSize
	return true
}

// grow is called before a file grows by a hole that ends at an offset. Behind a write that extends
// a file of 64 KiB or more, XFS allocates as much again. It takes that back by itself, except where
// the file has grown past it.
func (f *FS) grow(i *inode, to int64) {
	if !i.growing || i.size < 64<<10 {
		return
	}
	for k := (i.size + pageSize - 1) / pageSize; k < min(to, 2*i.size)/pageSize; k++ {
		f.allocate(i, i.page(f, k))
	}
}

var _ vfs.InPlacer = (*file)(nil)

// WriteInPlace implements vfs.InPlacer.
func (h *file) WriteInPlace() {
	h.fs.mu.Lock()
	defer h.fs.mu.Unlock()
	h.i.inPlace = h.i.inPlace || h.i.size == 0
}

// AllocateAhead implements vfs.AheadAllocator. A power cut takes that space
// back.
func (h *file) AllocateAhead(upto int64) error {
	if err := h.fs.before("allocate", h.name); err != nil {
		return err
	}
	f := h.fs
	defer f.mu.Unlock()
	missing := (upto+pageSize-1)/pageSize - h.i.ahead
	for _, p := range h.i.pages {
		if !p.hole {
			missing--
		}
	}
	if missing <= 0 {
		return nil
	}
	if f.room != RoomFree || f.capacity > 0 && f.used+missing*pageSize > f.capacity {
		return fail("allocate", h.name, syscall.ENOSPC)
	}
	h.i.ahead += missing
	f.used += missing * pageSize
	return nil
}
