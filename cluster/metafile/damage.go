package metafile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"
	"unsafe"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Unreadable reports whether err means that the drive or its file system has lost a file's content.
func Unreadable(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) || errors.Is(err, syscall.EUCLEAN)
}

// AsideName is the name under which a damaged file or directory is kept for inspection.
func AsideName(name string) string {
	base := name + ".damaged-" + time.Now().UTC().Format("20060102-150405")
	aside := base
	for i := 2; ; i++ {
		if _, err := os.Lstat(aside); err != nil {
			return aside
		}
		aside = fmt.Sprint(base, "-", i)
	}
}

// ReadDirect reads a file from the drive, bypassing the page cache.
func ReadDirect(fsys vfs.FS, name string) ([]byte, error) {
	const align = 4096
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	size = min(size, bytesMax)
	blocks := (size + align - 1) / align * align
	b := make([]byte, blocks+align)
	b = b[-uintptr(unsafe.Pointer(&b[0]))%align:][:blocks]
	n, err := f.ReadDirect(b, 0)
	if err == io.EOF || int64(n) >= size {
		err = nil
	}
	return b[:n], err
}
