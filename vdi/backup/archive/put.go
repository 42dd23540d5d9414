package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Put writes a file that has its name when it is whole, durable and was read again. What an earlier
// run wrote of the same backup is continued.
func (d *Dir) Put(ctx context.Context, disk string, src *backup.Source, report Report) (*Point, error) {
	folder := d.folder(disk)
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return nil, fullDisk(d.path, err)
	}
	if isParentKey(disk) { // Locate has done this for a VDI
		if err := cmp.Or(os.WriteFile(filepath.Join(folder, waitingFile), []byte(disk), 0o600), durable.SyncDir(d.path)); err != nil {
			return nil, fullDisk(d.path, err)
		}
	}
	file, err := freeName(folder, src.Head)
	if err != nil {
		return nil, err
	}
	part := file + partSuffix
	if err := dropParts(folder, part); err != nil {
		return nil, err
	}
	err = whole(part, file, func(f *os.File) error {
		out := &writeBehind{File: f}
		w, err := backup.Continue(out, src.Head)
		if errors.Is(err, backup.ErrOther) || errors.Is(err, backup.ErrNoBackup) || errors.Is(err, backup.ErrDamaged) {
			if err = f.Truncate(0); err == nil {
				w, err = backup.Continue(out, src.Head)
			}
		}
		if err != nil {
			return err
		}
		return src.Save(ctx, w, func(done, size uint64) { report("backing up", done, size) })
	})
	if err != nil {
		return nil, fullDisk(d.path, err)
	}
	if err := removeIfThere(filepath.Join(folder, waitingFile)); err != nil {
		return nil, err
	}
	return readPoint(file)
}

// writeBehind starts the writeback of a file while it is written, so that the final sync has little
// left to wait for.
type writeBehind struct {
	*os.File
	dirty int
}

const writeBehindBytes = 16 << 20

func (f *writeBehind) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	if f.dirty += n; f.dirty >= writeBehindBytes {
		f.dirty = 0
		unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // the sync reports errors
	}
	return n, err
}

// freeName is what a backup's file is called. Two snapshots have one time if a clock was set back,
// and a snapshot whose file is damaged is backed up again.
func freeName(folder string, h *backup.Head) (string, error) {
	name := filepath.Join(folder, stamp(h.Taken))
	file := name + fileSuffix
	for n := h.Number; ; n++ {
		if _, err := os.Lstat(file); errors.Is(err, os.ErrNotExist) {
			return file, nil
		} else if err != nil {
			return "", err
		}
		file = fmt.Sprintf("%s-%d%s", name, n, fileSuffix)
	}
}

// dropParts deletes what broken off runs left, but for one file.
func dropParts(folder, but string) error {
	parts, err := filepath.Glob(escape(folder) + "/*" + partSuffix)
	for _, part := range parts {
		if part != but {
			err = errors.Join(err, removeIfThere(part))
		}
	}
	dropVerdicts(folder)
	return err
}

// whole has a file written under another name, and gives it its name when it is durable and a good
// backup. Where the disk is full, nothing of it is left, so that others have room.
func whole(part, file string, write func(f *os.File) error) error {
	f, err := os.OpenFile(part, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	err = write(f)
	if err == nil {
		err = f.Sync()
	}
	if noRoom(err) {
		return errors.Join(err, os.Remove(part))
	}
	if err != nil {
		return err
	}
	unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // so that it is read from the disk
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if _, err := backup.CheckRecords(f); err != nil {
		return errors.Join(fmt.Errorf("%s failed verification after it was written; its drive may be failing: %w", part, err), os.Remove(part))
	}
	if err := os.Rename(part, file); err != nil {
		return err
	}
	if info, err := f.Stat(); err == nil {
		writeVerdict(file, info, nil)
	}
	return durable.SyncDir(filepath.Dir(file))
}
