// Package block is what the front ends of a block device have in common: one request type, pooled
// payload buffers, and a memory budget.
//
//	front end ─▶ Device.Submit ... Device.Push ─▶ Answerer.Queue ... Flusher.Flush ─▶ front end
//
// Both directions work in batches. A front end submits all requests that have arrived and then
// pushes once. A device queues all answers that it has and then flushes each connection once.
package block

import "sync/atomic"

// Op is what a request asks for.
type Op uint8

// The operations of a Device.
const (
	Read  Op = iota // fill Data
	Write           // store Data
	Flush           // make all answered changes durable; Offset and Length are ignored
	Trim            // the range is no longer needed, and may read as anything
	Zero            // make the range read as zeros
)

func (o Op) String() string {
	if o > Zero {
		return "unknown"
	}
	return [...]string{"read", "write", "flush", "trim", "zero"}[o]
}

// Request is one command of a client. It belongs to the Device from Submit until the answer.
type Request struct {
	Op             Op
	Offset, Length uint64 // bytes, within the device; Length is not 0, except for Flush

	FUA    bool // answer only when the change is durable
	NoHole bool // Zero: leave the range provisioned

	// Data is the payload of a Write, or the memory that a Read fills completely.
	Data []byte
	// Buffer is the memory behind Data, for a Device that needs the bytes after its answer. If it
	// is nil, such a Device must copy them.
	Buffer *Buffer

	// Gone, if not nil, becomes true when the client no longer waits. The Device may then skip the
	// parts that have not begun, and answer with context.Canceled.
	Gone *atomic.Bool
	From Answerer
}

// Answerer takes the outcome of one request.
type Answerer interface {
	// Queue records the outcome, and does not block. Errors wrap the standard kinds, such as
	// syscall.ENOSPC. The caller must call Flush on the result soon, unless it is within Submit or
	// Push: the front end flushes after those.
	Queue(err error) Flusher
}

// Flusher is a connection with queued answers. Its values are comparable, so that a Device can
// flush each connection once for a batch.
type Flusher interface {
	// Flush starts sending the queued answers, and does not block.
	Flush()
}

// Device is a disk as one connection sees it. Calls come one at a time, and must not block for
// long.
type Device interface {
	// Submit starts a request. Exactly one call of r.From.Queue must follow, from any goroutine,
	// possibly before Submit returns, in any order among requests.
	Submit(r *Request)

	// Push starts the requests that Submit has gathered.
	Push()
}
