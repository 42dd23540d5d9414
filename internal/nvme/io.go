package nvme

import (
	"errors"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// namespaceID is that of a subsystem's only namespace.
const namespaceID = 1

const allNamespaces = 0xffffffff

// ioCommand handles a command of an I/O queue, with n bytes of data in its capsule.
func (q *queue) ioCommand(raw *proto.Command, n int) error {
	t := q.c.serving.Load()
	if t == nil {
		q.push()
		t = q.c.awaitTurn()
	}
	cmd := newCommand(q, t, raw.ID())
	status := proto.Inaccessible
	if t != nil {
		status = cmd.parse(raw, n)
	}
	if status != proto.OK || cmd.request.Op == block.Flush { // no cache, so nothing to flush (NV5)
		cmd.recycle()
		q.respond(raw.ID(), answer{status: status})
		return q.in.Skip(n)
	}
	q.in.Grow = true
	if n > 0 {
		cmd.allocate()
		if err := q.in.Data(cmd.data); err != nil {
			cmd.memory.buffer.Release()
			cmd.recycle()
			if !errors.Is(err, proto.ErrDataDigest) {
				return err
			}
			q.respond(raw.ID(), answer{status: proto.TransportError})
			return nil
		}
		cmd.received = n
	}
	return q.admit(cmd)
}

// parse fills in a command with n bytes in its capsule, or returns why it is refused.
func (cmd *command) parse(raw *proto.Command, n int) proto.Status {
	r := &cmd.request
	first, blocks := raw.Qword(10), uint64(raw.Dword(12)&0xffff)+1
	switch raw.Opcode() {
	case proto.OpRead:
		r.Op, cmd.size = block.Read, int(blocks*BlockSize)
	case proto.OpWrite:
		r.Op, cmd.size = block.Write, int(blocks*BlockSize)
	case proto.OpZeroes:
		r.Op = block.Zero
	case proto.OpDataset:
		r.Op, cmd.ranges = block.Trim, int(raw.Dword(10)&0xff)+1
		cmd.hint = raw.Dword(11)&proto.Deallocate == 0
		// Linux may describe a buffer for 256 ranges, and use fewer.
		cmd.size = max(cmd.ranges*proto.RangeLen, int(min(raw.DataLen(), 256*proto.RangeLen)))
		first, blocks = 0, 0
	case proto.OpFlush:
		r.Op, first, blocks = block.Flush, 0, 0
	default:
		return proto.InvalidOpcode
	}
	changes := r.Op != block.Read && r.Op != block.Flush
	r.Offset, r.Length, r.FUA = first*BlockSize, blocks*BlockSize, changes // NV5
	c := cmd.q.c
	switch ns := raw.Namespace(); {
	case ns != namespaceID && (ns != allNamespaces || r.Op != block.Flush):
		return proto.InvalidNamespace
	case raw.Fused() || cmd.size > TransferMax:
		return proto.InvalidField
	case n > 0 && (!changes || n != cmd.size || !raw.InCapsule(n)):
		return proto.InvalidSGL
	case n == 0 && cmd.size > 0 && (!raw.ByTransport() || int(raw.DataLen()) != cmd.size):
		return proto.InvalidSGL
	case changes && c.info.Load().ReadOnly:
		return proto.WriteProtected
	}
	return c.checkRange(first, blocks)
}

// checkRange checks a range of blocks against the namespace's size.
func (c *controller) checkRange(first, blocks uint64) proto.Status {
	within := func(size uint64) bool { return first <= size/BlockSize && blocks <= size/BlockSize-first }
	if within(c.info.Load().Size) {
		return proto.OK
	}
	// The host may have learnt of a new size on another path.
	switch info, ok := c.lookup(true); {
	case !ok:
		return proto.PathError
	case within(info.Size):
		return proto.OK
	}
	return proto.LBAOutOfRange
}

// receive takes data that an R2T has asked for.
func (q *queue) receive(p proto.PDU) error {
	x := proto.ParseTransfer(p.Header)
	cmd := q.receiver(x.Tag)
	switch {
	case cmd == nil || cmd.id != x.ID:
		return &proto.Violation{Code: proto.BadSequence, What: "data that was not asked for"}
	case p.DataLen == 0 || int(x.Length) != p.DataLen || int(x.Offset) != cmd.received || p.DataLen > cmd.size-cmd.received:
		return &proto.Violation{Code: proto.OutOfRange, What: "data outside the range that was asked for"}
	}
	switch err := q.in.Data(cmd.data[cmd.received:][:p.DataLen]); {
	case errors.Is(err, proto.ErrDataDigest):
		cmd.damaged = true
	case err != nil:
		return err
	}
	if cmd.received += p.DataLen; cmd.received < cmd.size {
		return nil
	}
	q.mu.Lock()
	run := q.advanceLocked(cmd)
	q.mu.Unlock()
	if run {
		cmd.run(&q.batch)
	}
	return nil
}
