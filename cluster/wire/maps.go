package wire

import (
	"errors"
	"io"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The agreed map as KindMap frames. A large one comes in parts, so that a slow connection shows
// that it lives, and neither side needs memory for all of it:
//
//	KindMap more │ part │ … │ KindMap │ last part │
const mapPartBytes = 1 << 20

// EncodedMap is a map as it is sent. Any number of goroutines may send it.
type EncodedMap struct {
	Index uint64 // of the map
	parts [][]byte
	size  int
}

// EncodeMap encodes a map.
func EncodeMap(m *state.Map) (*EncodedMap, error) {
	e := &EncodedMap{Index: m.Index}
	return e, state.WriteMap((*partWriter)(e), m)
}

// partWriter gathers parts of mapPartBytes.
type partWriter EncodedMap

func (e *partWriter) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		if e.size%mapPartBytes == 0 {
			var part []byte
			if e.size > 0 { // most maps are far smaller than one
				part = make([]byte, 0, mapPartBytes)
			}
			e.parts = append(e.parts, part)
		}
		last := &e.parts[len(e.parts)-1]
		n := min(len(rest), mapPartBytes-len(*last))
		*last = append(*last, rest[:n]...)
		rest = rest[n:]
		e.size += n
	}
	return len(b), nil
}

// Send sends the map, and returns when the connection has taken it, or has ended.
func (e *EncodedMap) Send(c *Conn) {
	for i, p := range e.parts {
		h := Header{Kind: KindMap}
		if i < len(e.parts)-1 {
			h.Flags = FlagMore
		}
		c.Send(&h, p, nil, nil)
		c.Flush()
		if !c.Written() {
			return
		}
	}
}

// MapReader puts maps together from the KindMap frames of one connection. Close it with the
// connection.
type MapReader struct {
	to   *io.PipeWriter // of the map that is being read; nil: none is
	read chan mapRead
}

type mapRead struct {
	m   *state.Map
	err error
}

// Frame takes the next frame. The map is nil as long as more is to come.
func (r *MapReader) Frame(f *Frame) (*state.Map, error) {
	more := f.Flags&FlagMore != 0
	if r.to == nil && !more {
		return state.DecodeMap(f.Meta)
	}
	if r.to == nil {
		from, to := io.Pipe()
		r.to, r.read = to, make(chan mapRead, 1)
		go func(read chan<- mapRead) {
			m, err := state.ReadMap(from)
			from.CloseWithError(err) // whoever writes on hears of it
			read <- mapRead{m, err}
		}(r.read)
	}
	if _, err := r.to.Write(f.Meta); err != nil {
		r.Close()
		return nil, err
	}
	if more {
		return nil, nil
	}
	r.to.Close()
	r.to = nil
	got := <-r.read
	return got.m, got.err
}

// Close gives up a map of which only a part has come.
func (r *MapReader) Close() {
	if r.to != nil {
		r.to.CloseWithError(errors.New("the cluster map was received incompletely"))
		<-r.read
		r.to = nil
	}
}
