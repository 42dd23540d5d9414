package vhosttest

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
)

// The types of requests that a benchmark needs.
const (
	Read  = proto.TypeRead
	Write = proto.TypeWrite
	Flush = proto.TypeFlush
)

// Slots is the number of requests that Add can have under way on a queue.
const Slots = RingSize / 3

// Queue is the driver's side of a split ring. One goroutine uses it.
type Queue struct {
	Desc, Avail, Used uint64 // the guest's addresses

	g                     *Guest
	headers               uint64 // 32 bytes for each slot: its header, and its status
	kick, call, fault     int
	offered, kicked, seen uint16
}

func newQueue(g *Guest, at uint64) (q *Queue, err error) {
	q = &Queue{g: g, Desc: at, Avail: at + 4096, Used: at + 8192, headers: at + 12288}
	for _, fd := range []*int{&q.kick, &q.call, &q.fault} {
		if *fd, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK); err != nil {
			return nil, err
		}
	}
	return q, nil
}

func socketPair() (ours *net.UnixConn, theirs int, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, 0, err
	}
	f := os.NewFile(uintptr(fds[0]), "channel")
	defer f.Close()
	c, err := net.FileConn(f)
	ours, _ = c.(*net.UnixConn)
	return ours, fds[1], err
}

func (q *Queue) word(at uint64) *atomic.Uint32 {
	return (*atomic.Uint32)(unsafe.Pointer(&q.g.Memory[at]))
}

// UsedIndex counts the server's answers.
func (q *Queue) UsedIndex() uint16 { return uint16(q.word(q.Used).Load() >> 16) }

// Put writes a descriptor at an address.
func (q *Queue) Put(at, address uint64, length uint32, flags, next uint16) {
	d := q.g.Memory[at:]
	le.PutUint64(d, address)
	le.PutUint64(d[8:], uint64(length)|uint64(flags)<<32|uint64(next)<<48)
}

// Offer puts a chain into the available ring.
func (q *Queue) Offer(head uint16) {
	le.PutUint16(q.g.Memory[q.Avail+4+2*uint64(q.offered%RingSize):], head)
	q.offered++
	q.word(q.Avail).Store(uint32(q.offered) << 16)
}

// Header is the address of a slot's header. Its status follows.
func (q *Queue) Header(slot int) uint64 { return q.headers + 32*uint64(slot) }

// Add offers a request with one buffer, or none if length is 0. Its head is 3 times the slot.
func (q *Queue) Add(slot int, kind uint32, offset, buffer uint64, length uint32) {
	header, head := q.Header(slot), uint16(3*slot)
	le.PutUint64(q.g.Memory[header:], uint64(kind))
	le.PutUint64(q.g.Memory[header+8:], offset/proto.SectorBytes)
	q.g.Memory[header+16] = 0xff
	at, next, flags := q.Desc+16*uint64(head), head+1, uint16(proto.DescNext)
	if kind == proto.TypeRead || kind == proto.TypeGetID {
		flags |= proto.DescWrite
	}
	if length == 0 {
		next++
	}
	q.Put(at, header, 16, proto.DescNext, next)
	q.Put(at+16, buffer, length, flags, head+2)
	q.Put(at+32, header+16, 1, proto.DescWrite, 0)
	q.Offer(head)
}

// Kick tells the server of the new requests, if it has asked for that.
func (q *Queue) Kick() {
	event := uint16(q.word(q.Used + 4 + 8*RingSize).Load())
	if q.g.Features&proto.FeatureEventIndex == 0 || q.offered-event-1 < q.offered-q.kicked {
		unix.Write(q.kick, proto.Words(1))
	}
	q.kicked = q.offered
}

// Answer is an entry of the used ring.
type Answer struct {
	Slot    int
	Status  uint8
	Written uint32
}

// Poll returns the next answer, if there is one.
func (q *Queue) Poll() (Answer, bool) {
	if q.UsedIndex() == q.seen {
		return Answer{}, false
	}
	entry := q.g.Memory[q.Used+4+8*uint64(q.seen%RingSize):]
	q.seen++
	slot := int(le.Uint32(entry) / 3)
	return Answer{slot, q.g.Memory[q.Header(slot)+16], le.Uint32(entry[4:])}, true
}

// ErrBroken says that the server has stopped the queue.
var ErrBroken = errors.New("the server has stopped the queue")

// Wait returns the next answer. It sleeps until the server interrupts, as a guest does.
func (q *Queue) Wait(limit time.Duration) (Answer, error) {
	for {
		if a, ok := q.Poll(); ok {
			return a, nil
		}
		if q.word(q.Avail + 4 + 2*RingSize).Store(uint32(q.seen)); q.UsedIndex() != q.seen {
			continue
		}
		fds := [2]unix.PollFd{{Fd: int32(q.call), Events: unix.POLLIN}, {Fd: int32(q.fault), Events: unix.POLLIN}}
		var count [8]byte
		switch n, err := unix.Poll(fds[:], int(limit.Milliseconds())); {
		case err == unix.EINTR:
		case err != nil:
			return Answer{}, err
		case n == 0:
			return Answer{}, os.ErrDeadlineExceeded
		case fds[0].Revents != 0:
			unix.Read(q.call, count[:])
		default:
			unix.Read(q.fault, count[:])
			return Answer{}, ErrBroken
		}
	}
}
