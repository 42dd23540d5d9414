package objstore

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// TestReaderSeesWhatOpenSees cuts the power under random work. The Reader must find each group in a
// state of the model that has everything flushed, the same state that Open finds afterwards.
func TestReaderSeesWhatOpenSees(t *testing.T) {
	for seed := range uint64(30) {
		w, err := newWorld(seed)
		for i := 0; err == nil && i < 60; i++ {
			err = w.step()
		}
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		image := w.fs.Cut()
		abandonStore(w.s)
		w.fs, w.cfg.FS = image, image
		image.Before(func(op, name string) error {
			if !slices.Contains([]string{"open", "read", "readdir", "size", "statfs", "lock", "willread"}, op) {
				t.Errorf("seed %d: the Reader called %s on %s", seed, op, name)
			}
			return nil
		})
		r, err := OpenReadOnly(w.cfg)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		w.s = r.s
		for id, h := range w.h {
			if err := w.match(id, h); err != nil { // leaves only the state that it found
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		r.Close()
		image.Before(nil)
		if err := w.reopen(); err != nil {
			t.Fatalf("seed %d: Open differs from the Reader: %v", seed, err)
		}
		abandonStore(w.s)
	}
}

func TestReaderAndWriterExcludeEachOther(t *testing.T) {
	cfg := simConfig(nil)
	cfg.Dir, cfg.FS = t.TempDir(), nil
	if err := Create(cfg, testIdentity); errors.Is(err, ErrNoXattr) {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := OpenReadOnly(cfg); !errors.Is(err, ErrLocked) {
		t.Errorf("a Reader beside a writer: %v", err)
	}
	s.Close()
	for range 2 { // readers share the store
		r, err := OpenReadOnly(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
	}
	if _, err := Open(cfg); !errors.Is(err, ErrLocked) {
		t.Errorf("a writer beside a Reader: %v", err)
	}
}

func TestReaderOutlivesAnUnreadableFile(t *testing.T) {
	sim := simfs.New(1)
	cfg := simConfig(sim)
	if err := Create(cfg, testIdentity); err != nil {
		t.Fatal(err)
	}
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	bad, good, data := MakeKey(1, 0), MakeKey(1, 1), pattern(7)
	for i, key := range []Key{bad, good} {
		e := Entry{Kind: KindWrite, Number: Number{1, uint64(i + 1)}, Key: key, Vid: 1, Gen: 1, Count: 1, Data: data, CRCs: []uint32{Checksum(data)}}
		if err := s.Group(0).Stage(&e); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	sim.Before(func(op, name string) error {
		if strings.HasSuffix(name, bad.String()) {
			return syscall.EIO
		}
		return nil
	})
	r, err := OpenReadOnly(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	g := r.Groups()[0]
	if _, err := g.Layers(bad); !errors.Is(err, syscall.EIO) {
		t.Errorf("layers of the unreadable object: %v", err)
	}
	got := make([]byte, BlockSize)
	if err := g.Read(good, []VidGen{{1, 1}}, 0, 1, got, nil, false); err != nil || !slices.Equal(got, data) {
		t.Errorf("the other object is not read: %v", err)
	}
}
