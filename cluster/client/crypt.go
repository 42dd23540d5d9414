package client

import (
	"bytes"
	"fmt"
	"sync"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// cryptOp does an Op on an encrypted VDI by inner Ops, one after the other. These carry whole
// blocks of ciphertext. So everything beneath sees ciphertext alone: checksums, retained writes
// (R17), the wire and the replicas.
//
//	the caller's range        ├─────────────────────────┤
//	blocks              │  edge  │ whole  │ whole  │  edge  │
//
//	read    read all blocks ─▶ decrypt
//	write   claim ─▶ read the edges ─▶ merge ─▶ encrypt ─▶ write all blocks
//	zero    claim ─▶ write zeros into an edge ─▶ zero the whole blocks ─▶ the other edge
//	trim    claim ─▶ trim the whole blocks
//
// Nobody else may change an edge between its reading and its writing. The claim keeps this process
// from it, and the session keeps other hosts from it (R14). An heir's change comes here only after
// the last writer is fenced. A shared VDI has no such session, so it refuses edges.
//
// A stored block of zeros is a hole and is not decrypted. Encryption yields such a block with a
// chance of one in 2^32768.
type cryptOp struct {
	outer *Op
	inner Op
	then  func(*cryptOp, *wire.Batch) // follows when inner has succeeded
	claim

	from, to uint64    // the part of the caller's range that is under way
	buf      *wire.Buf // the blocks that this part touches, or nil
}

// A read of this size is decrypted in a goroutine of its own. Local reads all arrive on one
// connection, whose reader would decrypt them in turn. Reads of 1 MiB gain 20 % (bench --secure
// seqread-1m), and those of 128 KiB nothing.
const decryptAsideBytes = 256 << 10

// A write of this size is encrypted and sent by a goroutine of its own. Otherwise one processor
// would bound a guest's connection (bench --ring --encrypted --goroutines write-1m).
const encryptAsideBytes = 256 << 10

var cryptOps = sync.Pool{New: func() any { return new(cryptOp) }}

var zeroBlock [blockSize]byte

func roundDown(n uint64) uint64 { return n &^ (blockSize - 1) }
func roundUp(n uint64) uint64   { return roundDown(n + blockSize - 1) }

// admitEdges refuses a change of a part of an encrypted block, where the client cannot merge it.
func (s *session) admitEdges(op *Op) error {
	var why string
	switch {
	case op.Kind != wire.KindWrite && op.Kind != wire.KindZero, (op.Off|op.Len)%blockSize == 0:
		return nil
	case op.cipher == nil:
		why = "ciphertext"
	case s.shared:
		why = "a VDI that is shared and encrypted"
	default:
		return nil
	}
	return fmt.Errorf("%s %s at %d+%d: %s takes only whole blocks of %d bytes: %w", op.Kind, s.name, op.Off, op.Len, why, blockSize, syscall.EINVAL)
}

// beginCrypt begins a read or a change that was admitted.
func (op *Op) beginCrypt(b *wire.Batch) {
	c := cryptOps.Get().(*cryptOp)
	c.outer, c.to = op, op.Off
	if op.Kind == wire.KindRead {
		c.read(b)
	} else if op.s.claims.add(c, roundDown(op.Off), roundUp(op.Off+op.Len)) {
		c.change(b)
	}
}

func (c *cryptOp) read(b *wire.Batch) {
	op := c.outer
	if (op.Off|op.Len)%blockSize == 0 {
		c.fetch(op.Data, op.Off, (*cryptOp).finish, b)
		return
	}
	c.cover(op.Off, op.Off+op.Len)
	c.fetch(c.buf.B, roundDown(c.from), (*cryptOp).deliver, b)
}

func (c *cryptOp) deliver(b *wire.Batch) {
	copy(c.outer.Data, c.part())
	clear(c.buf.B)
	c.finish(b)
}

// change begins the next part of a change, or finishes it.
func (c *cryptOp) change(b *wire.Batch) {
	op := c.outer
	from, end := c.to, op.Off+op.Len
	switch {
	case from == end:
		c.finish(b)
	case op.Kind == wire.KindTrim: // primaries leave the edges alone
		c.do(op.Kind, op.Off, op.Len, nil, (*cryptOp).finish, b)
	case op.Kind == wire.KindWrite:
		c.cover(from, end)
		c.firstEdge(b)
	case from%blockSize != 0 || end-from < blockSize:
		c.cover(from, min(end, roundDown(from)+blockSize))
		c.firstEdge(b)
	default:
		c.to = roundDown(end)
		c.do(op.Kind, from, c.to-from, nil, (*cryptOp).change, b)
	}
}

// cover begins a part, and gets memory for its blocks.
func (c *cryptOp) cover(from, to uint64) {
	c.dropBuf()
	c.from, c.to, c.buf = from, to, wire.GetBuf(int(roundUp(to)-roundDown(from)))
}

// part is where the caller's bytes lie within the blocks.
func (c *cryptOp) part() []byte { return c.buf.B[c.from%blockSize:][:c.to-c.from] }

func (c *cryptOp) firstEdge(b *wire.Batch) {
	switch {
	case c.from%blockSize == 0:
		c.lastEdge(b)
	case len(c.buf.B) <= 2*blockSize && c.to%blockSize != 0: // one read gets both edges
		c.fetch(c.buf.B, roundDown(c.from), (*cryptOp).store, b)
	default:
		c.fetch(c.buf.B[:blockSize], roundDown(c.from), (*cryptOp).lastEdge, b)
	}
}

func (c *cryptOp) lastEdge(b *wire.Batch) {
	if c.to%blockSize == 0 {
		c.store(b)
		return
	}
	c.fetch(c.buf.B[len(c.buf.B)-blockSize:], roundDown(c.to), (*cryptOp).store, b)
}

// store writes the part. Its claim keeps the order of overlapping changes in any goroutine.
func (c *cryptOp) store(b *wire.Batch) {
	if len(c.buf.B) < encryptAsideBytes {
		c.encrypt(b)
		return
	}
	go c.aside((*cryptOp).encrypt)
}

// aside is the goroutine of a step that takes long.
func (c *cryptOp) aside(step func(*cryptOp, *wire.Batch)) {
	var b wire.Batch
	step(c, &b)
	b.End()
}

// encrypt merges the caller's bytes into the blocks, and encrypts and writes them.
func (c *cryptOp) encrypt(b *wire.Batch) {
	op, off, blocks := c.outer, roundDown(c.from), c.buf.B
	if op.Kind == wire.KindWrite {
		copy(c.part(), op.Data)
	} else if clear(c.part()); bytes.Equal(blocks, zeroBlock[:]) {
		c.do(wire.KindZero, off, blockSize, nil, (*cryptOp).change, b)
		return
	}
	for at := 0; at < len(blocks); at += blockSize {
		op.cipher.Encrypt(blocks[at:at+blockSize], (off+uint64(at))/blockSize)
	}
	c.do(wire.KindWrite, off, uint64(len(blocks)), blocks, (*cryptOp).change, b)
}

// fetch reads and decrypts whole blocks.
func (c *cryptOp) fetch(blocks []byte, off uint64, then func(*cryptOp, *wire.Batch), b *wire.Batch) {
	c.do(wire.KindRead, off, uint64(len(blocks)), blocks, then, b)
}

// do begins the inner Op. It skips admission and the disk's limits, which the outer one has passed.
func (c *cryptOp) do(kind wire.Kind, off, n uint64, data []byte, then func(*cryptOp, *wire.Batch), b *wire.Batch) {
	op, in := c.outer, &c.inner
	in.Kind, in.Off, in.Len, in.Data, in.Owner = kind, off, n, data, nil
	in.FUA, in.Provision, in.Gone = op.FUA && kind != wire.KindRead, op.Provision, op.Gone
	if kind == wire.KindWrite {
		in.Owner = c.buf
	}
	in.s, in.User, in.Done, in.Err, c.then = op.s, c, innerDone, nil, then
	in.failed.Store(nil)
	in.begin(b)
}

func innerDone(in *Op, b *wire.Batch) {
	c := in.User.(*cryptOp)
	switch {
	case in.Err != nil:
		c.fail(b)
	case in.Kind != wire.KindRead:
		c.then(c, b)
	case in.Len < decryptAsideBytes:
		c.decrypt(b)
	default:
		go c.aside((*cryptOp).decrypt)
	}
}

// decrypt decrypts what the inner Op has read, and goes on.
func (c *cryptOp) decrypt(b *wire.Batch) {
	in := &c.inner
	for at := uint64(0); at < in.Len; at += blockSize {
		if block := in.Data[at : at+blockSize]; !bytes.Equal(block, zeroBlock[:]) {
			c.outer.cipher.Decrypt(block, (in.Off+at)/blockSize)
		}
	}
	c.then(c, b)
}

// fail leaves no ciphertext with the caller, and no plaintext in the pool of buffers.
func (c *cryptOp) fail(b *wire.Batch) {
	switch {
	case c.inner.Kind != wire.KindRead:
	case c.buf != nil:
		clear(c.buf.B)
	default:
		clear(c.inner.Data)
	}
	c.outer.Err = c.inner.Err
	c.finish(b)
}

// finish tells the caller, and begins the changes that waited for this one.
func (c *cryptOp) finish(b *wire.Batch) {
	op := c.outer
	var free []*cryptOp
	if op.changes() {
		free = op.s.claims.remove(c)
	}
	c.dropBuf()
	c.outer, c.inner.Data, c.inner.Owner = nil, nil, nil
	cryptOps.Put(c)
	op.Done(op, b)
	for _, next := range free {
		next.change(b)
	}
}

func (c *cryptOp) dropBuf() {
	if c.buf != nil {
		c.buf.Release()
		c.buf = nil
	}
}
