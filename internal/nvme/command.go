package nvme

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// command is a valid I/O command. queue.mu guards its state.
//
//	waiting ──▶ receiving ──▶ running ──▶ (answered and recycled)
//	   └─────────────────────────▲ └──▶ abandoned ──▶ (recycled)
type command struct {
	q     *queue
	turn  *turn
	id    uint16 // the host's
	tag   uint16 // its index in commands.slots
	state commandState
	began time.Time

	request block.Request
	ranges  int  // of a trim
	hint    bool // a trim's ranges are not to be deallocated

	size, received int // bytes of data
	data           []byte
	damaged        bool // a data digest was wrong
	memory         memory

	left   atomic.Int32 // requests without an outcome
	failed atomic.Pointer[error]
}

type commandState uint8

const (
	waiting   commandState = iota // for memory
	receiving                     // an R2T was sent
	running                       // in a Device
	abandoned                     // still in a Device, and answered Inaccessible
)

var commandPool = sync.Pool{New: func() any { return new(command) }}

func newCommand(q *queue, t *turn, id uint16) *command {
	cmd := commandPool.Get().(*command)
	cmd.q, cmd.turn, cmd.id, cmd.began = q, t, id, q.now
	return cmd
}

func (cmd *command) recycle() {
	*cmd = command{}
	commandPool.Put(cmd)
}

func (cmd *command) allocate() {
	if cmd.size > 0 && cmd.data == nil {
		cmd.memory.buffer = block.NewBuffer(cmd.size)
		cmd.data = cmd.memory.buffer.Bytes()[:cmd.size:cmd.size]
	}
}

// batch is the requests that one goroutine has submitted and not yet pushed.
type batch struct {
	turn   *turn // of device
	device block.Device
	open   *turn // counted among its users until the push
}

func (b *batch) submit(t *turn, r *block.Request) {
	if b.open != t {
		b.push()
		t.users.Add(1) // cannot have drained: it counts the command
		b.open = t
	}
	if b.turn != t {
		b.turn, b.device = t, t.volume.Device()
	}
	b.device.Submit(r)
}

func (b *batch) push() {
	if t := b.open; t != nil {
		b.open = nil
		b.device.Push()
		t.leave()
	}
}

// run gives a running command to the device.
func (cmd *command) run(b *batch) {
	t, r := cmd.turn, &cmd.request
	r.Gone, r.From = &t.gone, cmd
	cmd.left.Store(1)
	if r.Op == block.Trim {
		cmd.trim(b)
		return
	}
	cmd.allocate()
	r.Data, r.Buffer = cmd.data, cmd.memory.buffer
	b.submit(t, r)
}

// trim submits a request for each range, if all are valid.
func (cmd *command) trim(b *batch) {
	requests := make([]block.Request, 0, cmd.ranges)
	for i := range cmd.ranges {
		entry := cmd.data[i*proto.RangeLen:]
		first, blocks := proto.LE.Uint64(entry[8:]), uint64(proto.LE.Uint32(entry[4:]))
		if status := cmd.q.c.checkRange(first, blocks); status != proto.OK {
			cmd.finish(status)
			return
		}
		if blocks > 0 && !cmd.hint {
			r := cmd.request
			r.Offset, r.Length = first*BlockSize, blocks*BlockSize
			requests = append(requests, r)
		}
	}
	cmd.left.Add(int32(len(requests)))
	for i := range requests {
		cmd.request.Length += requests[i].Length
		b.submit(cmd.turn, &requests[i])
	}
	cmd.Queue(nil)
}

// Queue implements block.Answerer.
func (cmd *command) Queue(err error) block.Flusher {
	q := cmd.q
	if err != nil {
		cmd.fail(err)
	}
	if cmd.left.Add(-1) > 0 {
		return q
	}
	status := proto.OK
	if failed := cmd.failed.Load(); failed != nil {
		status = cmd.statusOf(*failed)
	}
	if observe := q.srv.cfg.Observe; observe != nil && status != proto.Inaccessible {
		observe(q.c.subsystem, cmd.request.Op, cmd.request.Length, time.Since(cmd.began), status != proto.OK)
	}
	cmd.finish(status)
	return q
}

// fail records a request's error. If the volume is lost, it ends the turn (NV6).
func (cmd *command) fail(err error) {
	if lost := cmd.turn.volume.Err(); lost != nil {
		cmd.turn.stop(lost)
	} else if errors.Is(err, context.Canceled) {
		cmd.turn.stop(err)
	}
	cmd.failed.CompareAndSwap(nil, &err)
}

// statusOf is the one place where a Device's errors become statuses. A host must not repeat a
// failed change within the turn, because parts of it may still land.
func (cmd *command) statusOf(err error) proto.Status {
	if cmd.turn.gone.Load() {
		return proto.Inaccessible
	}
	c, r := cmd.q.c, &cmd.request
	c.srv.warn("NVMe command failed", "subsystem", c.subsystem, "host", c.host, "op", r.Op, "offset", r.Offset, "err", err)
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return proto.CapacityExceeded
	case errors.Is(err, syscall.EROFS), errors.Is(err, fs.ErrPermission):
		return proto.WriteProtected
	case errors.Is(err, syscall.EINVAL), errors.Is(err, fs.ErrInvalid):
		return proto.InvalidField
	case r.Op == block.Read:
		return proto.ReadError
	}
	return proto.WriteFault
}

// finish answers a command that has run.
func (cmd *command) finish(status proto.Status) {
	q, t := cmd.q, cmd.turn
	a := answer{status: status}
	if status == proto.OK && cmd.request.Op == block.Read {
		if a.data = cmd.data; q.terms.DataDigest {
			a.digest = proto.Digest(a.data)
		}
	}
	q.mu.Lock()
	q.retireLocked(cmd, &a)
	q.mu.Unlock()
	t.leave()
}
