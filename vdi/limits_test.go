package vdi_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// TestLimits: two connections of a guest share the limits of their disk, which change while it is
// in use. No request fails, and flushes do not wait.
func TestLimits(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		set := func(settings map[string]string) {
			w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: settings}})
			w.Pass(100 * time.Millisecond)
		}
		set(map[string]string{"iops": "100", "burst": "1s"})
		w.Propose(&state.Command{SetShared: &state.SetShared{Name: "vm", Shared: true}}) // both connections write
		guests := []*world.NBD{w.attach("guest", "vm"), w.attach("guest", "vm")}
		var done atomic.Int64
		var wg sync.WaitGroup
		stop := make(chan struct{})
		for i := range 16 {
			wg.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
					}
					if err := guests[i%2].Do(&client.Op{Kind: wire.KindWrite, Off: uint64(i) << 20, Len: 64 << 10, Data: make([]byte, 64<<10)}); err != nil {
						t.Error(err)
						return
					}
					done.Add(1)
				}
			})
		}
		// within says how many writes are done in 5 s.
		within := func(least, most int64) {
			t.Helper()
			before := done.Load()
			w.Pass(5 * time.Second)
			if n := done.Load() - before; n < least || n > most {
				t.Errorf("%d writes in 5 s, not %d to %d", n, least, most)
			}
		}
		within(590, 610) // the burst first
		within(490, 510)
		if took, err := w.change(guests[0], wire.KindFlush); err != nil || took > 50*time.Millisecond {
			t.Errorf("a flush: %v, after %v", err, took)
		}
		set(map[string]string{"iops": "", "burst": "", "bandwidth": "2M"})
		within(155, 170)
		if waited := w.Machine(0).Gateway().Limited()["vm"]; waited < 3*time.Minute || waited > 5*time.Minute {
			t.Errorf("they waited for %v", waited) // 16 of them for 15 s
		}
		close(stop)
		set(map[string]string{"bandwidth": ""})
		if took, err := w.change(guests[0], wire.KindWrite); err != nil || took > 50*time.Millisecond {
			t.Errorf("a write without limits: %v, after %v", err, took)
		}
		wg.Wait()
	})
}

// TestLimitsHoldNoDiskBack: what waits for limits ends with its guest, and the disk is free.
func TestLimitsHoldNoDiskBack(t *testing.T) {
	oneNode(t, func(w writersWorld) {
		w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: map[string]string{"iops": "10"}}})
		guest := w.attach("guest", "vm")
		var wg sync.WaitGroup
		for i := range 600 {
			wg.Go(func() {
				guest.Do(&client.Op{Kind: wire.KindWrite, Off: uint64(i) * 4096, Len: 4096, Data: make([]byte, 4096)})
			})
		}
		w.Pass(time.Second)
		guest.Kill()
		wg.Wait()
		began := w.Now()
		w.Program("heir").Disk("vm").Close()
		if took := w.Now() - began; took > 10*time.Second {
			t.Errorf("the next client has the disk after %v", took)
		}
	})
}
