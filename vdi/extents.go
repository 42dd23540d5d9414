package vdi

import (
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	// statusObjects is how many objects that hold something are looked into in one go; statusMax,
	// after how much of a disk an answer is good enough: the client asks again for the rest.
	statusObjects = 16
	statusMax     = 4 << 30
)

// teller says what an extent means in one metadata context.
type teller interface{ flags(wire.Extent) uint64 }

// status tells a client which blocks hold bytes (base:allocation), and which have changed since a
// snapshot (dirty.go).
func (d *Device) status(q *request) {
	for i := range q.r.Contexts() {
		q.tell = append(q.tell, d.teller(q.r.Context(i)))
	}
	q.at = q.r.Offset
	q.dev = d
	q.op.Kind, q.op.Done = wire.KindExtents, told
	q.ask(&d.b)
}

// ask asks for the next stretch. It begins with a whole block. One extent alone of a disk that is
// written everywhere ends in its first object, so no more than that is looked at first. A hole ends
// in the next object that holds something, so the stretches of one extent grow from one object on.
// A request that begins where the last one stopped within a hole skips the first step.
func (q *request) ask(b *wire.Batch) {
	end, objects := q.r.Offset+q.r.Length, statusObjects
	first := q.at == q.r.Offset
	q.op.Sparse = first && q.at > 0 && q.at == q.dev.holeEnd.Load()
	if q.r.ReqOne && q.op.Sparse {
		objects = 1
	} else if q.r.ReqOne && first {
		end, objects = min(end, q.at-q.at%client.ObjectSize+client.ObjectSize), 0
	} else if q.r.ReqOne {
		objects = min(max(1, 2*q.op.Objects), statusObjects)
	}
	q.op.Off = q.at - q.at%client.BlockSize
	q.op.Len = end - q.op.Off
	q.op.Objects = objects
	q.dev.d.Submit(&q.op, b)
}

// told takes one stretch's extents.
func told(op *client.Op, b *wire.Batch) {
	q := op.User.(*request)
	r := q.r
	more := op.Err == nil && q.add(op)
	if more && q.at < r.Offset+r.Length && q.at-r.Offset < statusMax {
		q.ask(b)
		return
	}
	if n := len(op.Extents); n > 0 && client.Hole(op.Extents[n-1]) {
		q.dev.holeEnd.Store(q.at)
	}
	err := op.Err
	if q.at > r.Offset {
		err = nil // what is known is told; the client asks again from there, and gets the error
	}
	q.free()
	b.Flush(r.Queue(err))
}

// add gives the request what was found, and says whether it takes more.
func (q *request) add(op *client.Op) (more bool) {
	r := q.r
	end := op.Off + op.Len
	pos := op.Off
	for _, e := range op.Extents {
		n := uint64(e.Blocks) * client.BlockSize
		from, to := max(pos, q.at), min(pos+n, end)
		pos += n
		if from >= to {
			continue
		}
		more = false
		for i := range r.Contexts() {
			if r.AddExtent(i, to-from, q.tell[i].flags(e)) {
				more = true
			}
		}
		q.at = to
		if !more {
			return false
		}
	}
	if q.at < end { // a primary that said less than it was asked: nothing is claimed of the rest
		for i := range r.Contexts() {
			more = r.AddExtent(i, end-q.at, q.tell[i].flags(unknown)) || more
		}
		q.at = end
	}
	return more
}

// unknown is an extent of which nothing may be claimed.
var unknown = wire.Extent{State: uint8(objstore.Bad)}

// allocation tells base:allocation.
type allocation struct{}

func (allocation) flags(e wire.Extent) uint64 {
	if client.Hole(e) {
		return nbd.StateHole | nbd.StateZero
	}
	return 0
}

// teller is for one context that the client selected.
func (d *Device) teller(context string) teller {
	if context == nbd.BaseAllocation {
		return allocation{}
	}
	return d.changes(context)
}
