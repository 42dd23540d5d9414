package replica_test

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A sync takes so much longer than all trips that a job's time tells both counts.
const countedTrip, countedSync = 100 * time.Microsecond, 10 * time.Millisecond

// countWaits runs a job until its client knows it, and returns the round trips and the syncs that
// it waited for in series. Like a real drive, each makes one sync at a time.
func (r *one) countWaits(job func()) (trips, syncs int) {
	r.Net.Latency(func(_, _ string) time.Duration { return countedTrip / 2 })
	for _, m := range r.Machines() {
		drive := make(chan struct{}, 1)
		m.Disturb(func(op, _ string) error {
			if strings.HasPrefix(op, "sync") {
				drive <- struct{}{}
				time.Sleep(countedSync)
				<-drive
			}
			return nil
		})
	}
	least := time.Hour // some runs meet a checkpoint or a new segment
	for run := range 16 {
		began := time.Now()
		if job(); run >= 10 {
			least = min(least, time.Since(began))
		}
	}
	return int(least % countedSync / countedTrip), int(least / countedSync)
}

func (r *one) submit(kind wire.Kind, off int64, n int, fua bool) {
	op := &client.Op{Kind: kind, Off: uint64(off), Len: uint64(n), Data: bytes.Repeat([]byte{7}, n), FUA: fua}
	if err := r.disk.Do(op); err != nil {
		r.T.Error(err)
	}
}

func TestRoundTripsAndSyncsInSeries(t *testing.T) {
	const small, large = objstore.BlockSize, 64 << 10
	flushed := func(n int) func(r *one) {
		return func(r *one) {
			r.submit(wire.KindWrite, r.off(0), n, false)
			r.submit(wire.KindFlush, 0, 0, false)
		}
	}
	for _, c := range []struct {
		name         string
		job          func(r *one)
		trips, syncs int
	}{
		{"small and a flush", flushed(small), 2, 1},
		{"large and a flush", flushed(large), 2, 1},
		{"large with FUA", func(r *one) { r.submit(wire.KindWrite, r.off(0), large, true) }, 2, 1},
		{"ext4's fsync", func(r *one) {
			r.submit(wire.KindWrite, r.off(objstore.BlocksPerObject), small, false)
			flushed(2 * small)(r)
			flushed(small)(r)
		}, 8, 2},
		{"eight at once and a flush", func(r *one) {
			var wg sync.WaitGroup
			for i := range int64(8) {
				wg.Go(func() { r.submit(wire.KindWrite, i*objstore.ObjectSize, small, false) })
			}
			wg.Wait()
			r.submit(wire.KindFlush, 0, 0, false)
		}, 4, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			withOne(t, world.Options{Nodes: 3, Groups: 16}, func(t *testing.T, r *one) {
				if trips, syncs := r.countWaits(func() { c.job(r) }); trips != c.trips || syncs != c.syncs {
					t.Errorf("%d round trips and %d syncs; want %d and %d", trips, syncs, c.trips, c.syncs)
				}
			})
		})
	}
}
