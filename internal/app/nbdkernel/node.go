package nbdkernel

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"time"

	"golang.org/x/sys/unix"
)

// openTime is how long an open may take. The kernel first checks whether somebody has the device
// exclusively. The first open then reads the partition table, which waits while nobody serves it.
const openTime = 3 * time.Second

// opened is the result of an open.
type opened struct {
	f   *os.File
	err error
}

// opening begins to open a node of /dev for reading. A writer's close would make udev remove the
// partitions and add them again.
func (v *view) opening(name string, flags int) <-chan opened {
	result, dev := make(chan opened, 1), int(v.dev.Fd())
	go func() {
		fd, err := unix.Openat(dev, name, unix.O_RDONLY|unix.O_CLOEXEC|flags, 0)
		if err != nil {
			result <- opened{err: fmt.Errorf("open /dev/%s: %w", name, err)}
			return
		}
		result <- opened{f: os.NewFile(uintptr(fd), "/dev/"+name)}
	}()
	return result
}

// open opens a node of /dev, or fails with os.ErrDeadlineExceeded after openTime. Such an open ends
// when the device is served, or detached.
func (v *view) open(name string, flags int) (*os.File, error) {
	result := v.opening(name, flags)
	select {
	case o := <-result:
		return o.f, o.err
	case <-time.After(openTime):
		go func() { (<-result).f.Close() }()
		return nil, os.ErrDeadlineExceeded
	}
}

// rescan makes the nodes of a device's partitions appear or disappear: Linux looks for partitions
// at the first open after a change. The channel is closed when that is done, or has failed.
func (v *view) rescan(index int) <-chan struct{} {
	done, result := make(chan struct{}), v.opening(blockName(index), 0)
	go func() {
		defer close(done)
		(<-result).f.Close()
	}()
	return done
}

// writeBack writes the pages that Linux has cached for a device and its partitions. Linux does that
// at the last close, which is udev's if udev had the device open when its writer ended. The server
// flushes the VDI when it closes it.
func (v *view) writeBack(ctx context.Context, index int) (err error) {
	disk := blockName(index)
	for _, dir := range append(v.partitions(disk), disk) {
		node, result := v.opening(path.Base(dir), 0), make(chan error, 1)
		go func() { result <- writeAndClose(<-node) }()
		select {
		case failed := <-result:
			err = errors.Join(err, failed)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return err
}

func writeAndClose(node opened) error {
	if node.err != nil {
		return nil // udev has removed the partition, or this container lacks its node
	}
	defer node.f.Close()
	return unix.SyncFileRange(int(node.f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
}
