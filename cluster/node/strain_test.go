package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

func TestOnlyLastingPacketLossCounts(t *testing.T) {
	for name, x := range map[string]struct {
		lost []uint32 // of 200 segments in each period
		want float64
	}{
		"steady":    {[]uint32{10, 10, 10, 10}, 0.05},
		"one burst": {[]uint32{0, 0, 0, 0, 0, 0, 0, 150}, 0},
		"too few":   {[]uint32{1, 1, 1, 1, 1, 1, 1, 1}, 0},
		"over":      {[]uint32{20, 20, 20, 20, 20, 0, 0, 0}, 0},
	} {
		var periods []map[string]wire.Segments
		for _, lost := range x.lost {
			periods = append(periods, map[string]wire.Segments{"b": {Sent: 200, Lost: lost}})
		}
		if got := lossTo(periods, "b"); got != x.want {
			t.Errorf("%s: the loss is %v, want %v", name, got, x.want)
		}
	}
}

func TestEarlierTrafficHidesNoPacketLoss(t *testing.T) {
	heavy, lossy := map[string]wire.Segments{"b": {Sent: 20000, Lost: 3}}, map[string]wire.Segments{"b": {Sent: 200, Lost: 10}}
	periods := []map[string]wire.Segments{heavy, heavy, heavy, heavy, lossy, lossy, lossy, lossy}
	if early, now := lossTo(periods[:7], "b"), lossTo(periods, "b"); early != 0 || now != 0.05 {
		t.Errorf("the loss is %v after three periods, and %v after four", early, now)
	}
}

func TestR38RestDoublesOnlyAfterItHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const s = time.Second
		var e expiries
		for i, step := range []struct{ after, rest time.Duration }{
			{0, 0}, {16 * s, 0}, {16 * s, 10 * s}, {16 * s, 20 * s}, {16 * s, 20 * s}, {30 * s, 40 * s},
			{41*s + 2*time.Minute, 0},
		} {
			time.Sleep(step.after)
			e.note(uint64(i + 1))
			if _, rest := e.flaps(); rest != step.rest {
				t.Errorf("after failure %d the node rests for %v, want %v", i+1, rest, step.rest)
			}
		}
	})
}

func TestWhatKeepsADriveBusy(t *testing.T) {
	const ms = time.Millisecond
	for name, x := range map[string]struct {
		second objstore.DriveTimes
		busy   bool
	}{
		"idle":             {},
		"many quick syncs": {second: objstore.DriveTimes{Syncs: 100, SyncTime: 950 * ms}},
		"one slow sync":    {second: objstore.DriveTimes{Syncs: 1, SyncTime: 200 * ms}},
		"slow syncs":       {objstore.DriveTimes{Syncs: 4, SyncTime: 900 * ms}, true},
		"many quick reads": {second: objstore.DriveTimes{Reads: 9000, ReadTime: 9000 * ms}},
		"a queue of reads": {objstore.DriveTimes{Reads: 100, ReadTime: 9000 * ms}, true},
	} {
		if got := keptBusy(objstore.DriveTimes{}, x.second, time.Second); got != x.busy {
			t.Errorf("%s: busy is %v", name, got)
		}
	}
}
