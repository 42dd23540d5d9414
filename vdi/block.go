package vdi

import (
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/block"
)

// NewBlockDevice serves a disk to one connection of any front end. Many devices may share a disk,
// which stays the caller's to close.
func NewBlockDevice(d *client.Disk) block.Device {
	return &blockDevice{d: d, b: wire.Batch{Patient: true}}
}

type blockDevice struct {
	d *client.Disk
	b wire.Batch // of Submit and Push
}

func (d *blockDevice) Submit(r *block.Request) {
	q := requests.Get().(*request)
	q.fill(r)
	d.d.Submit(&q.op, &d.b)
}

func (d *blockDevice) Push() { d.b.End() }

var kinds = [...]wire.Kind{
	block.Read: wire.KindRead, block.Write: wire.KindWrite, block.Flush: wire.KindFlush,
	block.Trim: wire.KindTrim, block.Zero: wire.KindZero,
}

// fill translates r into the client's operation. It keeps no pointer to r.
func (q *request) fill(r *block.Request) {
	q.from = r.From
	op := &q.op
	op.Kind, op.Off, op.Len, op.Data = kinds[r.Op], r.Offset, r.Length, r.Data
	op.FUA, op.Provision = r.FUA, r.Op == block.Zero && r.NoHole
	op.Owner, op.Objects, op.Gone, op.Done = nil, 0, r.Gone, done
	switch {
	case r.Op == block.Write && r.Buffer != nil:
		op.Owner = r.Buffer
	case r.Op == block.Flush:
		op.Off, op.Len = 0, 0
	}
}
