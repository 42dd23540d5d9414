package monitor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// Every node measures its own drives. A busy cluster is slow everywhere, so a drive is judged only
// against its peers: drives of its class on other file systems. The node asks other nodes for their
// figures only while one of its drives takes longer than slowFloor.
const (
	driveInterval = 5 * time.Second
	// A drive's latency is the median of the means of its last intervals with calls. One burst
	// does not change it.
	intervalsKept  = 5
	intervalsLeast = 3
	intervalAgeMax = 10 * time.Minute

	slowFloor  = 20 * time.Millisecond // a drive that is faster is never slow
	slowFactor = 5                     // times the median of its peers; it recovers at half of both
	peersAsked = 8                     // nodes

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

// DriveMeter is what a node measures of one drive.
type DriveMeter struct {
	ID    string
	Times DriveTimes
	// Filling says that the cluster copies data to it, which says nothing about its health.
	Filling bool
	Avoid   func(bool) // has reads and primaries leave it, or return
}

// interval is the mean latency, or the number of errors, in one driveInterval.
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

// driveHistory is the recent past of one drive.
type driveHistory struct {
	last                 DriveTimes
	syncs, reads, errors intervals
	slow                 *manage.SlowDrive // nil: it is not avoided
}

func (h *driveHistory) add(now time.Time, d DriveMeter) {
	t, was := d.Times, h.last
	h.last = t
	if !d.Filling {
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

func (h *driveHistory) latency() manage.Latency {
	return manage.Latency{Sync: h.syncs.latency(), Read: h.reads.latency()}
}

// suspect reports that the drive has to be compared with its peers.
func (h *driveHistory) suspect() bool {
	l := h.latency()
	return h.slow != nil || max(l.Sync, l.Read) >= slowFloor || len(h.errors) >= errorIntervals
}

// judge compares drive d, whose history this is, with all drives that are known.
func (h *driveHistory) judge(d manage.Disk, all []manage.Disk) *manage.SlowDrive {
	verdict := manage.SlowDrive{Path: d.Path}
	if len(h.errors) >= errorIntervals {
		for _, i := range h.errors {
			verdict.Errors += int(i.value)
		}
	}
	var syncs, reads []time.Duration
	for _, peer := range all {
		if peer.ID != d.ID && peer.Class == d.Class && peer.Fault == "" && (d.FileSystem == "" || peer.FileSystem != d.FileSystem) {
			syncs, reads = append(syncs, peer.Latency.Sync), append(reads, peer.Latency.Read)
		}
	}
	compare := func(call string, own time.Duration, peers []time.Duration) {
		if peers = slices.DeleteFunc(peers, func(t time.Duration) bool { return t == 0 }); len(peers) == 0 {
			return
		}
		limit := max(slowFloor, slowFactor*median(peers))
		if h.slow != nil && h.slow.Call != "" {
			limit /= 2
		}
		if own >= limit && own > verdict.Latency {
			verdict.Call, verdict.Latency, verdict.Peers = call, own, median(peers)
		}
	}
	compare("sync", h.syncs.latency(), syncs)
	compare("read", h.reads.latency(), reads)
	if verdict.Call == "" && verdict.Errors == 0 {
		return nil
	}
	return &verdict
}

// driveWatch holds the histories of this node's drives.
type driveWatch struct {
	mu     sync.Mutex
	drives map[string]*driveHistory // by id
}

// sample ends an interval, and reports whether any drive has to be judged.
func (w *driveWatch) sample(meters []DriveMeter) (suspect bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	drives := map[string]*driveHistory{}
	for _, d := range meters {
		h := w.drives[d.ID]
		if h == nil {
			h = &driveHistory{last: d.Times}
		}
		h.add(time.Now(), d)
		drives[d.ID], suspect = h, suspect || h.suspect()
	}
	w.drives = drives
	return suspect
}

// describe adds latencies and verdicts to a node's report.
func (w *driveWatch) describe(self *manage.Self) {
	w.mu.Lock()
	defer w.mu.Unlock()
	self.Disks = slices.Clone(self.Disks)
	for i, d := range self.Disks {
		if h := w.drives[d.ID]; h != nil {
			if self.Disks[i].Latency = h.latency(); h.slow != nil {
				self.SlowDrives = append(self.SlowDrives, *h.slow)
			}
		}
	}
}

// watchDrives runs until ctx ends.
func (s *Monitor) watchDrives(ctx context.Context) {
	for s.cfg.Drives != nil {
		select {
		case <-beat.After(driveInterval):
		case <-ctx.Done():
			return
		}
		if meters := s.cfg.Drives(); s.drives.sample(meters) {
			s.judgeDrives(ctx, meters)
		}
	}
}

func (s *Monitor) judgeDrives(ctx context.Context, meters []DriveMeter) {
	own := s.Self().Disks
	all := slices.Concat(own, s.peerDrives(ctx, own))
	s.drives.mu.Lock()
	defer s.drives.mu.Unlock()
	for _, meter := range meters {
		i := slices.IndexFunc(own, func(d manage.Disk) bool { return d.ID == meter.ID })
		if i < 0 {
			continue
		}
		h := s.drives.drives[meter.ID]
		verdict := h.judge(own[i], all)
		switch {
		case verdict != nil && h.slow == nil:
			s.cfg.Log.Warn("a drive is slow or failing; reads and primaries avoid it", "dir", verdict.Path, "latency", verdict.Latency,
				"peers", verdict.Peers, "errors", verdict.Errors, "next", health.ForSlowDrive)
		case verdict == nil && h.slow != nil:
			s.cfg.Log.Info("a slow drive has recovered", "dir", own[i].Path)
		}
		h.slow = verdict
		meter.Avoid(verdict != nil)
	}
}

// peerDrives asks some other nodes that have drives of the same classes.
func (s *Monitor) peerDrives(ctx context.Context, own []manage.Disk) (list []manage.Disk) {
	m := s.node.Map()
	nodes := slices.DeleteFunc(NodesOf(m), func(n manage.Node) bool {
		x := m.Node(n.ID)
		return n.ID == s.node.ID() || !x.Up || !slices.ContainsFunc(own, func(d manage.Disk) bool { return x.Capacity(d.Class) > 0 })
	})
	nodes = nodes[:min(len(nodes), peersAsked)]
	s.Ask(ctx, nodes)
	for _, n := range nodes {
		if n.Self != nil {
			list = append(list, n.Self.Disks...)
		}
	}
	return list
}
