package image

import (
	"bytes"
	"compress/gzip"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestGzipTrailer(t *testing.T) {
	random := make([]byte, 2*signatureBytesMax)
	rand.NewChaCha8([32]byte{}).Read(random)
	member := func(data []byte, h gzip.Header) []byte {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		w.Header = h
		w.Write(data)
		w.Close()
		return b.Bytes()
	}
	data, zeros := random[:2000], make([]byte, 1<<20)
	small := member(data, gzip.Header{})
	read := func(rest []byte) ([]byte, error) {
		z, err := newGzipReader(bytes.NewReader(slices.Concat(small, small, rest)))
		if err != nil {
			t.Fatal(err)
		}
		return io.ReadAll(z)
	}
	for name, rest := range map[string][]byte{
		"nothing":            nil,
		"a newline":          []byte("\n"),
		"text":               []byte("# signed by the publisher\n"),
		"a binary signature": random[:600],
		"metadata":           slices.Concat(zeros[:8], []byte(`{"version": 1}`), random[:300]),
		"zeros":              zeros,
		"erased flash":       bytes.Repeat([]byte{0xff}, 1<<16),
		"a padded signature": slices.Concat(random[:600], zeros),
	} {
		if got, err := read(rest); err != nil || !bytes.Equal(got, slices.Concat(data, data)) {
			t.Errorf("followed by %s: %d bytes, %v", name, len(got), err)
		}
	}
	overwrite := func(b []byte, at int, with []byte) []byte {
		b = slices.Clone(b)
		copy(b[at:], with)
		return b
	}
	garbage := []byte("garbage...")
	for name, rest := range map[string][]byte{
		"one byte":             small[:1],
		"half a header":        small[:5],
		"half its data":        small[:1000],
		"a wrong first byte":   overwrite(small, 0, garbage[:1])[:1000],
		"wrong data":           overwrite(small, 1000, garbage),
		"no header":            overwrite(small, 0, garbage),
		"a name only":          overwrite(member(data, gzip.Header{Name: "disk"}), 0, garbage),
		"an extra field only":  overwrite(member(data, gzip.Header{Extra: zeros[:6]}), 0, garbage),
		"a wiped sector":       overwrite(small, 0, zeros[:sector]),
		"a successor":          slices.Concat(overwrite(small, 0, random[:sector]), small),
		"a long damaged start": overwrite(member(random, gzip.Header{}), 0, random[:sector]),
		"padding before it":    slices.Concat(zeros, small),
	} {
		if _, err := read(rest); err == nil {
			t.Errorf("a later member with %s is ignored", name)
		}
	}
}
