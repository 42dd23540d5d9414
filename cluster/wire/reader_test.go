package wire

import (
	"bytes"
	"io"
	"math/rand/v2"
	"testing"
)

// choppy hands out a stream in pieces of any size.
type choppy struct {
	io.Reader
	r *rand.Rand
}

func (c choppy) Read(b []byte) (int, error) {
	return c.Reader.Read(b[:min(len(b), 1+c.r.IntN(1<<c.r.IntN(20)))])
}

func TestFramesOfAllSizesInPiecesOfAllSizes(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	rnd := rand.New(source)
	sizes := []int{0, 1, 72, peekBytes, readBufFirst, inPlaceBytes - 1, inPlaceBytes, readBufBytes - headBytes, readBufBytes + 1}
	some := func() []byte {
		b := make([]byte, sizes[rnd.IntN(len(sizes))])
		source.Read(b)
		return b
	}
	var want []Frame
	var stream []byte
	for id := range uint64(400) {
		f := Frame{Header: Header{Kind: KindAppend, ID: id}, Meta: some(), Data: some()}
		want = append(want, f)
		stream = append(append(appendHead(stream, &f.Header, f.Meta, len(f.Data)), f.Meta...), f.Data...)
	}
	r := reader{nc: choppy{bytes.NewReader(stream), rnd}, buf: make([]byte, readBufFirst), max: readBufBytes}
	for _, w := range want {
		f, ok, err := r.next()
		for !ok && err == nil {
			if err = r.fill(); err == nil {
				f, ok, err = r.next()
			}
		}
		if err != nil || f.Header != w.Header || !bytes.Equal(f.Meta, w.Meta) || !bytes.Equal(f.Data, w.Data) {
			t.Fatalf("frame %d with %d+%d bytes differs: %v", w.ID, len(w.Meta), len(w.Data), err)
		}
	}
}
