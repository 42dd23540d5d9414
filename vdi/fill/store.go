package fill

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const blocksPerObject = client.ObjectSize / client.BlockSize

var (
	zeroBlock   [client.BlockSize]byte
	readBuffers = sync.Pool{New: func() any { return new([client.ObjectSize]byte) }}
)

// collected is the owner of bytes that are left to the garbage collector. It saves a copy.
type collected struct{}

func (collected) Retain()  {}
func (collected) Release() {}

// store writes an object and reads it back (F3). Zeros become marks. inherited may be nil.
func store(ctx context.Context, d *client.Disk, object uint32, data []byte, inherited []bool) error {
	begin := uint64(object) * client.ObjectSize
	changes := changesFor(begin, data, inherited)
	if err := do(ctx, d, changes); err != nil {
		return err
	}
	back := readBuffers.Get().(*[client.ObjectSize]byte)
	checks := make([]*client.Op, len(changes))
	for i, c := range changes {
		if checks[i] = (&client.Op{Kind: wire.KindExtents, Off: c.Off, Len: c.Len}); c.Kind == wire.KindWrite {
			checks[i].Kind, checks[i].Data = wire.KindRead, back[c.Off-begin:][:c.Len]
		}
	}
	if err := do(ctx, d, checks); err != nil {
		return err // the client may still use the buffer
	}
	defer readBuffers.Put(back)
	for _, c := range checks {
		same := bytes.Equal(c.Data, data[c.Off-begin:][:len(c.Data)])
		if slices.ContainsFunc(c.Extents, func(e wire.Extent) bool { return !client.Hole(e) }) { // a restore has stored encrypted zeros
			zeros := &client.Op{Kind: wire.KindRead, Off: c.Off, Len: c.Len, Data: make([]byte, c.Len)}
			if err := do(ctx, d, []*client.Op{zeros}); err != nil {
				return err
			}
			same = allZeros(zeros.Data)
		}
		if !same {
			return fmt.Errorf("%w: object %d of %s already holds other data", ErrChanged, object, d.Name())
		}
	}
	return nil
}

// storeReadable stores an object without its unreadable blocks. It returns damage, unless an
// earlier try has stored those.
func storeReadable(ctx context.Context, d *client.Disk, object uint32, data []byte, unreadable []bool, damage error) error {
	if err := store(ctx, d, object, data, unreadable); err != nil {
		return err
	}
	whole := &client.Op{Kind: wire.KindRead, Off: uint64(object) * client.ObjectSize, Len: client.ObjectSize, Data: make([]byte, client.ObjectSize)}
	if do(ctx, d, []*client.Op{whole}) != nil {
		return damage
	}
	return nil
}

func allZeros(data []byte) bool {
	for block := range slices.Chunk(data, client.BlockSize) {
		if !bytes.Equal(block, zeroBlock[:]) {
			return false
		}
	}
	return true
}

// changesFor makes a request for each run of data and each run of zeros.
func changesFor(begin uint64, data []byte, inherited []bool) (ops []*client.Op) {
	var last *client.Op
	for i := range blocksPerObject {
		at, kind := uint64(i*client.BlockSize), wire.KindWrite
		if inherited != nil && inherited[i] {
			last = nil
			continue
		}
		if allZeros(data[at : at+client.BlockSize]) {
			kind = wire.KindZero
		}
		if last == nil || last.Kind != kind {
			last = &client.Op{Kind: kind, Off: begin + at}
			ops = append(ops, last)
		}
		if last.Len += client.BlockSize; kind == wire.KindWrite {
			last.Data, last.Owner = data[last.Off-begin:][:last.Len], collected{}
		}
	}
	return ops
}

// do submits requests together, and returns the first error. It does not wait when ctx ends.
func do(ctx context.Context, d *client.Disk, ops []*client.Op) error {
	var gone atomic.Bool
	done := make(chan error, len(ops))
	var b wire.Batch
	for _, op := range ops {
		op.Gone, op.Done = &gone, func(op *client.Op, _ *wire.Batch) { done <- op.Err }
		d.Submit(op, &b)
	}
	b.End()
	var first error
	for range ops {
		select {
		case err := <-done:
			if first == nil {
				first = err
			}
		case <-ctx.Done():
			gone.Store(true)
			return context.Cause(ctx)
		}
	}
	return first
}
