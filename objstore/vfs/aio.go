package vfs

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/cpu"
	"golang.org/x/sys/unix"
)

// aioQueue is a ReadQueue on Linux AIO. For direct reads io_uring is no faster, and containers
// usually forbid it. It also completes a read on the thread that submitted it, which does not suit
// goroutines. AIO signals an eventfd instead, for which Go's poller waits.
type aioQueue struct {
	context uintptr
	event   *os.File
	poller  syscall.RawConn // of event
	eventFD uint32

	seesCache bool

	requests []aioRequest // by slot
	buffers  [][]byte     // by slot: keeps them alive while the kernel writes to them
	events   []aioEvent
}

// aioRequest is struct iocb of linux/aio_abi.h, as little-endian machines have it.
type aioRequest struct {
	data         uint64
	_            uint32 // key
	rwFlags      uint32
	opcode, _    uint16 // 0 is a read; the priority
	fd           uint32
	buf, bytes   uint64
	offset       int64
	_            uint64
	flags, resFD uint32
}

// aioEvent is struct io_event.
type aioEvent struct {
	data, request uint64
	result, _     int64
}

const aioFlagResFD = 1 // IOCB_FLAG_RESFD

var _ ReadQueuer = OS{}

// NewReadQueue implements ReadQueuer.
func (OS) NewReadQueue(dir string, depth int) (ReadQueue, error) {
	if err := supportsAIO(dir); err != nil {
		return nil, err
	}
	fd, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("eventfd", err)
	}
	q := &aioQueue{event: os.NewFile(uintptr(fd), "eventfd"), eventFD: uint32(fd), seesCache: supportsCachestat(dir) == nil,
		requests: make([]aioRequest, depth), buffers: make([][]byte, depth), events: make([]aioEvent, depth)}
	if q.poller, err = q.event.SyscallConn(); err == nil {
		q.context, err = aioSetup(depth)
	}
	if err != nil {
		q.event.Close()
		return nil, err
	}
	return q, nil
}

// supportsAIO accepts ext4 and XFS. Other file systems may do direct I/O inside io_submit, one
// request after the other, or have a cache that cachestat does not see.
func supportsAIO(dir string) error {
	if cpu.IsBigEndian {
		return fmt.Errorf("big-endian machine: %w", errors.ErrUnsupported)
	}
	var st unix.Statfs_t
	if err := retry(func() error { return unix.Statfs(dir, &st) }); err != nil {
		return pathError("statfs", dir, err)
	}
	if st.Type != unix.EXT4_SUPER_MAGIC && st.Type != unix.XFS_SUPER_MAGIC {
		return fmt.Errorf("the file system is neither ext4 nor XFS: %w", errors.ErrUnsupported)
	}
	return nil
}

func supportsCachestat(dir string) error {
	f, err := openOS(dir, unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("cachestat", unix.Cachestat(uint(f.fd), &unix.CachestatRange{}, new(unix.Cachestat_t), 0))
}

func aioSetup(depth int) (context uintptr, err error) {
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, uintptr(depth), uintptr(unsafe.Pointer(&context)), 0); errno != 0 {
		return 0, os.NewSyscallError("io_setup", errno)
	}
	return context, nil
}

// aioSubmit returns how many requests the kernel took. It may wait for the drive.
func aioSubmit(context uintptr, batch []*aioRequest) (done int) {
	for done < len(batch) {
		n, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, context, uintptr(len(batch)-done), uintptr(unsafe.Pointer(&batch[done])))
		if errno != 0 || n == 0 {
			break
		}
		done += int(n)
	}
	return done
}

func appendCompletions(done []Completion, events []aioEvent) []Completion {
	for _, e := range events {
		done = append(done, Completion{Slot: int(e.data), Bytes: int(e.result)})
	}
	return done
}

func (q *aioQueue) SeesCache() bool { return q.seesCache }

func (q *aioQueue) Uncached(file File, off, n int64) bool {
	f, ok := file.(*osFile)
	if !ok {
		return false
	}
	st, known := f.cacheStat(off, n)
	return known && st.Cache == 0
}

func (q *aioQueue) Prepare(slot int, file File, p []byte, off int64) bool {
	f, ok := file.(*osFile)
	if !ok || f.directFD() < 0 {
		return false
	}
	q.buffers[slot] = p
	q.requests[slot] = aioRequest{
		data: uint64(slot), fd: uint32(f.directFD()), offset: off,
		buf: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(p)))), bytes: uint64(len(p)),
		flags: aioFlagResFD, resFD: q.eventFD,
		rwFlags: unix.RWF_NOWAIT, // a file that is locked for a write must not delay the other reads
	}
	return true
}

func (q *aioQueue) Submit(slots []int) int {
	batch := make([]*aioRequest, len(slots))
	for i, slot := range slots {
		batch[i] = &q.requests[slot]
	}
	return aioSubmit(q.context, batch)
}

// Wait never reads the eventfd: the poller is edge-triggered, and each completion is an edge.
func (q *aioQueue) Wait(done []Completion) ([]Completion, error) {
	var n uintptr
	var errno syscall.Errno
	err := q.poller.Read(func(uintptr) bool {
		var noWait unix.Timespec
		n, _, errno = unix.RawSyscall6(unix.SYS_IO_GETEVENTS, q.context, 0, uintptr(len(q.events)),
			uintptr(unsafe.Pointer(&q.events[0])), uintptr(unsafe.Pointer(&noWait)), 0)
		return n > 0 || errno != 0
	})
	switch {
	case err != nil:
		return done, err
	case errno == unix.EINTR:
		return q.Wait(done)
	case errno != 0:
		return done, os.NewSyscallError("io_getevents", errno)
	}
	return appendCompletions(done, q.events[:n]), nil
}

func (q *aioQueue) Interrupt() { q.event.SetReadDeadline(time.Unix(1, 0)) }

func (q *aioQueue) Close() {
	q.event.Close()
	unix.Syscall(unix.SYS_IO_DESTROY, q.context, 0, 0)
	runtime.KeepAlive(q.buffers)
}
