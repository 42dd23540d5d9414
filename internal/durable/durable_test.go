package durable

import (
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

func TestReplaceSurvivesAPowerCutAtEachSync(t *testing.T) {
	for seed := range uint64(20) {
		for cut := range 4 {
			drive := simfs.New(seed)
			if err := Replace(drive, "/file", []byte("old")); err != nil {
				t.Fatal(err)
			}
			drive.CutAtSync(cut + 1)
			replaced := Replace(drive, "/file", []byte("newer")) == nil
			drive = drive.Cut()
			f, err := drive.Open("/file")
			if err != nil {
				t.Fatal(err)
			}
			got, _ := io.ReadAll(io.NewSectionReader(f, 0, 100))
			if string(got) != "newer" && (replaced || string(got) != "old") {
				t.Errorf("seed %d, cut %d: read %q; Replace succeeded: %v", seed, cut, got, replaced)
			}
			if err := Replace(drive, "/file", nil); err != nil {
				t.Errorf("seed %d, cut %d: after the cut: %v", seed, cut, err)
			}
		}
	}
}

func TestWriteFileSetsTheModeAndLeavesNoTemporaryFile(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	dir := t.TempDir()
	name := filepath.Join(dir, "file")
	for _, mode := range []os.FileMode{0o644, 0o600} {
		if err := WriteFile(name, []byte(mode.String()), mode); err != nil {
			t.Fatal(err)
		}
		got, _ := os.ReadFile(name)
		if info, err := os.Stat(name); err != nil || info.Mode() != mode || string(got) != mode.String() {
			t.Errorf("want %v, got %q, %v, %v", mode, got, info, err)
		}
	}
	if err := os.Mkdir(filepath.Join(dir, "dir"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := WriteFile(filepath.Join(dir, "dir"), nil, 0o600); err == nil {
		t.Error("a directory was replaced")
	}
	if list, _ := os.ReadDir(dir); len(list) != 2 {
		t.Errorf("the directory holds %v", list)
	}
}
