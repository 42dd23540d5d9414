package objstore

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"
)

// disk is the state of the disk that a store is on. Whoever wants to know it asks here.
//
//	replaying ──▶ settling ──▶ open ──▶ closing ──▶ closed
//	    └────────────┴──────────┴──────────┴──────▶ failed
//
// Closed and failed are final for a Store; its directory may be opened again (release.go). A disk
// that is open may also be
//
//	late       a call to it has not come back for long (watch.go)
//	waiting    writes find no room in files that have their space (room.go)
//	stuck      the last checkpoint found no room for what the journal holds
//	near full, or full (space.go)
type disk struct {
	dir   string
	log   *slog.Logger
	watch *watch

	phase    atomic.Uint32             // a diskPhase
	ending   atomic.Pointer[error]     // why it takes no more calls; nil: it does
	ended    chan struct{}             // closed with that
	onFail   func(error)               // wakes those who wait for the disk
	waiting  atomic.Int64              // since when writes wait for room, UnixNano; 0: none does
	shortage atomic.Pointer[time.Time] // when one was logged last
	stuck    atomic.Bool
	nearFull atomic.Bool
	full     atomic.Bool
}

type diskPhase = uint32

const (
	diskOpen      diskPhase = iota
	diskReplaying           // Open reads the journal; only its workers run
	diskSettling            // Open checkpoints what it replayed; likewise
	diskClosing             // Close has begun
)

func newDisk(cfg *Config, onFail func(error)) *disk {
	d := &disk{dir: cfg.Dir, log: cfg.Logger, ended: make(chan struct{}), onFail: onFail}
	d.watch = newWatch(d, cfg)
	return d
}

// Err is the error that ended the disk, if one did (rule 8).
func (s *Store) Err() error { return s.disk.err() }

func (d *disk) err() error {
	if p := d.ending.Load(); p != nil {
		return *p
	}
	return nil
}

// errHang is a vfs.Timeout.
var errHang error = hangError{}

type hangError struct{}

func (hangError) Error() string { return "no answer in time" }
func (hangError) Unwrap() error { return os.ErrDeadlineExceeded }

// fail ends the disk: a write or a sync that failed is never tried again as
// if it might succeed. It returns the error that every call fails with from then on.
func (d *disk) fail(what string, cause error) error {
	err := fmt.Errorf("%w: %s: %w", ErrDiskFailed, what, cause)
	if errors.Is(cause, ErrDiskFailed) || errors.Is(cause, ErrClosed) {
		err = cause
	}
	if d.end(err) {
		d.log.Error("drive failed", "dir", d.dir, "doing", what, "error", cause, "next", "check this drive: `sheep node disk list`, `dmesg`")
		go d.onFail(err)
	}
	return d.err()
}

// close has every call fail from now on, but for those that Close makes.
func (d *disk) close() { d.end(ErrClosed) }

// end says whether this error is the one that ended the disk.
func (d *disk) end(err error) bool {
	first := d.ending.CompareAndSwap(nil, &err)
	if first {
		d.watch.failed.Store(!errors.Is(err, ErrClosed))
		close(d.ended)
	}
	return first
}

func (d *disk) closing() bool { return d.phase.Load() == diskClosing }

// Late says for how long a call to the disk has been late without ending it (Config.MayEnd), or
// writes have waited for room that they should not need. 0: nothing is late.
func (s *Store) Late() time.Duration {
	late := s.disk.watch.lateFor()
	if d := s.disk.waits(); d > roomLate {
		late = max(late, d)
	}
	return late
}

// noteSpace tells when a disk fills up, and when there is room again.
func (d *disk) noteSpace(v Space) {
	if d.nearFull.Swap(v.NearFull) != v.NearFull {
		if v.NearFull {
			d.log.Warn("drive is nearly full", "dir", d.dir, "free", v.Free, "of", v.Total, "inodes", v.InodesFree,
				"next", "delete VDIs or snapshots, or run `sheep node disk add`")
		} else {
			d.log.Info("drive has free space again", "dir", d.dir, "free", v.Free, "of", v.Total, "inodes", v.InodesFree)
		}
	}
	if d.full.Swap(v.Full) != v.Full {
		if v.Full {
			d.log.Warn("drive is full: writes are refused", "dir", d.dir, "free", v.Free, "inodes", v.InodesFree,
				"next", "delete VDIs or snapshots, or run `sheep node disk add`")
		} else {
			d.log.Info("drive accepts writes again", "dir", d.dir, "free", v.Free, "inodes", v.InodesFree)
		}
	}
}
