package load

import (
	"slices"
	"time"
)

const (
	// A drive's latency is the median of the means of its last intervals with calls. One burst
	// does not change it.
	intervalsKept  = 5
	intervalsLeast = 3
	intervalAgeMax = 10 * time.Minute

	slowFloor  = 20 * time.Millisecond // a drive that is faster is never slow
	slowFactor = 5                     // times the median of its peers; it recovers at half of both

	// A drive is failing if reads failed in so many intervals within errorAgeMax.
	errorIntervals = 3
	errorAgeMax    = time.Hour
)

// DriveTimes are the running sums of one drive's calls.
type DriveTimes struct {
	Syncs, Reads       int64
	SyncTime, ReadTime time.Duration
	ReadErrors         int64
}

// interval is the mean latency, or the number of errors, between two samples.
type interval struct {
	end   time.Time
	value int64
}

type intervals []interval

func (list *intervals) expire(before time.Time) {
	*list = slices.DeleteFunc(*list, func(i interval) bool { return i.end.Before(before) })
}

func (list *intervals) addMean(now time.Time, calls int64, took time.Duration) {
	if calls > 0 {
		*list = append((*list)[max(0, len(*list)-intervalsKept+1):], interval{now, max(1, int64(took)/calls)})
	}
}

func (list intervals) latency() time.Duration {
	if len(list) < intervalsLeast {
		return 0
	}
	var means []time.Duration
	for _, i := range list {
		means = append(means, time.Duration(i.value))
	}
	return median(means)
}

// median is the lower one of an even number.
func median(list []time.Duration) time.Duration {
	slices.Sort(list)
	return list[(len(list)-1)/2]
}

// Drive is the recent past of one drive. A busy cluster is slow everywhere, so a drive is judged
// only against its peers. The caller serializes its use.
type Drive struct {
	last                 DriveTimes
	syncs, reads, errors intervals
	verdict              Verdict // the last one
}

// Verdict says what is wrong with a drive. It is zero if nothing is.
type Verdict struct {
	Call           string        // "sync" or "read", if these are slow
	Latency, Peers time.Duration // of that call: on this drive, and the median of its peers
	Errors         int           // reads that failed, if they keep failing
}

// NewDrive returns a drive whose calls so far do not count.
func NewDrive(t DriveTimes) Drive { return Drive{last: t} }

// Sample ends an interval. filling says that the cluster copies data to the drive, which makes any
// drive slow.
func (h *Drive) Sample(now time.Time, t DriveTimes, filling bool) {
	was := h.last
	h.last = t
	if !filling {
		h.syncs.addMean(now, t.Syncs-was.Syncs, t.SyncTime-was.SyncTime)
		h.reads.addMean(now, t.Reads-was.Reads, t.ReadTime-was.ReadTime)
	}
	if n := t.ReadErrors - was.ReadErrors; n > 0 {
		h.errors = append(h.errors, interval{now, n})
	}
	h.syncs.expire(now.Add(-intervalAgeMax))
	h.reads.expire(now.Add(-intervalAgeMax))
	h.errors.expire(now.Add(-errorAgeMax))
}

// Latency returns what syncs and reads take; 0: it is not known.
func (h *Drive) Latency() (sync, read time.Duration) { return h.syncs.latency(), h.reads.latency() }

// Suspect reports that the drive has to be compared with its peers.
func (h *Drive) Suspect() bool {
	sync, read := h.Latency()
	return h.verdict != Verdict{} || max(sync, read) >= slowFloor || len(h.errors) >= errorIntervals
}

// Judge compares the drive with the latencies of its peers. It changes the two lists.
func (h *Drive) Judge(syncs, reads []time.Duration) (verdict Verdict) {
	if len(h.errors) >= errorIntervals {
		for _, i := range h.errors {
			verdict.Errors += int(i.value)
		}
	}
	compare := func(call string, own time.Duration, peers []time.Duration) {
		if peers = slices.DeleteFunc(peers, func(t time.Duration) bool { return t == 0 }); len(peers) == 0 {
			return
		}
		limit := max(slowFloor, slowFactor*median(peers))
		if h.verdict.Call != "" {
			limit /= 2
		}
		if own >= limit && own > verdict.Latency {
			verdict.Call, verdict.Latency, verdict.Peers = call, own, median(peers)
		}
	}
	compare("sync", h.syncs.latency(), syncs)
	compare("read", h.reads.latency(), reads)
	h.verdict = verdict
	return verdict
}
