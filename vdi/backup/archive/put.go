package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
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
	suffix := fileSuffix
	if exists(markFile(folder, src.Head)) { // a missing file may still be put back under the usual name
		suffix = fmt.Sprintf("-%d%s", src.Head.Number, fileSuffix)
	}
	file, err := freeName(folder, src.Head, suffix)
	if err != nil {
		return nil, err
	}
	part := file + partSuffix
	if err := dropParts(folder, part); err != nil {
		return nil, err
	}
	err = d.whole(ctx, part, file, func(f *flow.Followed) error {
		w, err := backup.Continue(f, src.Head)
		if errors.Is(err, backup.ErrOther) || errors.Is(err, backup.ErrNoBackup) || errors.Is(err, backup.ErrDamaged) {
			if err = f.Truncate(0); err == nil {
				w, err = backup.Continue(f, src.Head)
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
	expect(folder, src.Head) // if that fails, the next run tries again, and warns
	return readPoint(file)
}

// freeName is what a backup's file is called. Two snapshots have one time if a clock was set back,
// and a snapshot whose file is damaged is backed up again.
// It goes by the listing, which on SMB also has the deleted files that are still open.
func freeName(folder string, h *backup.Head, suffix string) (string, error) {
	entries, err := os.ReadDir(folder)
	name := stamp(h.Taken) + suffix
	for n := h.Number; slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == name }); n++ {
		name = fmt.Sprintf("%s-%d%s", stamp(h.Taken), n, suffix)
	}
	return filepath.Join(folder, name), err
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
// backup. Where the disk is full, nothing of it is left, so that others have room. The name must
// be free (B8).
func (d *Dir) whole(ctx context.Context, part, file string, write func(f *flow.Followed) error) error {
	f, err := os.OpenFile(part, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	var damage error
	w := flow.Follow(ctx, f, func(r io.Reader) error {
		_, err := backup.CheckRecords(r)
		return err
	})
	if err = write(w); err == nil {
		err, damage = w.Finish()
	} else {
		w.Abort()
	}
	// SMB renames no open file, and a share may report a failed write only now.
	if err = cmp.Or(err, f.Close()); noRoom(err) {
		return errors.Join(err, os.Remove(part))
	}
	if err != nil {
		return err
	}
	if damage != nil {
		return errors.Join(fmt.Errorf("%s failed verification after it was written; its drive may be failing: %w", part, damage), os.Remove(part))
	}
	if err := d.checkLease(ctx); err != nil {
		return err
	}
	if err := os.Rename(part, file); err != nil {
		return err
	}
	if info, err := os.Stat(file); err == nil {
		writeVerdict(file, info, nil)
	}
	return durable.SyncDir(filepath.Dir(file))
}
