package monitor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/load"
)

// Every node measures its own drives, and load.Drive judges each against its peers: drives of its
// class on other file systems. The node asks other nodes for their figures only while one of its
// drives is a suspect.
const (
	driveInterval = 5 * time.Second
	peersAsked    = 8 // nodes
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

// driveHistory is the recent past of one drive.
type driveHistory struct {
	load.Drive
	slow *manage.SlowDrive // nil: it is not avoided
}

func (h *driveHistory) add(now time.Time, d DriveMeter) {
	h.Sample(now, load.DriveTimes(d.Times), d.Filling)
}

func (h *driveHistory) latency() (l manage.Latency) {
	l.Sync, l.Read = h.Latency()
	return l
}

// judge compares drive d, whose history this is, with all drives that are known.
func (h *driveHistory) judge(d manage.Disk, all []manage.Disk) *manage.SlowDrive {
	var syncs, reads []time.Duration
	for _, peer := range all {
		if peer.ID != d.ID && peer.Class == d.Class && peer.Fault == "" && (d.FileSystem == "" || peer.FileSystem != d.FileSystem) {
			syncs, reads = append(syncs, peer.Latency.Sync), append(reads, peer.Latency.Read)
		}
	}
	v := h.Judge(syncs, reads)
	if v == (load.Verdict{}) {
		return nil
	}
	return &manage.SlowDrive{Path: d.Path, Call: v.Call, Latency: v.Latency, Peers: v.Peers, Errors: v.Errors}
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
			h = &driveHistory{Drive: load.NewDrive(load.DriveTimes(d.Times))}
		}
		h.add(time.Now(), d)
		drives[d.ID], suspect = h, suspect || h.Suspect()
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
