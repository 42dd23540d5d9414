// Package durable replaces small files so that a power cut leaves either the old or the new
// content. Once a function has returned nil, the new content survives a power cut.
//
// Replacing needs free space. Package cluster/metafile can rewrite a file on a full drive.
package durable

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Replace replaces a file that has only one writer at a time. Its temporary file is name + ".new",
// so the next call removes what a crash left behind.
func Replace(fsys vfs.FS, name string, data []byte) error {
	temp := name + ".new"
	fsys.Remove(temp) // if it stays, Create fails
	f, err := fsys.Create(temp)
	if err != nil {
		return err
	}
	return publish(fsys, f, temp, name, data)
}

// WriteFile replaces a file of the operating system, and gives it exactly this mode. Other users
// cannot read it before that. Several processes may write the same file at once.
func WriteFile(name string, data []byte, mode fs.FileMode) error {
	f, err := os.CreateTemp(filepath.Dir(name), ".new-*")
	if err != nil {
		return err
	}
	return publish(vfs.OS{}, osFile{f, mode}, f.Name(), name, data)
}

// RenameNew gives a synced file of the operating system a name that must not exist yet.
func RenameNew(temp, name string) error {
	err := os.Link(temp, name) // unlike a rename, it replaces nothing
	if err == nil {
		err = os.Remove(temp)
	} else if !errors.Is(err, fs.ErrExist) {
		err = renameUnlessTaken(temp, name)
	}
	if err != nil {
		return err
	}
	return SyncDir(filepath.Dir(name))
}

// renameUnlessTaken is for file systems without hard links, such as exFAT and many shares.
func renameUnlessTaken(temp, name string) error {
	err := unix.Renameat2(unix.AT_FDCWD, temp, unix.AT_FDCWD, name, unix.RENAME_NOREPLACE)
	if err == nil {
		return nil
	}
	if _, absent := os.Lstat(name); absent == nil {
		return &os.LinkError{Op: "rename", Old: temp, New: name, Err: unix.EEXIST}
	} else if !errors.Is(absent, fs.ErrNotExist) {
		return absent
	}
	return os.Rename(temp, name) // the file system does not know that flag either
}

// SyncDir makes the names in a directory of the operating system durable.
func SyncDir(path string) error { return vfs.OS{}.SyncDir(path) }

type tempFile interface {
	io.WriterAt
	io.Closer
	Datasync() error
}

// osFile sets its mode when it is synced.
type osFile struct {
	*os.File
	mode fs.FileMode
}

func (f osFile) Datasync() error { return cmp.Or(f.Chmod(f.mode), f.Sync()) }

// publish fills and closes f, whose name is temp, and renames it.
func publish(fsys vfs.FS, f tempFile, temp, name string, data []byte) error {
	_, err := f.WriteAt(data, 0)
	if err == nil {
		err = f.Datasync()
	}
	if err = cmp.Or(err, f.Close()); err == nil {
		err = fsys.Rename(temp, name)
	}
	if err != nil {
		fsys.Remove(temp)
		return err
	}
	return fsys.SyncDir(filepath.Dir(name))
}
