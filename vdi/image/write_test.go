package image

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// memory is a disk to write to.
type memory struct {
	mu    sync.Mutex
	bytes []byte
	fail  error

	zeroed int64 // bytes that ZeroAt was told of
}

func (m *memory) WriteAt(p []byte, off int64) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fail != nil {
		return 0, m.fail
	}
	return copy(m.bytes[off:], p), nil
}

func (m *memory) ZeroAt(off, n int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fail != nil {
		return m.fail
	}
	m.zeroed += n
	clear(m.bytes[off : off+n])
	return nil
}

func TestWriteAndReadBack(t *testing.T) {
	data := make([]byte, 5*chunkBytes+777)
	rng := rand.NewChaCha8([32]byte{1})
	rng.Read(data)
	for _, offset := range []uint64{0, 1, 511, chunkBytes - 1, chunkBytes + 3} {
		m := &memory{bytes: make([]byte, int(offset)+len(data)+10)}
		length := uint64(len(data))
		n, err := Write(t.Context(), m, iotest.HalfReader(bytes.NewReader(append(data, 1, 2, 3))), offset, length, silent)
		if err != nil || n != length || !bytes.Equal(m.bytes[offset:offset+length], data) || m.bytes[offset+length] != 0 {
			t.Fatalf("offset %d: %d bytes, %v", offset, n, err)
		}
		var out bytes.Buffer
		err = dense(bytes.NewReader(m.bytes)).WriteRange(t.Context(), &out, offset, length, silent)
		if err != nil || !bytes.Equal(out.Bytes(), data) {
			t.Fatalf("offset %d: %d bytes came back, %v", offset, out.Len(), err)
		}
	}
}

// TestWriteHoles: holes in a sparse file and zeros amid its data are not written, and what was
// there before them is gone.
func TestWriteHoles(t *testing.T) {
	const size = 9*chunkBytes + 1234
	want := make([]byte, size)
	rng := rand.NewChaCha8([32]byte{2})
	f, err := os.Create(filepath.Join(t.TempDir(), "sparse"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, at := range []int{0, 3*chunkBytes + 5, 3*chunkBytes + 40000, 7 * chunkBytes} {
		rng.Read(want[at : at+10000])
		if _, err := f.WriteAt(want[at:at+10000], int64(at)); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Truncate(size); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []int{0, 511, 4096, chunkBytes - 1} {
		for name, in := range map[string]io.Reader{"file": f, "pipe": bytes.NewReader(want)} {
			if _, err := f.Seek(0, io.SeekStart); err != nil {
				t.Fatal(err)
			}
			m := &memory{bytes: bytes.Repeat([]byte{0xff}, offset+size+10)}
			n, err := Write(t.Context(), m, in, uint64(offset), size+10, silent)
			if err != nil || n != size || !bytes.Equal(m.bytes[offset:offset+size], want) || m.bytes[offset+size] != 0xff {
				t.Errorf("%s at %d: %d bytes, %v, or they differ", name, offset, n, err)
			}
			if data := size - m.zeroed; data > 4*(10000+2*client.BlockSize) {
				t.Errorf("%s at %d: %d bytes were written for 40000", name, offset, data)
			}
		}
	}
}

func TestWriteEnds(t *testing.T) {
	short := &memory{bytes: make([]byte, 4*chunkBytes)}
	n, err := Write(t.Context(), short, bytes.NewReader(make([]byte, 1000)), 0, 2000, silent)
	if n != 1000 || err != nil {
		t.Error(n, err)
	}
	broken := errors.New("no such luck")
	if _, err := Write(t.Context(), &memory{fail: broken}, bytes.NewReader(make([]byte, 100)), 0, 100, silent); !errors.Is(err, broken) {
		t.Error(err)
	}
	if _, err := Write(t.Context(), short, iotest.ErrReader(broken), 0, 100, silent); !errors.Is(err, broken) {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Write(ctx, short, bytes.NewReader(make([]byte, 100)), 0, 100, silent); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// TestHeed: a pipe that has nothing to give ends with the context, and one that has more keeps the
// rest for the next program.
func TestHeed(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	if _, err := w.WriteString("first second"); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(Interruptible(t.Context(), r, 6)); string(got) != "first " || err != nil {
		t.Errorf("%q, %v", got, err)
	}
	rest := make([]byte, 6)
	if _, err := io.ReadFull(r, rest); string(rest) != "second" || err != nil {
		t.Errorf("%q, %v", rest, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(10*time.Millisecond, cancel)
	if _, err := io.ReadAll(Interruptible(ctx, r, 6)); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// failing is a disk and a writer that always fails.
type failing struct{ err error }

func (f failing) ReadAt([]byte, int64) (int, error) { return 0, f.err }
func (f failing) Write([]byte) (int, error)         { return 0, f.err }

func TestWriteRangeStops(t *testing.T) {
	const size = 10 * chunkBytes
	broken := failing{errors.New("broken")}
	if err := dense(broken).WriteRange(t.Context(), io.Discard, 0, size, silent); !errors.Is(err, broken.err) {
		t.Errorf("a read fails, and the result is %v", err)
	}
	if err := dense(bytes.NewReader(make([]byte, size))).WriteRange(t.Context(), broken, 0, size, silent); !errors.Is(err, broken.err) {
		t.Errorf("a write fails, and the result is %v", err)
	}
}

func silent(string, uint64, uint64) {}
