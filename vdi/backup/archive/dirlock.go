package archive

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
)

// One run at a time writes to a directory. On a local file system, flock on idFile ensures that.
// On a share, flock may be refused, be unknown to other hosts (nolock, nobrl), or get lost with the
// connection. There a run also takes a lease as in a bucket (B3), which needs only files.

// leaseFolder begins with a dot, so it is no VDI's folder.
const leaseFolder = ".runs"

// exclude keeps other runs out until Close.
func (d *Dir) exclude(ctx context.Context, warn func(string)) error {
	refused := unix.Flock(int(d.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if refused == unix.EWOULDBLOCK || refused == unix.EACCES { // the second is SMB's answer
		return fmt.Errorf("%s: %w", d.path, ErrBusy)
	}
	if refused == nil && !d.shared() {
		return nil
	}
	folder := filepath.Join(d.path, leaseFolder)
	err := os.MkdirAll(folder, 0o700)
	if err == nil {
		d.lease, err = bucket.TakeLease(ctx, dirstore.New(folder), warn)
	}
	switch {
	case noRoom(err) && refused == nil: // only a run can make room
		return nil
	case errors.Is(err, ErrBusy):
		return fmt.Errorf("%s: %w", d.path, err)
	}
	return fullDisk(d.path, err)
}

// shared reports whether other hosts may write to the directory. On the file server itself, only
// their leaseFolder shows that.
func (d *Dir) shared() bool {
	switch fileSystem(d.path) {
	case unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC, unix.V9FS_MAGIC:
		return true
	}
	_, err := os.Stat(filepath.Join(d.path, leaseFolder))
	return err == nil
}

// OnSMB reports whether a path is on an SMB share.
func OnSMB(path string) bool {
	kind := fileSystem(path)
	return kind == unix.CIFS_SUPER_MAGIC || kind == unix.SMB2_SUPER_MAGIC
}

// fileSystem returns 0 if it cannot tell.
func fileSystem(path string) uint32 {
	var fs unix.Statfs_t
	unix.Statfs(path, &fs)
	return uint32(fs.Type)
}

// checkLease fails if another run has taken this one for dead. It precedes each step that adds or
// deletes a backup.
func (d *Dir) checkLease(ctx context.Context) error {
	if d.lease == nil {
		return nil
	}
	return d.lease.Check(ctx)
}

// Close lets others write.
func (d *Dir) Close() error {
	if d.lease != nil {
		d.lease.Release(context.Background()) // otherwise it expires
	}
	if d.lock == nil {
		return nil
	}
	return d.lock.Close()
}
