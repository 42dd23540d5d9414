package image

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// This file notices that an image changes while it is imported.

// stamp is the last time at which one of the image's regular files was modified, in seconds and
// their fraction. It is "" if there are none.
func (im *Image) stamp() (string, error) {
	var last time.Time
	for _, f := range im.parts {
		info, err := f.Stat()
		if err != nil {
			return "", err
		}
		if info.Mode().IsRegular() && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	if last.IsZero() {
		return "", nil
	}
	return fmt.Sprintf("%d.%09d", last.Unix(), last.Nanosecond()), nil
}

// watch makes f the image's first part.
func (im *Image) watch(f *os.File) (err error) {
	im.parts = []*os.File{f}
	im.firstStamp, err = im.stamp()
	return err
}

// checkStamp fails if a file of the image was modified since it was opened.
func (im *Image) checkStamp() error {
	now, err := im.stamp()
	if err == nil && now != im.firstStamp {
		err = fmt.Errorf("%w: it was modified", fill.ErrChanged)
	}
	return err
}

// unchanged calls read, and then fails if the image has changed meanwhile.
func (im *Image) unchanged(ctx context.Context, read func() error) error {
	before := im.fingerprint(ctx)
	if err := read(); err != nil {
		return err
	}
	err := bound(ctx, func(context.Context) error { return im.checkStamp() })
	if err == nil && before != nil {
		if after := im.fingerprint(ctx); after != nil {
			err = before.Compare(after)
		}
	}
	if errors.Is(err, fill.ErrChanged) {
		return fmt.Errorf("%w; stop its guest, or import a snapshot of it", err)
	}
	return err
}

// fingerprint returns that of a device or an NBD export, which have no time of modification. It is
// nil for other images, and if it cannot be read.
func (im *Image) fingerprint(ctx context.Context) *fill.Fingerprint {
	if im.firstStamp != "" || im.File == nil && !Remote(im.path) {
		return nil
	}
	d, err := im.openDisk(ctx)
	if err != nil {
		return nil
	}
	defer d.Close() // a server may take only one client
	f, err := fill.TakeFingerprint(ctx, d)
	if err != nil {
		return nil
	}
	return f
}

// qemuWrites reports whether a QEMU has the file or device open for writing. QEMU shows that by a
// lock on one byte.
func qemuWrites(f *os.File) bool {
	const writeLockByte = 101
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: writeLockByte, Len: 1}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// InUse returns a reason for doubt if a file or device may change while it is read, or lacks what
// its file system has cached, and "" otherwise. qemu-img refuses the image of a running QEMU by
// itself, but it does not read raw ones or standard input.
func InUse(f *os.File) string {
	const consequence = ", so the VDI may get an inconsistent disk: "
	info, err := f.Stat()
	switch {
	case err != nil || sequential(info):
	case qemuWrites(f):
		return "a running QEMU writes the image" + consequence + "stop its guest, or use a snapshot"
	case info.Mode().Type() == os.ModeDevice && claimed(f.Name()):
		return "the device is mounted or in use" + consequence + "unmount it, or use a snapshot"
	case info.Mode().IsRegular() && slices.ContainsFunc(writableLoops(f), claimed):
		return "the image is mounted through a loop device" + consequence + "unmount it"
	}
	return ""
}

// claimed reports whether a file system, LVM or RAID holds a device or one of its partitions.
func claimed(device string) bool {
	exclusive, err := os.OpenFile(device, os.O_RDONLY|os.O_EXCL, 0)
	if err == nil {
		exclusive.Close()
	}
	return errors.Is(err, syscall.EBUSY)
}

// writableLoops returns the loop devices through which a file can be written. It compares names,
// because the file of another loop device may be on a dead server.
func writableLoops(f *os.File) (devices []string) {
	path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", f.Fd()))
	if err != nil {
		return nil
	}
	dirs, _ := filepath.Glob("/sys/block/loop*")
	for _, dir := range dirs {
		backing, _ := os.ReadFile(dir + "/loop/backing_file")
		readOnly, _ := os.ReadFile(dir + "/ro")
		if string(backing) == path+"\n" && string(readOnly) == "0\n" {
			devices = append(devices, "/dev/"+filepath.Base(dir))
		}
	}
	return devices
}
