package consensus

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

// Raft does not survive a store that refuses a write: it panics, or goes on with a wrong idea of
// its own log. So a write that finds no room on the file system waits here and is tried again until
// there is room. Raft's main goroutine waits with it. The watchdog treats that like a disk that
// hangs: the node's raft connections are cut, and another node leads.
//
// It rarely comes to that, since the log's file has a reserve: pages that were written once and are
// free. On a full file system the log lives on these. The reserve is filled up again whenever there
// is room. Btrfs, which copies on write, is asked to write over this file in place.
const (
	reserveBytes = 8 << 20
	// The reserve is filled up when less than half of it is left.
	reservePeriod = 5 * time.Second
	// roomPeriod is how often a write that waits is tried again.
	roomPeriod = 250 * time.Millisecond
)

// noRoom says that a write found no space, or a quota used up. bbolt wraps some of these errors as
// text. A sync that failed is another matter, whatever it says: what it was to write may be lost.
// bbolt alone returns that error bare.
func noRoom(err error) bool {
	if _, bare := err.(syscall.Errno); err == nil || bare {
		return false
	}
	for _, no := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT} {
		if errors.Is(err, no) || strings.HasSuffix(err.Error(), no.Error()) {
			return true
		}
	}
	return false
}

// typed has an error of which only the text says that there is no room say it to errors.Is as well.
func typed(err error) error {
	if noRoom(err) && !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w: %w", err, syscall.ENOSPC)
	}
	return err
}

// Room says how the cluster's log is off for space.
type Room struct {
	Dir     string
	Full    bool          // its file system has no room; the log lives on its reserve
	Waiting time.Duration // how long a write of the log has waited for room; 0: none waits
}

// room is where writes wait.
type room struct {
	dir     string
	log     *slog.Logger
	closing <-chan struct{}

	mu      sync.Mutex // guards what follows
	full    bool       // the reserve could not be filled up
	waiting int
	since   time.Time // when the first of those who wait began
}

// until tries f again until it does not fail for want of room; err is what it said first. When this
// node's raft is closed meanwhile, the goroutine ends: raft would take an error for a reason to
// panic, and success for a vote that is on the disk.
func (r *room) until(err error, f func() error) error {
	r.begin(err)
	defer r.end()
	for noRoom(err) {
		select {
		case <-time.After(roomPeriod):
		case <-r.closing:
			runtime.Goexit()
		}
		err = f()
	}
	return err
}

func (r *room) begin(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting++; r.waiting == 1 {
		r.since = time.Now()
		r.log.Error("no space for the raft log; this node does not vote until there is space", "dir", r.dir, "err", err,
			"next", "free space on that file system")
	}
}

func (r *room) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting--; r.waiting == 0 {
		r.log.Info("the raft log is writable again", "dir", r.dir, "waited", time.Since(r.since).Round(time.Millisecond))
	}
}

// filled notes how an attempt to fill up the reserve went.
func (r *room) filled(err error) {
	full := noRoom(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	if full == r.full {
		return
	}
	if r.full = full; full {
		r.log.Warn("the file system of the raft log is full; using the reserve", "dir", r.dir, "err", err,
			"next", "free space on that file system")
	} else {
		r.log.Info("the reserve of the raft log is restored", "dir", r.dir)
	}
}

func (r *room) state() Room {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := Room{Dir: r.dir, Full: r.full || r.waiting > 0}
	if r.waiting > 0 {
		s.Waiting = max(time.Since(r.since), 1)
	}
	return s
}

// Room says how this node's part of the cluster's log is off for space.
func (c *Consensus) Room() Room { return c.room.state() }

const nocowFlag = 0x800000 // FS_NOCOW_FL of linux/fs.h

// openInPlace opens the log's file, and has it written over in place (chattr +C) if it is new.
func openInPlace(name string, flag int, mode os.FileMode) (*os.File, error) {
	f, err := os.OpenFile(name, flag, mode)
	if err != nil {
		return nil, err
	}
	if st, err := f.Stat(); err == nil && st.Size() == 0 {
		if flags, err := unix.IoctlGetInt(int(f.Fd()), unix.FS_IOC_GETFLAGS); err == nil {
			_ = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, flags|nocowFlag)
		}
	}
	return f, nil
}

// fillReserve makes the log's file longer if less than half of its reserve is left, by a value that
// takes the pages and gives them back.
func fillReserve(s *store, d *directory) error {
	defer s.lock()()
	if st := d.db.Stats(); (st.FreePageN+st.PendingPageN)*os.Getpagesize() >= reserveBytes/2 {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(d.path, &fs); err == nil && int64(fs.Bavail)*fs.Bsize < 2*reserveBytes {
		return fmt.Errorf("restore the reserve of the raft log in %s: %w", d.path, syscall.ENOSPC)
	}
	if err := d.Commit(medium.Change{Key: medium.ReserveKey, Value: make([]byte, reserveBytes)}, *s.now.Load()); err != nil {
		return err
	}
	return d.Commit(medium.Change{Key: medium.ReserveKey}, *s.now.Load())
}

// keepReserve fills the reserve up when there is room.
func (c *Consensus) keepReserve(d *directory) {
	defer c.wg.Done()
	for {
		select {
		case <-c.closing:
			return
		case <-beat.After(reservePeriod):
			c.room.filled(fillReserve(c.logs, d))
		}
	}
}
