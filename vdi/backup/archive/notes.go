package archive

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
)

const (
	// notesFolder begins with a dot, so it is no VDI's folder.
	notesFolder = ".notes"
	noteSuffix  = ".json"
)

func (d *Dir) noteFile(name string) string {
	return filepath.Join(d.path, notesFolder, url.PathEscape(name)+noteSuffix)
}

// WriteNote writes a file atomically.
func (d *Dir) WriteNote(_ context.Context, name string, body []byte) error {
	file := d.noteFile(name)
	if _, err := os.Lstat(file); err == nil { // B8
		return &fs.PathError{Op: "write", Path: file, Err: fs.ErrExist}
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return fullDisk(d.path, err)
	}
	f, err := os.OpenFile(file+partSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fullDisk(d.path, err)
	}
	_, err = f.Write(body)
	if err = cmp.Or(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), file)
	}
	if err != nil {
		os.Remove(f.Name())
		return fullDisk(d.path, err)
	}
	return cmp.Or(durable.SyncDir(filepath.Dir(file)), durable.SyncDir(d.path))
}

func (d *Dir) ReadNote(_ context.Context, name string) ([]byte, error) {
	body, err := os.ReadFile(d.noteFile(name))
	return body, dirstore.AsDamage(err)
}

func (d *Dir) NoteNames(context.Context) (names []string, err error) {
	entries, err := os.ReadDir(filepath.Join(d.path, notesFolder))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		escaped, ok := strings.CutSuffix(e.Name(), noteSuffix)
		if name, err := url.PathUnescape(escaped); ok && err == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, err
}

func (d *Dir) DeleteNote(_ context.Context, name string) error {
	return removeIfThere(d.noteFile(name))
}
