package image

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"testing"
)

// dense is a source without holes.
func dense(r io.ReaderAt) *Source {
	return &Source{ReaderAt: r, EachData: func(from, to int64, f func(off, n int64) error) error { return f(from, to-from) }}
}

// thin is a disk with data in some ranges, which counts the bytes that are read.
type thin struct {
	bytes  []byte
	ranges [][2]int64
	read   atomic.Int64
}

func (d *thin) ReadAt(p []byte, off int64) (int, error) {
	d.read.Add(int64(len(p)))
	return copy(p, d.bytes[off:]), nil
}

func (d *thin) eachData(from, to int64, f func(off, n int64) error) error {
	for _, r := range d.ranges {
		off, end := max(r[0], from), min(r[1], to)
		if off >= end {
			continue
		}
		if err := f(off, end-off); err != nil {
			return err
		}
	}
	return nil
}

func TestHolesAreNotRead(t *testing.T) {
	const c, size = chunkBytes, 9*chunkBytes + 512
	for _, x := range []struct {
		name   string
		ranges [][2]int64
		read   int64
	}{
		{"one block in the middle", [][2]int64{{3 * c, 3*c + 4096}}, 4096},
		{"empty", nil, 0},
		{"full", [][2]int64{{0, size}}, size},
		{"both ends", [][2]int64{{0, 4096}, {size - 512, size}}, 4096 + 512},
		{"across chunks", [][2]int64{{c - 4096, 2*c + 4096}}, c + 8192},
		{"twice in a chunk", [][2]int64{{c, c + 4096}, {c + 8192, c + 12288}}, 12288},
		{"ranges that touch", [][2]int64{{4096, c}, {c, c + 4096}, {c + 4096, c + 8192}}, c + 4096},
	} {
		d := &thin{bytes: make([]byte, size), ranges: x.ranges}
		for _, r := range x.ranges {
			rand.NewChaCha8([32]byte{byte(r[0] >> 12)}).Read(d.bytes[r[0]:r[1]])
		}
		s := &Source{ReaderAt: d, Size: size, EachData: d.eachData}
		to := &memory{bytes: bytes.Repeat([]byte{1}, size)}
		if err := s.copyData(t.Context(), to, silent); err != nil || !bytes.Equal(to.bytes, d.bytes) || d.read.Load() != x.read {
			t.Errorf("%s: a copy differs, or has read %d bytes and not %d (%v)", x.name, d.read.Load(), x.read, err)
		}
		for _, r := range [][2]uint64{{0, size}, {1, size - 1}, {c + 100, c + 9000}, {3*c + 4095, 5 * c}, {c, c}} {
			var out bytes.Buffer
			d.read.Store(0)
			err := s.WriteRange(t.Context(), &out, r[0], r[1]-r[0], silent)
			if err != nil || !bytes.Equal(out.Bytes(), d.bytes[r[0]:r[1]]) || d.read.Load() > x.read {
				t.Errorf("%s: the range %d differs, or has read %d bytes (%v)", x.name, r, d.read.Load(), err)
			}
		}
		rejected := errors.New("a writer has come")
		s.confirm = func() error { return rejected }
		var out bytes.Buffer
		if err := s.WriteRange(t.Context(), &out, 0, size, silent); err != rejected || out.Len() == size {
			t.Errorf("%s: a rejected read gave %d bytes and %v", x.name, out.Len(), err)
		}
	}
}
