package load

import (
	"testing"
	"time"
)

func TestWhichDriveIsSlow(t *testing.T) {
	type list = []time.Duration // in ms
	for name, x := range map[string]struct {
		syncs, peers list  // one sync for each interval
		errors       int64 // in each interval
		filling      bool
		idle         time.Duration // afterwards
		want         bool
	}{
		"at the floor":             {syncs: list{20, 20, 20}, peers: list{1}, want: true},
		"below it":                 {syncs: list{19, 19, 19}, peers: list{1}},
		"five times the median":    {syncs: list{50, 50, 50}, peers: list{1, 10, 90}, want: true},
		"less than that":           {syncs: list{49, 49, 49}, peers: list{1, 10, 90}},
		"peers without a latency":  {syncs: list{90, 90, 90}, peers: list{0, 0}},
		"too few intervals":        {syncs: list{90, 90}, peers: list{1}},
		"a burst":                  {syncs: list{2, 2, 2, 900, 900}, peers: list{1}},
		"three of the last five":   {syncs: list{2, 2, 2, 2, 90, 90, 90}, peers: list{1}, want: true},
		"being filled":             {syncs: list{90, 90, 90}, peers: list{1}, filling: true},
		"back at half the limit":   {syncs: list{90, 90, 90, 10, 10, 10}, peers: list{1}, want: true},
		"recovered":                {syncs: list{90, 90, 90, 9, 9, 9}, peers: list{1}},
		"idle for ten minutes":     {syncs: list{90, 90, 90}, peers: list{1}, idle: 10 * time.Minute, want: true},
		"idle for longer":          {syncs: list{90, 90, 90}, peers: list{1}, idle: 11 * time.Minute},
		"errors in two intervals":  {syncs: list{2, 2}, errors: 100},
		"in three, an hour ago":    {syncs: list{2, 2, 2}, errors: 1, idle: time.Hour, want: true},
		"in three, but longer ago": {syncs: list{2, 2, 2}, errors: 1, idle: 61 * time.Minute},
	} {
		times := DriveTimes{Syncs: 1, SyncTime: time.Hour, ReadErrors: 7} // these do not count
		d := NewDrive(times)
		avoided := func(now time.Time) bool {
			var peers list
			for _, p := range x.peers {
				peers = append(peers, p*ms)
			}
			d.Sample(now, times, x.filling)
			return d.Suspect() && d.Judge(peers, nil) != Verdict{}
		}
		for _, took := range x.syncs {
			times.Syncs, times.SyncTime, times.ReadErrors = times.Syncs+1, times.SyncTime+took*ms, times.ReadErrors+x.errors
			avoided(start)
		}
		if got := avoided(start.Add(x.idle)); got != x.want {
			t.Errorf("%s: avoided is %v", name, got)
		}
	}
}
