package backup

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"reflect"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

var (
	encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	decoder, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(uint64(plainMax)))
)

func sample() (*Head, []*changed) {
	h := &Head{Disk: "vm", Tag: "tuesday", Number: 2, Size: 12<<20 + 512, Origin: "here/9", Base: "here/7", BaseName: "vm:monday"}
	block := func(b byte) []byte { return bytes.Repeat([]byte{b}, client.BlockSize) }
	return h, []*changed{
		{index: 0, runs: []run{{0, 1, true}, {7, 1017, false}}, data: block(1)},
		{index: 2, runs: []run{{5, 2, true}}, data: append(block(2), block(3)...)},
		{index: 3, runs: []run{{0, 1, true}}, data: block(4)},
	}
}

// stream writes a sample's first objects, and the end if it is wanted.
func stream(t testing.TB, h *Head, list []*changed, end bool) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, h)
	for _, c := range list {
		if err == nil {
			err = w.object(c.index, c.pack(encoder))
		}
	}
	if err == nil && end {
		err = w.End()
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// parse reads one stream, to its end and up to what follows.
func parse(b []byte) (h *Head, list []*changed, err error) {
	in := bufio.NewReader(bytes.NewReader(b))
	r, err := NewReader(in)
	if err != nil {
		return nil, nil, err
	}
	for {
		rec, err := r.next()
		if errors.Is(err, io.EOF) {
			_, err = More(in)
			return r.Head, list, err
		}
		if err != nil {
			return r.Head, list, err
		}
		c, err := unpack(decoder, rec.index, rec.body, r.Head)
		if err != nil {
			return r.Head, list, err
		}
		c.memory = nil
		list = append(list, c)
	}
}

func TestStreamHoldsWhatWasWritten(t *testing.T) {
	h, want := sample()
	got, list, err := parse(stream(t, h, want, true))
	if err != nil || !got.same(h) || !reflect.DeepEqual(list, want) {
		t.Fatalf("%+v, %d objects, %v", got, len(list), err)
	}
}

// TestDamageIsRefused: a flipped bit anywhere, an end that is missing, and something behind the
// end.
func TestDamageIsRefused(t *testing.T) {
	h, list := sample()
	good := stream(t, h, list, true)
	for bit := range 8 * len(good) {
		bad := slices.Clone(good)
		bad[bit/8] ^= 1 << (bit % 8)
		if _, _, err := parse(bad); err == nil {
			t.Errorf("bit %d of byte %d of %d is flipped, and nobody notices", bit%8, bit/8, len(good))
		}
	}
	for n := range good {
		if _, _, err := parse(good[:n]); !errors.Is(err, ErrCut) {
			t.Errorf("of %d bytes there are %d: %v", len(good), n, err)
		}
	}
	if _, _, err := parse(append(slices.Clone(good), 0)); !errors.Is(err, ErrDamaged) {
		t.Errorf("something follows the end: %v", err)
	}
}

// TestRecordsInTheWrongPlaces: each record is whole, and the stream is not.
func TestRecordsInTheWrongPlaces(t *testing.T) {
	h, list := sample()
	beyond := &changed{index: 4, runs: list[2].runs, data: list[2].data}
	for name, some := range map[string][]*changed{
		"twice": {list[0], list[0]}, "in another order": {list[1], list[0]}, "beyond the end of the disk": {beyond},
		"a run beyond the end of the disk": {{index: 3, runs: []run{{1, 1, true}}, data: list[2].data}},
		"runs that overlap":                {{index: 0, runs: []run{{0, 2, false}, {1, 1, true}}, data: list[2].data}},
		"too few bytes":                    {{index: 0, runs: []run{{0, 2, true}}, data: list[2].data}},
		"no runs":                          {{}},
	} {
		if _, _, err := parse(stream(t, h, some, true)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
	whole, first := stream(t, h, list, true), stream(t, h, list[:1], false)
	second := stream(t, h, list[:2], false)
	if _, _, err := parse(slices.Concat(first, whole[len(second):])); !errors.Is(err, ErrDamaged) {
		t.Errorf("a record is missing: %v", err)
	}
}

func TestNewerStreamsAreRefused(t *testing.T) {
	h, list := sample()
	b := stream(t, h, list, true)
	b[len(magic)] = format + 1
	if _, _, err := parse(b); !errors.Is(err, ErrNewer) {
		t.Errorf("the next format: %v", err)
	}
	h.Needs = []string{"erasure-coding"}
	if _, _, err := parse(stream(t, h, list, true)); !errors.Is(err, ErrNewer) {
		t.Errorf("a need that nobody knows: %v", err)
	}
	if _, _, err := parse([]byte("QFI\xfb, and what else an image holds")); !errors.Is(err, ErrNoBackup) {
		t.Errorf("an image: %v", err)
	}
}

// TestRoomBesideBlocks: a reader skips what format 1 leaves room for.
func TestRoomBesideBlocks(t *testing.T) {
	h, list := sample()
	h.Extra = 40
	c := *list[1]
	c.data = append(make([]byte, 2*40), c.data...)
	_, got, err := parse(stream(t, h, []*changed{&c}, true))
	if err != nil || !bytes.Equal(got[0].data, list[1].data) {
		t.Errorf("%v", err)
	}
}

// file is a Partial in memory.
type file struct {
	b  []byte
	at int
}

func (f *file) Read(p []byte) (int, error) {
	n := copy(p, f.b[f.at:])
	f.at += n
	if n == 0 {
		return 0, io.EOF
	}
	return n, nil
}

func (f *file) Write(p []byte) (int, error) {
	f.b = append(f.b[:f.at], p...)
	f.at += len(p)
	return len(p), nil
}

func (f *file) Seek(off int64, _ int) (int64, error) {
	f.at = int(off)
	return off, nil
}

func (f *file) Truncate(n int64) error {
	f.b = f.b[:n]
	return nil
}

// TestContinue: wherever a stream broke off, it ends up the same.
func TestContinue(t *testing.T) {
	h, list := sample()
	good := stream(t, h, list, true)
	packed := map[uint32][]byte{}
	for _, c := range list {
		packed[c.index] = c.pack(encoder)
	}
	for n := range len(good) + 1 {
		f := &file{b: slices.Clone(good[:n])}
		w, err := Continue(f, h)
		if err != nil {
			t.Fatalf("%d bytes: %v", n, err)
		}
		for _, c := range list {
			if uint64(c.index) < w.next {
				continue
			}
			if err := w.object(c.index, packed[c.index]); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.End(); err != nil || !bytes.Equal(f.b, good) {
			t.Fatalf("continued after %d bytes: %v, %d bytes", n, err, len(f.b))
		}
	}
	other := *h
	other.Origin = "here/10"
	if _, err := Continue(&file{b: slices.Clone(good)}, &other); !errors.Is(err, ErrOther) {
		t.Errorf("a part of another backup: %v", err)
	}
	if _, err := Continue(&file{b: []byte("my diary, which I keep here")}, h); !errors.Is(err, ErrNoBackup) {
		t.Errorf("no backup at all: %v", err)
	}
}

// FuzzStream: whatever is read, the answer is an error or objects that lie within the disk.
func FuzzStream(f *testing.F) {
	h, list := sample()
	f.Add(stream(f, h, list, true))
	f.Add(stream(f, h, list[:1], false))
	f.Add(le.AppendUint32([]byte(magic), format))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, list, _ := parse(b)
		for _, c := range list {
			for _, r := range c.runs {
				if off, n := r.span(c.index, h.Size); n == 0 || off+n > h.Size {
					t.Fatalf("object %d: run %+v in a disk of %d bytes", c.index, r, h.Size)
				}
			}
		}
	})
}

// FuzzObject is FuzzStream behind the checksums.
func FuzzObject(f *testing.F) {
	h, list := sample()
	for _, c := range list {
		plain, err := decoder.DecodeAll(c.pack(encoder), nil)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(c.index, plain)
	}
	f.Fuzz(func(t *testing.T, index uint32, plain []byte) {
		c, err := unpack(decoder, index, encoder.EncodeAll(plain, nil), h)
		if err != nil {
			return
		}
		if again, err := decoder.DecodeAll(c.pack(encoder), nil); err != nil || !bytes.Equal(again, plain) {
			t.Fatalf("%x was read as %+v (%v)", plain, c.runs, err)
		}
	})
}
