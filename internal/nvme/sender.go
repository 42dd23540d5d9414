package nvme

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// answer is the outcome of a command.
type answer struct {
	status proto.Status
	result uint64
	data   []byte
	later  bool // there is no answer yet

	memory memory // behind data; freed when that is sent
	digest uint32 // of data
}

// memory is a command's payload and its share of the budget.
type memory struct {
	buffer *block.Buffer
	cost   int64
}

// output is a sequence of PDUs: their headers in one slice, and the data that goes between them.
type output struct {
	heads   []byte
	inserts []insert
	answers int
}

type insert struct {
	at     int // in heads
	data   []byte
	memory memory
}

// sender sends a queue's PDUs. The goroutine that flushes while no other sends becomes the sender,
// and also takes what others queue meanwhile. It never waits: if the socket is full, a new
// goroutine continues. queue.mu guards next and sending; the rest belongs to the sender.
type sender struct {
	next    output
	sending bool

	current output
	vector  [][]byte
	unsent  net.Buffers // the end of vector
}

// respond queues an answer. The caller or the reader flushes.
func (q *queue) respond(id uint16, a answer) {
	if q.terms.DataDigest {
		a.digest = proto.Digest(a.data)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.respondLocked(id, &a)
}

func (q *queue) respondLocked(id uint16, a *answer) {
	if q.err != nil {
		q.freeLocked(&a.memory)
		return
	}
	o := &q.next
	if len(a.data) > 0 {
		o.heads = q.terms.AppendTransfer(o.heads, proto.C2HData, proto.FlagLast, proto.Transfer{ID: id, Length: uint32(len(a.data))})
		o.inserts = append(o.inserts, insert{len(o.heads), a.data, a.memory})
		if q.terms.DataDigest {
			o.heads = proto.LE.AppendUint32(o.heads, a.digest)
		}
	}
	head := uint16(q.fetched.Load() % q.entries)
	o.heads = q.terms.AppendCompletion(o.heads, proto.Completion{Result: a.result, Head: head, Queue: q.id, ID: id, Status: a.status})
	o.answers++
}

// awaitRoom keeps the reader from taking commands while the host does not read the answers.
func (q *queue) awaitRoom() error {
	limit := 1 // admin answers are not charged to the budget
	if q.id != 0 && q.admitted {
		limit = 2 * queueEntries
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.next.answers >= limit {
		q.mu.Unlock()
		q.push()
		q.mu.Lock()
	}
	for q.next.answers >= limit && q.err == nil {
		q.settled.Wait()
	}
	return q.err
}

// terminate tells the host why its connection ends.
func (q *queue) terminate(v *proto.Violation) {
	q.mu.Lock()
	q.next.heads = v.Append(q.next.heads)
	q.mu.Unlock()
	q.Flush()
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.sending && q.err == nil {
		q.settled.Wait()
	}
}

// Flush implements block.Flusher.
func (q *queue) Flush() {
	q.mu.Lock()
	start := !q.sending && q.takeLocked()
	q.mu.Unlock()
	if !start {
		return
	}
	for q.socket != nil {
		if q.socket.tryWrite(&q.unsent); len(q.unsent) > 0 {
			break
		}
		if !q.sent() {
			return
		}
	}
	go q.send()
}

// send continues for Flush, and waits for the host.
func (q *queue) send() {
	for more := true; more; more = q.sent() {
		for len(q.unsent) > 0 {
			q.conn.SetWriteDeadline(time.Now().Add(commandTimeout))
			n, err := q.unsent.WriteTo(q.conn)
			if err != nil && (n == 0 || !errors.Is(err, os.ErrDeadlineExceeded)) {
				q.close(fmt.Errorf("send: %w", err))
				break
			}
		}
		q.conn.SetWriteDeadline(time.Time{})
	}
}

// sent frees the current output, and reports whether the sender has taken another.
func (q *queue) sent() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.discardLocked(&q.current)
	clear(q.vector)
	q.sending = false
	q.settled.Broadcast()
	return q.takeLocked()
}

// takeLocked makes the caller the sender, if there is something to send.
func (q *queue) takeLocked() bool {
	if len(q.next.heads) == 0 || q.err != nil {
		return false
	}
	q.sending, q.current, q.next = true, q.next, q.current
	v, at := q.vector[:0], 0
	for _, in := range q.current.inserts {
		v, at = append(v, q.current.heads[at:in.at], in.data), in.at
	}
	q.vector = append(v, q.current.heads[at:])
	q.unsent = q.vector
	return true
}

func (q *queue) discardLocked(o *output) {
	for i := range o.inserts {
		q.freeLocked(&o.inserts[i].memory)
	}
	clear(o.inserts)
	*o = output{heads: o.heads[:0], inserts: o.inserts[:0]}
}
