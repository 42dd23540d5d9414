package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io"
)

// Reader reads a stream and checks all of it.
type Reader struct {
	Head *Head

	in     *bufio.Reader
	joined *merging // if not nil, it supplies the records in place of in
	ended  bool     // well
	failed error    // what a Reader of Join ran into in this one
	tally
}

// errRead says that a stream could not be read, whatever it holds.
var errRead = errors.New("read the backup")

// NewReader reads the beginning of a stream. Others may follow it in the same reader.
func NewReader(in *bufio.Reader) (*Reader, error) { return newReader(in) }

func newReader(in *bufio.Reader, also ...string) (*Reader, error) {
	preface := make([]byte, prefaceBytes)
	if n, err := io.ReadFull(in, preface); err != nil {
		if n == 0 && errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("it is empty: %w", ErrCut)
		}
		if n > 0 && string(preface[:min(n, len(magic))]) != magic[:min(n, len(magic))] {
			return nil, ErrNoBackup
		}
		return nil, cut(err)
	}
	version := le.Uint32(preface[len(magic):])
	switch {
	case string(preface[:len(magic)]) != magic:
		return nil, ErrNoBackup
	case version > format:
		return nil, fmt.Errorf("%w (format %d)", ErrNewer, version)
	case version != format:
		return nil, fmt.Errorf("%w: invalid format %d", ErrDamaged, version)
	}
	r := &Reader{in: in, tally: newTally(preface)}
	head, err := readRecord(in)
	if err != nil {
		return nil, err
	}
	if head.kind != kindHead {
		return nil, fmt.Errorf("%w: it has no header", ErrDamaged)
	}
	r.add(head.header(), head.body)
	r.Head, err = parseHead(head.body, also...)
	return r, err
}

// Err returns the error that Merge, or a Reader of Join, got from this stream. It tells which
// stream of a chain is damaged.
func (r *Reader) Err() error { return r.failed }

func (r *Reader) fail(err error) error {
	r.failed = err
	return fmt.Errorf("%s: %w", r.Head.Name(), err)
}

// next returns the next object, or io.EOF when the stream ended as it should.
func (r *Reader) next() (*record, error) {
	if r.joined != nil {
		return r.joined.record()
	}
	rec, err := readRecord(r.in)
	for err == nil && rec.kind == kindKeepalive && r.Head.transfer() {
		r.add(rec.header())
		rec, err = readRecord(r.in)
	}
	if err != nil {
		return nil, err
	}
	switch {
	case rec.kind == kindFailure && r.Head.transfer():
		return nil, senderFailed(rec)
	case rec.kind == kindObject && uint64(rec.index) >= r.tally.next && blocksIn(r.Head.Size, rec.index) > 0:
		r.add(rec.header(), rec.body)
		r.object(rec.index)
		return rec, nil
	case rec.kind == kindEnd && r.endsWith(rec.body):
		r.ended = true
		return nil, io.EOF
	case rec.kind == kindEnd:
		return nil, fmt.Errorf("%w: its final checksum is wrong", ErrDamaged)
	}
	return nil, fmt.Errorf("%w: a record of kind %d, index %d is out of order", ErrDamaged, rec.kind, rec.index)
}

func (r *Reader) more() (bool, error) {
	if r.joined != nil {
		return false, nil
	}
	return More(r.in)
}

// More says whether another stream follows the one that ended.
func More(in *bufio.Reader) (bool, error) {
	b, err := in.Peek(len(magic))
	switch {
	case len(b) == 0 && errors.Is(err, io.EOF):
		return false, nil
	case err != nil && !errors.Is(err, io.EOF):
		return false, fmt.Errorf("%w: %w", errRead, err)
	case string(b) != magic:
		return false, fmt.Errorf("%w: unexpected data follows its end", ErrDamaged)
	}
	return true, nil
}
