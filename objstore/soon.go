package objstore

import (
	"sync/atomic"
	"time"
)

// The flush of a large write syncs the journal and the object's file. On ext4 that is three flushes
// of the drive in series, where the journal alone takes one. So a large write that its client
// expects to flush soon is journaled with its data, like a small one (rule 4, bench flush-128k).
//
// Only staging decides that, because the answer changes over time. Pressure, loading and room treat
// such a write as large, which it becomes again whenever pressure or room matter.

// SoonBytesMax is the size of the largest write for which a store heeds Entry.Soon.
const SoonBytesMax = 1 << 20

// bypassesJournal says whether an entry's data go to the object's file at once.
func (s *Store) bypassesJournal(e *Entry) bool {
	return e.Kind == KindWrite && s.Large(len(e.Data)) && !(e.Soon && s.mayWriteTwice(len(e.Data)))
}

// mayWriteTwice says whether the journal should take a large write, which the checkpoint then has
// to write again.
func (s *Store) mayWriteTwice(n int) bool {
	if int64(n) > min(SoonBytesMax, s.journal.segBytes/2) || s.sync.floor.get() < s.cfg.SlowSync || s.Space().scarce() {
		return false
	}
	p := s.Pressure()
	return p == Pressure{} || p.Bulk // a turn of the small flushes says nothing about the journal
}

// syncFloor estimates the time that a sync of the journal takes however little it covers. It falls
// at once and rises gradually, since a sync beside other work takes longer.
type syncFloor struct {
	nanos   atomic.Int64
	written int64 // bytes of the journal at the last sync; guarded by syncer.journal
}

func (f *syncFloor) get() time.Duration { return time.Duration(f.nanos.Load()) }

// measured allows for the transfer of the data at 1 GB/s. Otherwise the journaled writes themselves
// would make a fast drive look slow. The time of a large sync is mostly transfer, at a speed that
// is not known, so it cannot raise the estimate.
func (f *syncFloor) measured(took time.Duration, written int64) {
	sample, old := max(0, int64(took)-(written-f.written)), f.nanos.Load()
	if written-f.written > journalSyncBytes {
		sample = min(sample, old)
	}
	f.written = written
	f.nanos.Store(min(sample, old+(sample-old)/speedParts))
}
