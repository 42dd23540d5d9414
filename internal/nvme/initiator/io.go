package initiator

import (
	"context"
	"fmt"
	"sync"
	"syscall"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

const namespaceID = 1

// lengthMax is the most bytes of one command, by block.Op.
var lengthMax = [...]uint64{
	block.Read: nvme.TransferMax, block.Write: nvme.TransferMax, block.Flush: 1,
	block.Trim: 1 << 40, block.Zero: 1 << 16 * nvme.BlockSize,
}

// commands is the I/O of a Controller or Disk. Offsets and lengths are multiples of nvme.BlockSize.
// A long range is sent as several commands, one after the other. If the context ends while a
// command is under way, its controller is given up.
type commands struct {
	do func(context.Context, *block.Request) error
}

// Read fills p from an offset.
func (c commands) Read(ctx context.Context, p []byte, off uint64) error {
	return c.each(ctx, block.Read, p, off, uint64(len(p)))
}

// Write stores p at an offset.
func (c commands) Write(ctx context.Context, p []byte, off uint64) error {
	return c.each(ctx, block.Write, p, off, uint64(len(p)))
}

// Trim deallocates a range.
func (c commands) Trim(ctx context.Context, off, n uint64) error {
	return c.each(ctx, block.Trim, nil, off, n)
}

// Zero makes a range read as zeros.
func (c commands) Zero(ctx context.Context, off, n uint64) error {
	return c.each(ctx, block.Zero, nil, off, n)
}

// Flush sends a Flush.
func (c commands) Flush(ctx context.Context) error { return c.do(ctx, &block.Request{Op: block.Flush}) }

func (c commands) each(ctx context.Context, op block.Op, p []byte, off, n uint64) error {
	for n > 0 {
		r := block.Request{Op: op, Offset: off, Length: min(n, lengthMax[op])}
		if p != nil {
			r.Data, p = p[:r.Length], p[r.Length:]
		}
		if err := c.do(ctx, &r); err != nil {
			return fmt.Errorf("%s at %d+%d: %w", op, off, r.Length, err)
		}
		off, n = off+r.Length, n-r.Length
	}
	return nil
}

// prepare fills in the command for a request.
func (k *call) prepare(r *block.Request) error {
	if r.Op != block.Flush && ((r.Offset|r.Length)%nvme.BlockSize != 0 || r.Length == 0 || r.Length > lengthMax[r.Op]) {
		return fmt.Errorf("one command cannot have this range: %w", syscall.EINVAL)
	}
	first, blocks := r.Offset/nvme.BlockSize, uint32(r.Length/nvme.BlockSize)
	opcode, dword12 := byte(proto.OpZeroes), blocks-1
	if r.FUA {
		dword12 |= 1 << 30
	}
	switch r.Op {
	case block.Read:
		opcode, k.in = proto.OpRead, r.Data
	case block.Write:
		opcode, k.out = proto.OpWrite, r.Data
	case block.Flush:
		k.cmd = proto.NewCommand(proto.OpFlush, namespaceID)
		return nil
	case block.Trim:
		k.cmd = proto.NewCommand(proto.OpDataset, namespaceID, 0, proto.Deallocate)
		k.out = proto.LE.AppendUint64(proto.LE.AppendUint32(make([]byte, 4), blocks), first)
		return nil
	}
	k.cmd = proto.NewCommand(opcode, namespaceID, uint32(first), uint32(first>>32), dword12)
	return nil
}

func (c *Controller) pickQueue() *queue { return c.io[int(c.nextQueue.Add(1))%len(c.io)] }

func (c *Controller) do(ctx context.Context, r *block.Request) error {
	var k call
	err := k.prepare(r)
	if err != nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	stop := context.AfterFunc(ctx, func() { c.giveUp(context.Cause(ctx)) })
	_, err = c.pickQueue().do(k.cmd, k.out, k.in, c.cfg.IOTimeout)
	if !stop() && err != nil {
		return context.Cause(ctx)
	}
	return err
}

// Device returns the next I/O queue as a device, for callers that keep many commands under way. A
// request must fit one command. Answerers may submit further requests, which need no Push; their
// Flusher is not used.
func (c *Controller) Device() block.Device { return device{c.pickQueue()} }

type device struct{ q *queue }

func (d device) Submit(r *block.Request) {
	k, _ := submissions.Get().(*submission)
	if k == nil {
		k = new(submission)
		k.finish = k.answer
	}
	k.call, k.from = call{watched: true, done: k.finish}, r.From
	if err := k.prepare(r); err != nil {
		k.answer(0, err)
		return
	}
	d.q.start(&k.call)
}

// submission is a pooled call of a device.
type submission struct {
	call
	from   block.Answerer
	finish func(uint64, error) // answer, bound once
}

var submissions sync.Pool

func (k *submission) answer(_ uint64, err error) {
	from := k.from
	k.call, k.from = call{}, nil
	submissions.Put(k)
	from.Queue(err)
}

func (d device) Push() { d.q.flush() }
