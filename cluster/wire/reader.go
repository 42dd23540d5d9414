package wire

import "io"

const (
	// inPlaceBytes is from which size on a frame's data is read into the Buf in which it stays.
	inPlaceBytes = 32 << 10
	// peekBytes is what is read behind such a frame: the next head, and little of its data.
	peekBytes = 2 << 10
)

// reader cuts a byte stream into frames. Whatever has arrived is taken with one read. Its buffer
// begins small, because in a large cluster most of the thousand connections of a node only ever
// carry a few words, and doubles whenever a read fills it. Large data bypasses the buffer, which
// saves two copies.
type reader struct {
	nc  io.Reader
	buf []byte
	lo  int // unparsed bytes are buf[lo:hi]
	hi  int
	max int // the buffer grows to this

	reserve func(n int) error // is asked before a large frame gets its memory; may be nil

	full bool // the last read left no room

	large   Frame  // whose data is being read in place; its buf is nil if there is none
	missing []byte // the rest of that data
	bulk    bool   // a large frame began since the buffer was last filled: more may follow
}

// fill reads at least one byte more.
func (r *reader) fill() error {
	if len(r.missing) > 0 {
		n, err := r.read(r.missing)
		r.missing = r.missing[n:]
		return err
	}
	if r.lo == r.hi {
		r.lo, r.hi = 0, 0
	} else if r.hi == len(r.buf) || r.lo > len(r.buf)/2 {
		copy(r.buf, r.buf[r.lo:r.hi])
		r.lo, r.hi = 0, r.hi-r.lo
	}
	if r.full && len(r.buf) < r.max {
		r.buf = append(make([]byte, 0, 2*len(r.buf)), r.buf...)[:2*len(r.buf)]
	}
	room := r.buf[r.hi:]
	if r.bulk {
		room, r.bulk = room[:min(len(room), peekBytes)], false
	}
	n, err := r.read(room)
	r.hi += n
	r.full = r.hi == len(r.buf)
	return err
}

// read returns bytes or an error, never both and never neither.
func (r *reader) read(b []byte) (int, error) {
	n, err := r.nc.Read(b)
	if n > 0 {
		return n, nil
	}
	if err == nil {
		err = io.ErrNoProgress
	}
	return 0, err
}

// next returns the next whole frame; ok is false when more bytes must be read first. Only for a
// meta that is too large for the buffer does it wait for the peer.
func (r *reader) next() (f Frame, ok bool, err error) {
	if r.large.buf != nil {
		if ok = len(r.missing) == 0; ok {
			f, r.large, r.missing = r.large, Frame{}, nil
		}
		return f, ok, nil
	}
	b := r.buf[r.lo:r.hi]
	if len(b) < headBytes {
		return f, false, nil
	}
	meta, data, err := headLens(b)
	if err != nil {
		return f, false, err
	}
	dataAt, total := headBytes+meta, headBytes+meta+data
	if len(b) < total {
		large := data >= inPlaceBytes || total > r.max
		if !large || len(b) < dataAt && dataAt <= r.max {
			return f, false, nil
		}
		if err := r.beginLarge(meta, data); err != nil {
			return f, false, err
		}
		return r.next()
	}
	m := b[headBytes:dataAt:dataAt]
	if f.Header, err = parseHead(b, m); err != nil {
		return f, false, err
	}
	f.Meta, f.Data = m, b[dataAt:total:total]
	r.lo += total
	return f, true, nil
}

// beginLarge moves the beginning of a frame into memory of its own.
func (r *reader) beginLarge(meta, data int) (err error) {
	if r.reserve != nil {
		if err := r.reserve(meta + data); err != nil {
			return err
		}
	}
	f, head := &r.large, r.buf[r.lo:][:headBytes]
	r.lo += headBytes
	if f.Meta, err = r.gather(meta); err != nil {
		return err
	}
	if f.Header, err = parseHead(head, f.Meta); err != nil {
		return err
	}
	f.buf = GetBuf(data)
	f.Data = f.buf.B
	n := copy(f.Data, r.buf[r.lo:r.hi])
	r.lo += n
	r.missing, r.bulk = f.Data[n:], true
	return nil
}

// gather reads n bytes, growing as they come: a liar who announces much and sends little costs
// little.
func (r *reader) gather(n int) ([]byte, error) {
	const step = 1 << 20
	m := make([]byte, 0, min(n, step))
	for len(m) < n {
		if r.lo < r.hi {
			k := min(n-len(m), r.hi-r.lo)
			m = append(m, r.buf[r.lo:r.lo+k]...)
			r.lo += k
			continue
		}
		k := min(n-len(m), step)
		at := len(m)
		m = append(m, make([]byte, k)...)
		if _, err := io.ReadFull(r.nc, m[at:]); err != nil {
			return nil, err
		}
	}
	return m, nil
}
