package backup

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
)

// Writer writes a stream.
type Writer struct {
	Head *Head

	out io.Writer
	tally
}

// NewWriter begins a stream.
func NewWriter(out io.Writer, h *Head) (*Writer, error) {
	body, err := json.Marshal(h)
	if err != nil {
		return nil, err
	}
	preface := le.AppendUint32([]byte(magic), format)
	if _, err := out.Write(preface); err != nil {
		return nil, fmt.Errorf("write the backup: %w", err)
	}
	w := &Writer{Head: h, out: out, tally: newTally(preface)}
	return w, w.write(&record{kind: kindHead, body: body})
}

// Partial is a file that holds the beginning of a stream, or nothing.
type Partial interface {
	io.ReadWriteSeeker
	Truncate(size int64) error
}

// ErrOther says that a file holds a part of another backup.
var ErrOther = errors.New("it holds a part of another backup")

// Continue goes on with a stream that broke off, behind its last whole record.
func Continue(f Partial, h *Head) (*Writer, error) {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	r, err := NewReader(bufio.NewReaderSize(f, 64<<10))
	if errors.Is(err, ErrCut) { // it has no head
		if err := restart(f, 0); err != nil {
			return nil, err
		}
		return NewWriter(f, h)
	}
	if err != nil {
		return nil, err
	}
	if !r.Head.same(h) {
		return nil, fmt.Errorf("%w, of %s", ErrOther, r.Head.Name())
	}
	for err == nil {
		_, err = r.next()
	}
	if errors.Is(err, errRead) {
		return nil, err
	}
	if err := restart(f, r.bytes); err != nil {
		return nil, err
	}
	return &Writer{Head: h, out: f, tally: r.tally}, nil
}

func restart(f Partial, at int64) error {
	if err := f.Truncate(at); err != nil {
		return err
	}
	_, err := f.Seek(at, io.SeekStart)
	return err
}

// Bytes is how long the stream is so far.
func (w *Writer) Bytes() int64 { return w.bytes }

// object writes one object's changes. Indexes rise.
func (w *Writer) object(index uint32, packed []byte) error {
	r := &record{kind: kindObject, index: index, body: packed}
	if err := w.write(r); err != nil {
		return err
	}
	w.tally.object(index)
	return nil
}

// End ends the stream.
func (w *Writer) End() error {
	return w.write(&record{kind: kindEnd, body: w.tally.trailer()})
}

func (w *Writer) write(r *record) error {
	head := r.header()
	var summed sync.WaitGroup // hashing takes about as long as writing
	defer summed.Wait()
	summed.Go(func() { w.add(head, r.body) })
	for _, b := range [][]byte{head, r.body} {
		if _, err := w.out.Write(b); err != nil {
			return fmt.Errorf("write the backup: %w", err)
		}
	}
	return nil
}
