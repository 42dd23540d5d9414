package proto

import (
	"errors"
	"io"
)

// ErrDataDigest reports damaged data. The connection is still usable.
var ErrDataDigest = errors.New("wrong data digest")

// ErrTerminated reports that the peer has sent a termination request.
var ErrTerminated = errors.New("the peer reports a protocol violation")

const (
	// A Reader's buffer starts small, since most connections are standby paths.
	bufferMin = 512
	bufferMax = 128 << 10
	// directMin is how much data must be missing for a read to bypass the buffer.
	directMin = 16 << 10
)

// Reader splits a stream into PDUs, and checks their lengths and digests. After Next, the caller
// must call Data or Skip if the PDU has data.
type Reader struct {
	Terms Terms
	// Grow lets the buffer grow up to 128 KiB while reads fill it.
	Grow bool

	src  io.Reader
	buf  []byte
	r, w int
	full bool // the last read filled the buffer
}

// NewReader returns a Reader of src.
func NewReader(src io.Reader) *Reader { return &Reader{src: src, buf: make([]byte, bufferMin)} }

// PDU is what precedes a PDU's data.
type PDU struct {
	Type, Flags byte
	Header      []byte // of the type's full length; valid until the Reader's next call
	DataLen     int
}

// Next reads the next PDU up to its data.
func (r *Reader) Next() (PDU, error) {
	if err := r.fill(commonLen); err != nil {
		return PDU{}, err
	}
	h := r.buf[r.r:]
	p := PDU{Type: h[0], Flags: h[1]}
	length, offset, total := int(h[2]), int(h[3]), int64(LE.Uint32(h[4:]))
	switch {
	case length == 0 || length != headerLen(p.Type):
		return p, &Violation{BadHeader, "an unknown type of PDU, or a wrong header length"}
	case p.Type == H2CTerm || p.Type == C2HTerm:
		return p, ErrTerminated
	case r.Terms.HeaderDigest != (p.Flags&flagHeaderDigest != 0):
		return p, &Violation{BadHeader, "a header digest is not as agreed"}
	}
	end := length
	if r.Terms.HeaderDigest {
		end += digestLen
	}
	if err := r.fill(end); err != nil {
		return p, err
	}
	if h = r.buf[r.r:]; r.Terms.HeaderDigest && LE.Uint32(h[length:]) != Digest(h[:length]) {
		return p, &Violation{BadHeaderDigest, "a wrong header digest"}
	}
	if total != int64(end) {
		n := total - int64(offset)
		if r.Terms.DataDigest {
			n -= digestLen
		}
		hasData := p.Type == Capsule || p.Type == H2CData || p.Type == C2HData
		if !hasData || offset < end || n <= 0 || n >= 1<<30 || r.Terms.DataDigest != (p.Flags&flagDataDigest != 0) {
			return p, &Violation{BadHeader, "the lengths of a PDU do not fit together"}
		}
		p.DataLen, end = int(n), offset
		if err := r.fill(end); err != nil {
			return p, err
		}
	}
	p.Header = r.buf[r.r : r.r+length]
	r.r += end
	return p, nil
}

// Data reads a PDU's data into p, which has its length.
func (r *Reader) Data(p []byte) error {
	for rest := p; len(rest) > 0; {
		if r.r == r.w && len(rest) >= min(directMin, len(r.buf)*8) {
			if _, err := io.ReadFull(r.src, rest); err != nil {
				return err
			}
			break
		}
		if err := r.fill(1); err != nil {
			return err
		}
		n := copy(rest, r.buf[r.r:r.w])
		r.r, rest = r.r+n, rest[n:]
	}
	if !r.Terms.DataDigest || len(p) == 0 {
		return nil
	}
	if err := r.fill(digestLen); err != nil {
		return err
	}
	r.r += digestLen
	if LE.Uint32(r.buf[r.r-digestLen:]) != Digest(p) {
		return ErrDataDigest
	}
	return nil
}

// Skip discards a PDU's n bytes of data.
func (r *Reader) Skip(n int) error {
	if n > 0 && r.Terms.DataDigest {
		n += digestLen
	}
	for n > 0 {
		if err := r.fill(1); err != nil {
			return err
		}
		k := min(n, r.w-r.r)
		r.r, n = r.r+k, n-k
	}
	return nil
}

// fill reads until the buffer has n bytes, which is less than bufferMin.
func (r *Reader) fill(n int) error {
	for r.w-r.r < n {
		rest := r.buf[r.r:r.w]
		if r.full && r.Grow && len(r.buf) < bufferMax {
			r.buf = make([]byte, 4*len(r.buf))
		}
		r.r, r.w = 0, copy(r.buf, rest)
		k, err := r.src.Read(r.buf[r.w:])
		r.w += k
		r.full = r.w == len(r.buf)
		if err != nil && r.w < n {
			return err
		}
	}
	return nil
}
