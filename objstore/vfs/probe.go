package vfs

import (
	"bytes"
	"fmt"
	"syscall"
	"unsafe"
)

// Probe tests the drive under a directory: it writes a page to a file without a name, syncs it, and
// reads it back past the page cache.
func Probe(fsys FS, dir string) error {
	const page = 4096
	f, err := fsys.CreateTemp(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	want := bytes.Repeat([]byte("sheepdog"), page/8)
	if _, err := f.WriteAt(want, 0); err != nil {
		return err
	}
	if err := f.Datasync(); err != nil {
		return err
	}
	got := make([]byte, 2*page)
	got = got[-uintptr(unsafe.Pointer(&got[0]))%page:][:page]
	if _, err := f.ReadDirect(got, 0); err != nil {
		return err
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("a test file in %s does not hold what was written: %w", dir, syscall.EIO)
	}
	return nil
}
