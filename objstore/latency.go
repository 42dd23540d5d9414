package objstore

import (
	"errors"
	"sync/atomic"
	"syscall"
	"time"
)

// DriveTimes says how long the drive's own calls have taken since the store was opened, without
// the time that requests queue in the store. Reads that never wait for the drive are left out.
type DriveTimes struct {
	Syncs, Reads       int64
	SyncTime, ReadTime time.Duration
	ReadErrors         int64 // EIO
}

// callTimer sums the durations of one kind of call.
type callTimer struct{ count, nanos, failed atomic.Int64 }

func (t *callTimer) done(began time.Time, err error) {
	t.nanos.Add(int64(time.Since(began)))
	t.count.Add(1)
	if err != nil && errors.Is(err, syscall.EIO) {
		t.failed.Add(1)
	}
}

// driveTimers is the part of a watch that measures its drive.
type driveTimers struct {
	syncs, reads callTimer
	slow         atomic.Bool
}

// DriveTimes returns the sums so far.
func (s *Store) DriveTimes() DriveTimes {
	t := &s.disk.watch.timers
	return DriveTimes{
		Syncs: t.syncs.count.Load(), SyncTime: time.Duration(t.syncs.nanos.Load()),
		Reads: t.reads.count.Load(), ReadTime: time.Duration(t.reads.nanos.Load()), ReadErrors: t.reads.failed.Load(),
	}
}

// SetSlow records that the drive is much slower than its peers, or is no longer. The store cannot
// judge that, and does not act on it; its users do.
func (s *Store) SetSlow(slow bool) { s.disk.watch.timers.slow.Store(slow) }

// Slow returns what SetSlow recorded.
func (s *Store) Slow() bool { return s.disk.watch.timers.slow.Load() }
