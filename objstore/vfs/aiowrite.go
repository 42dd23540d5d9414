package vfs

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// aioWrites is a WriteQueue on Linux AIO. It has no eventfd: a finished write wakes nobody, and is
// collected by the next writer or by a sync. A process that exits waits for its writes in flight.
type aioWrites struct {
	context  uintptr
	buffers  []byte
	requests []aioRequest // by slot
	events   []aioEvent

	// One goroutine fills a slot, and another may collect it and hand it on. The kernel orders the
	// two, since it reports only what was submitted, but Go's memory model does not know that. So
	// Submit adds to this counter after filling, and Collect loads it after the kernel's answer.
	filled atomic.Uint64
}

const aioOpWrite = 1 // IOCB_CMD_PWRITE

var _ WriteQueuer = OS{}

// NewWriteQueue implements WriteQueuer.
func (OS) NewWriteQueue(dir string, depth int) (WriteQueue, error) {
	if err := supportsAIO(dir); err != nil {
		return nil, err
	}
	if pageBytes != 4096 { // a write would share its pages with writes through the page cache
		return nil, fmt.Errorf("pages of %d bytes: %w", pageBytes, errors.ErrUnsupported)
	}
	context, err := aioSetup(depth)
	if err != nil {
		return nil, err
	}
	return &aioWrites{context: context, buffers: HugeBuffer(depth * WriteSlotBytes),
		requests: make([]aioRequest, depth), events: make([]aioEvent, depth)}, nil
}

func (q *aioWrites) Buffer(slot int) []byte {
	return q.buffers[slot*WriteSlotBytes:][:WriteSlotBytes]
}

func (q *aioWrites) Submit(slots []int, file File, p []byte, off int64) int {
	f, ok := file.(*osFile)
	if !ok || f.directFD() < 0 || !f.hasRoom() {
		return 0
	}
	// The kernel would first write these pages back, and wait for that.
	if st, _ := f.cacheStat(off, int64(len(p))); st.Dirty+st.Writeback > 0 {
		return 0
	}
	batch := make([]*aioRequest, len(slots))
	for i, slot := range slots {
		buf := q.Buffer(slot)
		n := copy(buf, p[i*WriteSlotBytes:])
		q.requests[slot] = aioRequest{data: uint64(slot), opcode: aioOpWrite, fd: uint32(f.directFD()),
			buf: uint64(uintptr(unsafe.Pointer(&buf[0]))), bytes: uint64(n), offset: off + int64(i)*WriteSlotBytes}
		batch[i] = &q.requests[slot]
	}
	q.filled.Add(1)
	return aioSubmit(q.context, batch)
}

func (f *osFile) hasRoom() bool {
	var st unix.Statfs_t
	return unix.Fstatfs(f.fd, &st) == nil && int64(st.Bavail)*st.Bsize >= WriteQueueRoom
}

func (q *aioWrites) Collect(done []Completion, wait bool) ([]Completion, error) {
	least, timeout := uintptr(0), new(unix.Timespec)
	if wait {
		least, timeout = 1, nil
	}
	for {
		n, _, errno := unix.Syscall6(unix.SYS_IO_GETEVENTS, q.context, least, uintptr(len(q.events)),
			uintptr(unsafe.Pointer(&q.events[0])), uintptr(unsafe.Pointer(timeout)), 0)
		if errno == 0 {
			q.filled.Load()
			return appendCompletions(done, q.events[:n]), nil
		}
		if errno != unix.EINTR {
			return done, os.NewSyscallError("io_getevents", errno)
		}
	}
}

func (q *aioWrites) Close() {
	unix.Syscall(unix.SYS_IO_DESTROY, q.context, 0, 0)
	runtime.KeepAlive(q.buffers)
}
