package backup

import (
	"sync"
	"sync/atomic"
)

// Large buffers are pooled. Allocating and clearing 4 MiB several times for each object costs more
// than copying it, and doubles the memory that the garbage collector holds.
const pooledMin = 1 << 20

var pool = sync.Pool{New: func() any { return new([packedMax]byte) }}

// buffer returns n bytes with arbitrary content.
func buffer(n int) []byte {
	if n < pooledMin || n > packedMax {
		return make([]byte, n)
	}
	return pool.Get().(*[packedMax]byte)[:n]
}

// recycle takes back a buffer that is no longer used. Calling it is optional.
func recycle(b []byte) {
	if cap(b) == packedMax {
		pool.Put((*[packedMax]byte)(b[:packedMax]))
	}
}

// loan is a buffer that the client keeps until it has flushed the write.
type loan struct {
	memory []byte
	refs   atomic.Int32
}

func lend(memory []byte) *loan {
	l := &loan{memory: memory}
	l.Retain()
	return l
}

func (l *loan) Retain() { l.refs.Add(1) }

func (l *loan) Release() {
	if l.refs.Add(-1) == 0 {
		recycle(l.memory)
	}
}
