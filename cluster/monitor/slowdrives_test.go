package monitor

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func TestJudgeDrive(t *testing.T) {
	const ms = time.Millisecond
	own := manage.Disk{ID: "own", Class: "ssd", FileSystem: "a"}
	peer := func(class, fs string, sync time.Duration) manage.Disk {
		return manage.Disk{ID: "peer", Class: class, FileSystem: fs, Latency: manage.Latency{Sync: sync}}
	}
	fast := []manage.Disk{peer("ssd", "b", 2*ms), peer("ssd", "c", 3*ms)}
	for _, c := range []struct {
		name    string
		syncs   []time.Duration // one for each interval
		errors  int64           // in each interval
		filling bool
		peers   []manage.Disk
		want    bool
	}{
		{name: "slow", syncs: []time.Duration{90, 80, 85}, peers: fast, want: true},
		{name: "too few intervals", syncs: []time.Duration{90, 80}, peers: fast},
		{name: "a burst", syncs: []time.Duration{2, 900, 900, 2, 2}, peers: fast},
		{name: "below the floor", syncs: []time.Duration{15, 15, 15}, peers: fast},
		{name: "being filled", syncs: []time.Duration{90, 80, 85}, peers: fast, filling: true},
		{name: "all are busy", syncs: []time.Duration{90, 80, 85}, peers: []manage.Disk{peer("ssd", "b", 40*ms)}},
		{name: "another class", syncs: []time.Duration{90, 80, 85}, peers: []manage.Disk{peer("nvme", "b", ms)}},
		{name: "the same file system", syncs: []time.Duration{90, 80, 85}, peers: []manage.Disk{peer("ssd", "a", ms)}},
		{name: "read errors", syncs: []time.Duration{2, 2, 2}, errors: 1, want: true},
		{name: "errors at one time", syncs: []time.Duration{2}, errors: 100},
	} {
		h, meter, now := new(driveHistory), DriveMeter{Filling: c.filling}, time.Now()
		for _, took := range c.syncs {
			meter.Times.Syncs++
			meter.Times.SyncTime += took * ms
			meter.Times.ReadErrors += c.errors
			h.add(now, meter)
		}
		if got := h.judge(own, c.peers); (got != nil) != c.want || c.want && !h.Suspect() {
			t.Errorf("%s: %+v", c.name, got)
		}
		if h.add(now.Add(2*time.Hour), meter); h.judge(own, c.peers) != nil {
			t.Errorf("%s: old measurements still count", c.name)
		}
	}
}
