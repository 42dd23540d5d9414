package shard

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// testDrive ends with a failed sync, as a store does.
type testDrive struct {
	err   error
	saved []byte
}

func (d *testDrive) Err() error                            { return d.err }
func (d *testDrive) WriteFailed(_ string, err error) error { return err }
func (d *testDrive) ListFailed(error)                      {}
func (d *testDrive) SyncFailed(_ string, err error) error  { d.err = err; return err }
func (d *testDrive) Spent(int64)                           {}
func (d *testDrive) OpenFilesMax() int                     { return 2 }
func (d *testDrive) SaveSummaries(b []byte) error          { d.saved = b; return nil }
func (d *testDrive) Summaries() []byte                     { return d.saved }

const storeDir = "/store"

func newFS(t *testing.T, seed uint64) *simfs.FS {
	f := simfs.New(seed)
	must(t, f.Mkdir(storeDir))
	must(t, f.SyncFS(storeDir))
	return f
}

func load(t *testing.T, f vfs.FS, dir string) *Dir {
	t.Helper()
	d := New(f, dir, new(testDrive))
	must(t, d.Load())
	t.Cleanup(d.Close)
	return d
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sample(n uint64, size int) (ID, []byte) {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(n)}).Read(data)
	return ID{Group: 1<<16 | 7, Key: 0xabc<<32 | 5, Term: 3, N: n, Index: 2, Size: uint32(size)}, data
}

func listed(t *testing.T, d *Dir, id ID) (there, corrupt bool) {
	t.Helper()
	list, err := d.List(id.Group)
	must(t, err)
	i := slices.IndexFunc(list, func(e Entry) bool { return e.ID == id })
	return i >= 0, i >= 0 && list[i].Corrupt
}

func TestEveryRangeReadsBack(t *testing.T) {
	real := t.TempDir()
	for _, d := range []*Dir{load(t, newFS(t, 1), storeDir), load(t, vfs.OS{}, real)} {
		for n, size := range []int{1, pageData - 1, pageData, pageData + 1, 4096, 3 * pageData, chunkPages*pageData + 5, maxBytes} {
			id, data := sample(uint64(n), size)
			must(t, d.Put(id, data))
			if got, err := d.ReadWhole(id); err != nil || !bytes.Equal(got, data) {
				t.Fatalf("%d bytes differ, or: %v", size, err)
			}
			for range 20 {
				off := rand.IntN(size)
				p := make([]byte, 1+rand.IntN(size-off))
				if err := d.Read(id, p, int64(off)); err != nil || !bytes.Equal(p, data[off:][:len(p)]) {
					t.Fatalf("%d bytes at %d of %d differ, or: %v", len(p), off, size, err)
				}
				if clear(p); d.TryRead(id, p, int64(off)) == nil && !bytes.Equal(p, data[off:][:len(p)]) {
					t.Fatalf("%d cached bytes at %d of %d differ", len(p), off, size)
				}
			}
			if err := d.Read(id, make([]byte, 2), int64(size-1)); !errors.Is(err, fs.ErrInvalid) {
				t.Errorf("a read beyond the end: %v", err)
			}
		}
		if n := len(d.files.files); n > 2 {
			t.Errorf("%d files are open", n)
		}
	}
}

// The file's name and bytes are a format: these must stay readable.
func TestFormat(t *testing.T) {
	id := ID{Group: 0x10007, Key: 0xabc00000005, Term: 3, N: 9, Index: 2, Size: 5}
	if got := Path("d", id); got != "d/shards/00010007/00000abc00000005.3.9.2.5.v1" {
		t.Errorf("the path is %s", got)
	}
	if got := string(encode(id, []byte("sheep"))); got != "sheep\x07\x0ewQ" {
		t.Errorf("the file has %q", got)
	}
}

func TestCorruptionIsFoundAndReplaced(t *testing.T) {
	f := newFS(t, 1)
	d := load(t, f, storeDir)
	id, data := sample(1, 5*4096)
	must(t, d.Put(id, data))
	must(t, d.Read(id, make([]byte, 1), 0)) // the file stays open
	must(t, f.Flip(Path(storeDir, id), 8*(2*pageBytes+9)))
	if _, err := d.ReadWhole(id); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("a flipped bit: %v", err)
	}
	must(t, d.Read(id, make([]byte, 2*pageData), 0)) // the other pages are good
	problems := 0
	if n := Check(f, storeDir, func(string, error) { problems++ }); n != 1 || problems != 1 {
		t.Errorf("Check finds %d problems in %d shards", problems, n)
	}
	d.MarkCorrupt(id)
	other := load(t, newFS(t, 2), storeDir)
	must(t, d.MoveTo(other, id))
	if there, corrupt := listed(t, other, id); !there || !corrupt || d.Bytes() != 0 {
		t.Errorf("after a move it is there: %v, corrupt: %v; %d bytes stayed", there, corrupt, d.Bytes())
	}
	must(t, other.Read(id, make([]byte, 2*pageData), 0))
	must(t, other.Replace(id, data))
	p := make([]byte, len(data))
	if _, corrupt := listed(t, other, id); corrupt || other.Read(id, p, 0) != nil || !bytes.Equal(p, data) {
		t.Error("the replaced shard is not good")
	}
	if err := d.Read(id, p, 0); !errors.Is(err, ErrMissing) {
		t.Errorf("a shard that was moved away: %v", err)
	}
}

func TestAFileUnderAnotherNameIsCorrupt(t *testing.T) {
	f := newFS(t, 1)
	d := load(t, f, storeDir)
	id, data := sample(1, 4096)
	must(t, d.Put(id, data))
	other := id
	other.Index++
	must(t, f.Rename(Path(storeDir, id), Path(storeDir, other)))
	if err := ReadAt(f, storeDir, other, data, 0); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

func TestE1ANameKeepsItsBytes(t *testing.T) {
	d := load(t, newFS(t, 1), storeDir)
	id, data := sample(1, 8192)
	_, other := sample(2, 8192)
	must(t, d.Put(id, data))
	must(t, d.Put(id, data))
	if err := d.Put(id, other); !errors.Is(err, ErrDiffers) {
		t.Errorf("other bytes under the same name: %v", err)
	}
	if got, _ := d.ReadWhole(id); !bytes.Equal(got, data) || d.Bytes() != 3*pageBytes {
		t.Errorf("the shard changed, or %d bytes are counted", d.Bytes())
	}
}

// After a power cut at any sync, a shard whose Put returned is there, and no other is torn.
func TestE2PutSurvivesAPowerCut(t *testing.T) {
	for seed := range uint64(20) {
		for cut, off := 1, true; off; cut++ {
			f := newFS(t, seed)
			d := load(t, f, storeDir)
			f.CutAtSync(cut)
			var stored []ID
			for n := range uint64(3) {
				if id, data := sample(n, 3*4096); d.Put(id, data) == nil {
					stored = append(stored, id)
				}
			}
			off = f.Off()
			f = f.Cut()
			d = load(t, f, storeDir)
			for _, id := range stored {
				if there, _ := listed(t, d, id); !there {
					t.Fatalf("seed %d, cut at sync %d: shard %v is gone", seed, cut, id)
				}
			}
			first, _ := sample(0, 1)
			listed(t, d, first) // which removes unfinished files
			Check(f, storeDir, func(path string, err error) { t.Fatalf("seed %d, cut at sync %d: %s: %v", seed, cut, path, err) })
			for name := range f.Files() {
				if strings.HasSuffix(name, tempSuffix) {
					t.Fatalf("%s is left", name)
				}
			}
		}
	}
}

func TestAFullDriveKeepsNothingOfAShard(t *testing.T) {
	f := newFS(t, 1)
	d := load(t, f, storeDir)
	f.SetCapacity(64<<10, 0)
	used := f.Used()
	id, data := sample(1, 128<<10)
	if err := d.Put(id, data); !errors.Is(err, syscall.ENOSPC) || d.Bytes() != 0 || f.Used() != used {
		t.Errorf("%v; %d bytes are counted, %d taken", err, d.Bytes(), f.Used()-used)
	}
}

func TestSeal(t *testing.T) {
	d := load(t, newFS(t, 1), storeDir)
	id, data := sample(1, 100)
	must(t, d.Put(id, data))
	if d.Seal() {
		t.Fatal("sealed with a shard in it")
	}
	must(t, d.DeleteGroup(id.Group))
	if !d.Seal() || !errors.Is(d.Put(id, data), ErrSealed) {
		t.Error("an empty drive is not sealed, or takes a shard afterwards")
	}
}

func FuzzName(f *testing.F) {
	f.Add("00000abc00000005.3.9.2.5.v1")
	f.Add("00000abc00000005.3.9.256.5.v1")
	f.Add("00000abc00000005.3.9.2.5.v1.4.new")
	f.Fuzz(func(t *testing.T, name string) {
		if id, ok := parseName(1, name); ok && (id.fileName() != name || id.Size == 0 || id.Size > maxBytes) {
			t.Errorf("%q is taken for %+v", name, id)
		}
	})
}
