package objstore

import (
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A journal's segment has its space, and yet writing to it may find none: a
// file system that copies on write needs some for an overwrite, and so does one
// on a thinly provisioned device. That is no failure of the disk. Whoever
// commits waits then, and all that goes to this disk with him, until there is
// room. Reads go on. But the waiting holds up connections that other disks need
// too, so the disk ends like one that hangs if Config.MayEnd allows it (R41).
//
// A queued write waits in the same way if another program took the space after it was submitted.
// Only reads of files with writes in the queue wait with it.
//
// A sync that finds no room is another matter: what it was to write may be gone
// from memory, too, so it ends the disk like any other that failed.

// roomPeriod is how often a write that waits for room is tried again.
const roomPeriod = 100 * time.Millisecond

// roomPatience is how long such a wait lasts before it may end the disk. Other nodes would soon
// take this one for silent.
const roomPatience = time.Second

// roomLate is how long such a wait may last before Late tells of it.
const roomLate = 2 * time.Second

// untilRoom makes a call again that found no room until it is not for want of
// room that it fails, or the store ends or is closed.
func (d *disk) untilRoom(what string, err error, call func() error) error {
	since := time.Now()
	defer d.waiting.Store(0)
	d.log.Error("the file system refuses writes although it reports free space; writes are waiting", "dir", d.dir, "doing", what, "error", err,
		"next", "free space on that file system")
	for vfs.NoRoom(err) && !d.closing() {
		d.waiting.CompareAndSwap(0, since.UnixNano()) // the journal and the write queue may both wait
		if mayEnd := d.watch.mayEnd; time.Since(since) >= roomPatience && mayEnd != nil && mayEnd() {
			return d.fail(what, err)
		}
		t := time.NewTimer(roomPeriod)
		select {
		case <-t.C:
		case <-d.ended:
			t.Stop()
			return d.err()
		}
		err = call()
	}
	if err == nil {
		d.log.Info("a drive has free space again; writes resumed", "dir", d.dir, "waited", time.Since(since).Round(time.Millisecond))
	}
	return err
}

// WaitsForRoom reports whether the file system refuses writes now.
func (s *Store) WaitsForRoom() bool { return s.disk.waits() > 0 }

// waits says for how long writes have waited so; 0: they do not.
func (d *disk) waits() time.Duration {
	if since := d.waiting.Load(); since != 0 {
		return max(time.Since(time.Unix(0, since)), 1)
	}
	return 0
}
