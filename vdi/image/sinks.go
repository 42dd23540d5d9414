package image

import (
	"bytes"
	"context"
	"os"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// This file has the targets of an export that hold other data at first.

// zeroChunk is never written.
var zeroChunk [chunkBytes]byte

// eachZeroChunk calls f with zeros for the parts of a range.
func eachZeroChunk(ctx context.Context, off, n int64, f func(zeros []byte, off int64) error) error {
	for end := off + n; off < end && ctx.Err() == nil; off += chunkBytes {
		if err := f(zeroChunk[:min(end-off, chunkBytes)], off); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// deviceSink is a block device. If it is thin, zeros take no new space on it.
type deviceSink struct {
	*os.File
	ctx context.Context
}

// punchBytesMax bounds one call, which cannot be interrupted.
const punchBytesMax = 1 << 30

func (d deviceSink) ZeroAt(off, n int64) error {
	// A device punches a hole only if that then reads as zeros. A small one is not worth the wait.
	for n >= chunkBytes && d.ctx.Err() == nil {
		part := min(n-n%client.BlockSize, punchBytesMax)
		if unix.Fallocate(int(d.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, part) != nil {
			break
		}
		off, n = off+part, n-part
	}
	// Not every thin device can punch holes, but its unused parts read as zeros already.
	old := make([]byte, min(n, chunkBytes))
	return eachZeroChunk(d.ctx, off, n, func(zeros []byte, off int64) error {
		if _, err := d.ReadAt(old[:len(zeros)], off); err == nil && bytes.Equal(old[:len(zeros)], zeros) {
			return nil
		}
		_, err := d.WriteAt(zeros, off)
		return err
	})
}

// serverSink is the export of an NBD server.
type serverSink struct {
	c   *nbdClient
	ctx context.Context
}

func (s serverSink) WriteAt(p []byte, off int64) (int, error) {
	if err := s.c.writeAt(s.ctx, p, uint64(off)); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (s serverSink) ZeroAt(off, n int64) error {
	block := int64(s.c.blockMin)
	if head := min(n, (block-off%block)%block); head > 0 {
		if _, err := s.WriteAt(zeroChunk[:head], off); err != nil {
			return err
		}
		off, n = off+head, n-head
	}
	for s.c.flags&nbdCanZero != 0 && n >= block {
		part := min(n-n%block, punchBytesMax)
		if err := s.c.do(s.ctx, &nbdRequest{command: nbdCmdZero, off: uint64(off), length: uint32(part)}); err != nil {
			return err
		}
		off, n = off+part, n-part
	}
	return eachZeroChunk(s.ctx, off, n, func(zeros []byte, off int64) error { return s.c.writeAt(s.ctx, zeros, uint64(off)) })
}
