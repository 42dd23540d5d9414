package metafile

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

type sample struct {
	Format int `json:"format"`
}

func never([]byte) bool  { return false }
func always([]byte) bool { return true }

func put(t *testing.T, name string, b []byte) {
	t.Helper()
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestWriteReadRemove(t *testing.T) {
	name, got := filepath.Join(t.TempDir(), "x.json"), sample{}
	for format := 1; format <= 3; format++ {
		if err := errors.Join(Write(vfs.OS{}, name, sample{format}), Read(vfs.OS{}, name, &got)); err != nil || got.Format != format {
			t.Fatalf("wrote %d, read %d: %v", format, got.Format, err)
		}
	}
	if Write(vfs.OS{}, name, []int{1}) == nil || Write(vfs.OS{}, name, struct{}{}) == nil {
		t.Error("something was written that cannot carry a checksum")
	}
	put(t, name, []byte(`{"format":3}`))
	if err := Read(vfs.OS{}, name, &got); !errors.Is(err, ErrDamaged) {
		t.Errorf("without a checksum: %v", err)
	}
	if err := errors.Join(Remove(vfs.OS{}, name), Remove(vfs.OS{}, name)); err != nil {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(filepath.Dir(name)); len(left) > 0 || !errors.Is(Read(vfs.OS{}, name, &got), fs.ErrNotExist) {
		t.Errorf("%v is left", left)
	}
}

// That includes flips in the checksum's name and in the format, and an older program can read it.
func TestEveryBitFlipIsDamage(t *testing.T) {
	b, got := Seal([]byte("{\n  \"format\": 2\n}\n")), sample{}
	if err := json.Unmarshal(b, &got); err != nil || got.Format != 2 {
		t.Errorf("an older program reads %+v: %v", got, err)
	}
	for i := range 8 * len(b) {
		b[i/8] ^= 1 << (i % 8)
		if _, err := Unseal(b); !errors.Is(err, ErrDamaged) || errors.Is(err, ErrNoChecksum) {
			t.Errorf("%q: %v", b, err)
		}
		b[i/8] ^= 1 << (i % 8)
	}
}

func TestMirrorFallsBackOnlyOnACurrentSpare(t *testing.T) {
	first, second, older := []byte(`{"format":1}`), []byte(`{"format":2}`), []byte(`{"format":2,"by":"older"}`)
	spoiled := bytes.Replace(Seal(second), []byte(":2"), []byte(":3"), 1)
	for _, c := range []struct {
		what      string
		file      []byte
		exclusive func([]byte) bool
		want      []byte
	}{
		{"a flipped bit", spoiled, never, second},
		{"an older program's write", older, never, older},
		{"zeros where an older program may have written", make([]byte, 30), never, make([]byte, 30)},
		{"zeros", make([]byte, 30), always, second},
	} {
		m := Mirror{vfs.OS{}, filepath.Join(t.TempDir(), "x.json")}
		if err := errors.Join(m.Write(first), m.Write(second)); err != nil {
			t.Fatal(err)
		}
		put(t, m.Name, c.file)
		if got, err := m.Read(c.exclusive); err != nil || !bytes.Equal(got.JSON, c.want) || got.Sealed != bytes.Equal(c.want, second) {
			t.Errorf("%s: read %q, sealed %v: %v", c.what, got.JSON, got.Sealed, err)
		}
		damaged, err := m.Restore(second)
		kept, _ := filepath.Glob(m.Name + ".damaged-*")
		if err != nil || len(damaged) != len(kept) || len(kept) == 0 != bytes.Equal(c.file, older) || m.Damaged() != nil {
			t.Errorf("%s: restored %v, kept %v: %v", c.what, damaged, kept, err)
		}
		put(t, m.Name, spoiled)
		put(t, m.Name+Spare, spoiled)
		if _, err := m.Read(always); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: both copies are damaged: %v", c.what, err)
		}
	}
}

func FuzzUnseal(f *testing.F) {
	f.Add(Seal([]byte(`{"format":3}`)))
	f.Add([]byte(`{"crc32c":"`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if object, err := Unseal(b); err == nil && !bytes.Equal(Seal(object), b) {
			t.Errorf("%q is accepted", b)
		}
		DecodeStrictly(b, new(sample))
	})
}
