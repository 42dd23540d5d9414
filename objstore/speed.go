package objstore

import (
	"sync/atomic"
	"time"
)

// speed estimates how long the drive takes to sync writes. It sizes the work that is handed to the
// drive at once (rule 22): whatever else needs the drive, such as a flush or raft's log, waits
// behind that work.
//
// Work is counted in requests. A write that does not continue the previous one is a request, and so
// are requestBytes of data. Bytes alone would not do: a hard drive writes 16 MiB in 0.1 s or in
// 40 s, depending on the seeks.
//
// One goroutine at a time calls measured; all other methods may be called concurrently.
type speed struct {
	perRequest atomic.Int64  // time.Duration
	batch      atomic.Int64  // requests that one sync should cover at most
	fixed      time.Duration // what a sync takes however small it is; 0 until batches were smallest

	slowAt  atomic.Pointer[time.Time] // when a sync last took slowSync
	busyFor atomic.Int64              // time.Duration, from then on

	quick  int                       // syncs in a row that took less than quickSync
	calmAt atomic.Pointer[time.Time] // when calmSyncs of them had last ended
}

const (
	requestBytes = 512 << 10
	// A drive counts as a hard drive until it has been measured.
	firstPerRequest = 10 * time.Millisecond
	// A batch should take syncTarget. Where even the smallest batch is slow, because others use the
	// drive or the processors, smaller batches would only lose throughput. Then a batch may take
	// twice as long as the smallest one, up to syncTargetMax. Raft gives up on a drive after 2 s.
	syncTarget    = 400 * time.Millisecond
	syncTargetMax = time.Second
	batchMin      = 16
	// The estimate is a moving average in which a sync has one part in speedParts. A drive that
	// has not been slow lately may improve faster, by a factor of speedParts with each sync.
	speedParts = 4

	// A drive counts as busy after a sync that took slowSync. Each such sync prolongs that by
	// busyTimes its duration, up to busyTime. It also ends when calmSyncs in a row were quick.
	// Otherwise one large sync would cost every write of the next minute a hand-over to another
	// goroutine (bench --ring write-1).
	busyTimes = 15
	slowSync  = syncTarget / 2
	busyTime  = time.Minute
	quickSync = slowSync / 10
	calmSyncs = 64
	// A drive whose smallest syncs take this long stays busy for all of busyTime, and so until its
	// next checkpoint. The hand-over costs it nothing.
	seekingSync = 4 * time.Millisecond
)

func newSpeed() *speed {
	v := &speed{}
	v.set(firstPerRequest)
	return v
}

func (v *speed) set(perRequest time.Duration) {
	perRequest = max(perRequest, time.Microsecond)
	target := min(max(syncTarget, 2*v.fixed), syncTargetMax)
	v.perRequest.Store(int64(perRequest))
	v.batch.Store(max(batchMin, int64(target/perRequest)))
}

// measured updates the estimate after a sync.
func (v *speed) measured(requests int64, took time.Duration) {
	if took >= slowSync {
		now := time.Now()
		v.busyFor.Store(int64(min(v.busyLeft()+busyTimes*took, busyTime)))
		v.slowAt.Store(&now)
	}
	if v.quick++; took >= quickSync {
		v.quick = 0
	} else if v.quick == calmSyncs {
		now := time.Now()
		v.quick = 0
		v.calmAt.Store(&now)
	}
	if requests <= 0 {
		return
	}
	old, sample := v.timeFor(1), took/time.Duration(requests)
	if requests < batchMin && sample > old {
		return // the time of a small sync is mostly overhead
	}
	if v.batch.Load() == batchMin || took < v.fixed {
		v.fixed = took
	}
	if sample < old && !v.slowLately() {
		v.set(max(sample, old/speedParts))
		return
	}
	v.set(old + (sample-old)/speedParts)
}

func (v *speed) slowLately() bool {
	at := v.slowAt.Load()
	return at != nil && time.Since(*at) < busyTime
}

// busyLeft is how much longer the slow syncs make the drive busy.
func (v *speed) busyLeft() time.Duration {
	at := v.slowAt.Load()
	if at == nil {
		return 0
	}
	return max(0, time.Duration(v.busyFor.Load())-time.Since(*at))
}

// Busy says that syncs have been slow lately. The file system may then stall any write for seconds,
// so a goroutine that must stay responsive should leave Commit to another one.
func (s *Store) Busy() bool {
	calm, seeks := s.sync.speed.calmAt.Load(), s.sync.floor.get() >= seekingSync
	for _, v := range [2]*speed{s.sync.speed, s.checkpoints.speed} {
		if at := v.slowAt.Load(); at != nil && (calm == nil || at.After(*calm)) && (v.busyLeft() > 0 || seeks && v.slowLately()) {
			return true
		}
	}
	return false
}

// timeFor is how long the drive needs for so many requests.
func (v *speed) timeFor(requests int64) time.Duration {
	return time.Duration(requests * v.perRequest.Load())
}
