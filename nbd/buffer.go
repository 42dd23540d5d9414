package nbd

import "github.com/sheepdog-go/sheepdog/internal/block"

// Buffer is a reference-counted piece of memory. The request it came with holds one reference,
// until its reply is on its way; a Device that keeps the bytes longer takes another one with Retain
// before it calls Done.
type Buffer = block.Buffer

// newBuffer returns a buffer of at least n bytes with one reference. Its content is arbitrary.
func newBuffer(n int) *Buffer { return block.NewBuffer(n) }
