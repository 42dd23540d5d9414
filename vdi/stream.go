package vdi

import (
	"context"
	"fmt"
	"io"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Stream reads and writes a disk as a file is read and written: one call at a time, each waiting
// for its outcome. Calls may come from several goroutines at once; the context bounds how long they
// wait for a cluster that cannot serve.
type Stream struct {
	ctx context.Context
	d   *client.Disk
}

// NewStream makes a Stream of a disk. The disk stays the caller's to close.
func NewStream(ctx context.Context, d *client.Disk) *Stream { return &Stream{ctx, d} }

// Size is the disk's.
func (s *Stream) Size() int64 { return int64(s.d.Size()) }

// ReadAt implements io.ReaderAt.
func (s *Stream) ReadAt(p []byte, off int64) (int, error) {
	size := s.Size()
	if off < 0 || off >= size {
		if off >= 0 && len(p) == 0 {
			return 0, nil
		}
		return 0, io.EOF
	}
	n := int(min(int64(len(p)), size-off))
	// A buffer of our own: the context may end while somebody still writes to it.
	buf := make([]byte, n)
	if err := s.do(&client.Op{Kind: wire.KindRead, Off: uint64(off), Len: uint64(n), Data: buf}); err != nil {
		return 0, err
	}
	copy(p, buf)
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// WriteAt implements io.WriterAt.
func (s *Stream) WriteAt(p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, fmt.Errorf("write %s at %d: %w", s.d.Name(), off, fs.ErrInvalid)
	}
	buf := append([]byte(nil), p...)
	if err := s.do(&client.Op{Kind: wire.KindWrite, Off: uint64(off), Len: uint64(len(p)), Data: buf, Owner: garbage{}}); err != nil {
		return 0, err
	}
	return len(p), nil
}

// ZeroAt makes a range read as zeros, and gives its space back where it can.
func (s *Stream) ZeroAt(off, n int64) error {
	return s.do(&client.Op{Kind: wire.KindZero, Off: uint64(off), Len: uint64(n)})
}

// Provision makes a range read as zeros, and has it take its space.
func (s *Stream) Provision(off, n int64) error {
	return s.do(&client.Op{Kind: wire.KindZero, Off: uint64(off), Len: uint64(n), Provision: true})
}

// EachData calls f for each range that may hold bytes, in order, until an error. All else reads as
// zeros.
func (s *Stream) EachData(f func(off, n int64) error) error { return s.EachDataIn(0, s.Size(), f) }

// EachDataIn is EachData for what lies between two offsets. It asks about no other object.
func (s *Stream) EachDataIn(from, to int64, f func(off, n int64) error) error {
	return s.each(from, to, func(e wire.Extent) bool { return !client.Hole(e) }, f)
}

// EachChange calls f for each range that may differ from the snapshot beneath the disk.
func (s *Stream) EachChange(f func(off, n int64) error) error {
	vid := s.d.Vid()
	return s.each(0, s.Size(), func(e wire.Extent) bool { return e == unknown || e.Vid == vid }, f)
}

func (s *Stream) each(from, to int64, wanted func(wire.Extent) bool, f func(off, n int64) error) error {
	// Primaries answer only for whole blocks.
	last := min(s.d.Size(), uint64(to+client.BlockSize-1)/client.BlockSize*client.BlockSize)
	for at := uint64(from - from%client.BlockSize); at < last; {
		op := &client.Op{Kind: wire.KindExtents, Off: at, Len: last - at, Objects: statusObjects}
		if err := s.do(op); err != nil {
			return err
		}
		end := op.Off + op.Len
		for _, e := range append(op.Extents, unknown) {
			n := min(uint64(e.Blocks)*client.BlockSize, end-at)
			if e == unknown { // a primary that said less than it was asked
				n = end - at
			}
			if off, stop := max(int64(at), from), min(int64(at+n), to); off < stop && wanted(e) {
				if err := f(off, stop-off); err != nil {
					return err
				}
			}
			at += n
		}
	}
	return nil
}

// Flush makes everything written so far durable.
func (s *Stream) Flush() error { return s.do(&client.Op{Kind: wire.KindFlush}) }

// do waits for an Op.
func (s *Stream) do(op *client.Op) error {
	done := make(chan struct{})
	op.Done = func(*client.Op, *wire.Batch) { close(done) }
	var b wire.Batch
	s.d.Submit(op, &b)
	b.End()
	select {
	case <-done:
		return op.Err
	case <-s.ctx.Done():
		return fmt.Errorf("%s %s at %d+%d: no answer: %w", op.Kind, s.d.Name(), op.Off, op.Len, context.Cause(s.ctx))
	}
}

// garbage is the owner of bytes that the garbage collector takes care of.
type garbage struct{}

func (garbage) Retain()  {}
func (garbage) Release() {}
