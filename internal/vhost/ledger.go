package vhost

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"unsafe"
)

// inflight is memory that the hypervisor keeps while the server restarts. Only servers read it, so
// the format is ours. A later release must be able to continue from it.
//
//	| "sheepvu" | version 1 | signature, ended by a zero | 2048: stale | 4096: marks of each queue
//
// The byte "stale" is 1 if the guest's memory is older than its disk (V8).
//
// A queue has a mark of 8 bytes for each of 1,024 heads. It is 0 unless the request is taken:
//
//	bits 63 to 17: the order of taking | 16: being answered | 15 to 0: used index after the answer
type inflight []byte

const (
	inflightMagic  = "sheepvu\x01"
	inflightHeader = 4096
	signatureMax   = 1024
	staleAt        = 2048
	marksBytes     = 8 * ringSizeMax

	orderShift = 17
	answering  = 1 << 16
)

func inflightBytes(queues int) int { return inflightHeader + queues*marksBytes }

// adopt checks the format, and returns the signature of the disk that used the memory last.
func (f inflight) adopt() (signature string, err error) {
	if len(f) < inflightHeader {
		return "", fmt.Errorf("inflight memory of %d bytes", len(f))
	}
	err = guard(func() error {
		if magic := string(f[:8]); magic != inflightMagic && le.Uint64(f) != 0 {
			return fmt.Errorf("the inflight memory has the unknown format %q: start the server that the guest used before, or restart the guest", magic)
		}
		atomic.StoreUint64((*uint64)(unsafe.Pointer(&f[0])), le.Uint64([]byte(inflightMagic)))
		text, _, _ := bytes.Cut(bytes.Clone(f[8:][:signatureMax]), []byte{0})
		signature = string(text)
		return nil
	})
	return signature, err
}

// sign writes the first byte last, so that a kill leaves a whole signature or none.
func (f inflight) sign(signature string) {
	text := make([]byte, signatureMax)
	copy(text, signature)
	_ = guard(func() error { // a queue meets the same fault, and reports it
		first := (*uint32)(unsafe.Pointer(&f[8]))
		atomic.StoreUint32(first, 0)
		copy(f[12:], text[4:])
		atomic.StoreUint32(first, le.Uint32(text))
		return nil
	})
}

func (f inflight) isStale() (stale bool) {
	_ = guard(func() error { stale = f[staleAt] != 0; return nil }) // a queue reports the fault
	return stale
}

func (f inflight) setStale() {
	if len(f) >= inflightHeader {
		_ = guard(func() error { f[staleAt] = 1; return nil })
	}
}

// marksOf returns a queue's marks. Without inflight memory they end with the process.
func (f inflight) marksOf(queue int) (marks, error) {
	switch {
	case f == nil:
		return make(sharedMarks, ringSizeMax), nil
	case len(f) < inflightBytes(queue+1):
		return nil, fmt.Errorf("the inflight memory has only %d bytes", len(f))
	}
	return sharedMarks(unsafe.Slice((*atomic.Uint64)(unsafe.Pointer(&f[inflightBytes(queue)])), ringSizeMax)), nil
}

// marks has a word for each head. Tests kill the server at each store.
type marks interface {
	load(head uint16) uint64
	store(head uint16, mark uint64)
}

type sharedMarks []atomic.Uint64

func (m sharedMarks) load(head uint16) uint64        { return m[head].Load() }
func (m sharedMarks) store(head uint16, mark uint64) { m[head].Store(mark) }

// ledger records which requests of a ring were taken and answered, in an order that a kill cannot
// confuse (V4). Each request that was taken is in the used ring or has a mark, so the next one to
// take is at the used index plus the number of marks. Its methods must be called within guard.
type ledger struct {
	ring  *ring
	marks marks
	list  backlog
	next  uint16 // index in the available ring
	used  uint16
	order uint64 // of the newest mark
}

// resume continues where the last server ended. It returns the requests that it left unanswered,
// oldest first.
func (l *ledger) resume() (heads []uint16) {
	l.used = l.ring.usedIndex()
	for head := range l.ring.size {
		switch mark := l.marks.load(head); {
		case mark == 0:
		case mark&answering != 0 && uint16(mark) == l.used:
			l.marks.store(head, 0)
		default:
			l.marks.store(head, mark>>orderShift<<orderShift)
			l.order, heads = max(l.order, mark>>orderShift), append(heads, head)
		}
	}
	slices.SortFunc(heads, func(a, b uint16) int { return cmp.Compare(l.marks.load(a), l.marks.load(b)) })
	l.next = l.used + uint16(len(heads))
	l.list.resume(l.ring, l.used, heads)
	return heads
}

// take marks the next request of the backlog.
func (l *ledger) take(head uint16) {
	l.order++
	l.marks.store(head, l.order<<orderShift)
	l.list.put(l.next, head)
	l.next++
}

// answer gives a request back to the guest. It reports whether the ring's flags were set meanwhile.
func (l *ledger) answer(head uint16, written uint32, log dirtyLog) (flagged bool) {
	flagged = l.list.vacate(l.ring, l.used, head, log)
	l.ring.putUsed(l.used, head, written, log)
	l.marks.store(head, l.marks.load(head)|answering|uint64(l.used+1))
	l.ring.publish(l.used+1, log)
	l.used++
	l.marks.store(head, 0)
	return flagged
}
