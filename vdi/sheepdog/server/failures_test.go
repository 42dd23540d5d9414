package server_test

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
	sd "github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

type newDriver func(w *world.World, host string, node int) *driver

func runBoth(t *testing.T, f func(t *testing.T, w *world.World, client newDriver)) {
	for name, client := range map[string]newDriver{"qemu": qemu, "tgt": tgt} {
		t.Run(name, func(t *testing.T) { run(t, func(t *testing.T, w *world.World) { f(t, w, client) }) })
	}
}

// A client stays with its disk when another disk gets its name and its vid, also over a restart.
func TestOldVidsAndNames(t *testing.T) {
	runBoth(t, func(t *testing.T, w *world.World, client newDriver) {
		w.Create("vm", 2*object)
		w.Snapshot("vm", "root")
		d := client(w, "a", 0).open("vm", "")
		d.write(0, 1)
		vid := w.Snapshot("vm", "gone")
		d.holds(0, 1)
		collect(w, "vm", "gone")
		w.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: "vm", New: "moved"}})
		if r := w.Create("vm", 2*object); r.Vid != vid {
			t.Fatalf("the vid %x is not used again", vid)
		}
		w.Machine(0).CutPower()
		w.Machine(0).Start()
		d.holds(0, 1)
		d.write(512, 2)
		is(t, client(w, "a", 0).tryOpen("vm", ""), sd.Locked)
		d.close()
		w.Machine(1).Disk("moved").Holds(append(sector(1), sector(2)...), 0, "the client's disk")
		w.Machine(1).Disk("vm").Holds(make([]byte, 1024), 0, "the other disk")
	})
}

func TestWritesDuringSnapshotsAndFailures(t *testing.T) {
	runBoth(t, func(t *testing.T, w *world.World, client newDriver) {
		w.Create("vm", 4*object)
		w.Net.Latency(func(_, _ string) time.Duration { return 5 * time.Millisecond })
		d := client(w, "a", 0).open("vm", "")
		done := make(chan struct{})
		go func() {
			defer close(done)
			for i := range 8 {
				w.Snapshot("vm", fmt.Sprint("s", i))
				time.Sleep(200 * time.Millisecond)
			}
			for _, m := range w.Machines() {
				m.Kill()
				time.Sleep(3 * time.Second)
				m.Start()
				w.Until(5*time.Minute, "whole", w.WholeNow)
			}
			w.Machine(0).Isolate()
			time.Sleep(20 * time.Second)
			w.Net.HealAll()
		}()
		for i := 0; ; i++ {
			d.write(i%4*object, byte(i))
			d.holds(i%4*object, byte(i))
			select {
			case <-done:
				w.Whole()
				return
			default:
			}
		}
	})
}

// The disks sync slowly, so a power cut right after an answer takes what was not durable.
func TestDurableAsTheClientBelieves(t *testing.T) {
	const syncTime = 50 * time.Millisecond
	run(t, func(t *testing.T, w *world.World) {
		for _, m := range w.Machines() {
			m.Disturb(func(op, name string) error {
				if op == "sync" && strings.Contains(name, "journal") {
					time.Sleep(syncTime)
				}
				return nil
			})
		}
		for _, c := range []struct {
			name          string
			flags         uint16
			before, after bool // it flushes
		}{
			{"direct", sd.FlagDirect, true, false},
			{"never-flushes", sd.FlagCache, false, false},
			{"tgt", sd.FlagCache | sd.FlagTGT, true, false},
			{"write-back", sd.FlagCache, true, true},
		} {
			w.Create(c.name, 8*object)
			d := qemu(w, "a", 0)
			d.flags = c.flags
			if d.open(c.name, ""); c.before {
				d.flush()
			}
			start := time.Now()
			for i := range 32 {
				d.write(i<<20, 1)
			}
			if cached := time.Since(start) < 32*syncTime; cached != c.after {
				t.Errorf("%s: 32 writes took %v", c.name, time.Since(start))
			}
			if c.after {
				d.flush()
			}
			w.Blackout()
			for i := range 32 {
				d.holds(i<<20, 1)
			}
			w.Whole()
		}
	})
}

func TestOneWriter(t *testing.T) {
	runBoth(t, func(t *testing.T, w *world.World, client newDriver) {
		w.Create("vm", object)
		d := client(w, "a", 0).open("vm", "")
		d.write(0, 1)
		for _, second := range []*driver{qemu(w, "a", 0), client(w, "b", 0), client(w, "b", 1)} {
			is(t, second.tryOpen("vm", ""), sd.Locked)
		}
		_, err := client(w, "b", 0).control(sd.Request{Op: sd.OpDelete}, nameOnly("vm"), nil)
		is(t, err, sd.Locked)

		d.data.Close() // nobody wants the disk meanwhile
		w.Pass(5 * time.Second)
		d.write(0, 2)

		d.data.Close()
		next := client(w, "b", 1).open("vm", "")
		next.write(0, 3)
		next.close()
		is(t, d.tryWrite(0, 4), sd.NotLocked)

		next.open("vm", "").holds(0, 3)
		w.Propose(&state.Command{Unlock: &state.Unlock{Name: "vm"}})
		last := client(w, "b", 1).open("vm", "") // at the same address
		is(t, next.tryWrite(0, 5), sd.NotLocked)
		last.holds(0, 3)
	})
}

func TestG9SleepingLockOutlastsProbes(t *testing.T) {
	runBoth(t, func(t *testing.T, w *world.World, newClient newDriver) {
		w.Create("vm", object)
		d := newClient(w, "a", 0).open("vm", "")
		d.write(0, 1)
		sleep := func() { d.data.Close(); w.Pass(5 * time.Second) }
		probe := func(node int) {
			newClient(w, "tool", node).open("vm", "").close()
			w.Pass(time.Second)
		}
		for _, nodes := range [][]int{{1}, {0}, {0, 0}, {1, 0, 2}} {
			sleep()
			for _, node := range nodes {
				probe(node)
			}
			d.write(0, 2)
		}

		is(t, w.Machine(0).Stop(), nil)
		probe(1)
		w.Machine(0).Start()
		d.write(0, 3)

		sleep()
		other := newClient(w, "tool", 1).open("vm", "")
		other.holds(0, 3)
		d.write(0, 4)
		w.Pass(5 * time.Second)
		is(t, other.tryWrite(0, 5), sd.NotLocked)

		sleep()
		other = newClient(w, "tool", 1).open("vm", "")
		other.holds(0, 4)
		other.write(0, 6)
		other.close()
		probe(0)
		is(t, d.tryWrite(0, 7), sd.NotLocked)
	})
}

func TestG9SleepingLockOutlastsALockThatReads(t *testing.T) {
	runBoth(t, func(t *testing.T, w *world.World, newClient newDriver) {
		w.Create("vm", object)
		d := newClient(w, "tools-and-guest", 0).open("vm", "")
		d.write(0, 1)
		second := func(host string) *driver {
			d.data.Close()
			w.Pass(5 * time.Second)
			other := newClient(w, host, 0).open("vm", "")
			other.holds(0, 1)
			return other
		}
		for _, host := range []string{"tools-and-guest", "tool"} {
			second(host).close()
			d.write(0, 1)
		}

		other := second("tool")
		time.AfterFunc(2*time.Second, func() { other.data.Close() })
		d.write(0, 1)
		is(t, other.tryWrite(0, 2), sd.NotLocked)

		other = second("tool")
		other.write(0, 3)
		other.close()
		is(t, w.Machine(0).Stop(), nil)
		w.Machine(0).Start()
		is(t, d.tryWrite(0, 4), sd.NotLocked)
	})
}

func TestG9IdleSuccessorEndsASleepingLock(t *testing.T) {
	runBoth(t, func(t *testing.T, w *world.World, newClient newDriver) {
		for node, name := range []string{"same-node", "other-node"} {
			w.Create(name, object)
			old := newClient(w, "a", 0).open(name, "")
			old.write(0, 1)
			old.data.Close()
			w.Pass(5 * time.Second)
			next := newClient(w, "b", node).open(name, "")
			next.holds(0, 1)
			next.data.Close()
			w.Pass(5 * time.Second)
			is(t, old.tryWrite(0, 2), sd.NotLocked)
			next.write(0, 3)
		}
	})
}

func TestTakingTurnsWithNBD(t *testing.T) {
	run(t, func(t *testing.T, w *world.World) {
		w.Create("vm", object)
		d := qemu(w, "a", 0).open("vm", "")
		d.write(0, 1)
		guest, err := w.Machine(0).Attach("b", "vm")
		is(t, err, nil)
		write := func() error { return guest.Do(&client.Op{Kind: wire.KindWrite, Len: 512, Data: sector(2)}) }
		is(t, write(), syscall.ENOSPC)
		d.holds(0, 1)
		d.data.Close()
		w.Pass(5 * time.Second)
		is(t, write(), nil)
		is(t, d.tryWrite(0, 3), sd.NotLocked)
		is(t, d.tryOpen("vm", ""), sd.Locked)
		guest.Close()
		d.open("vm", "").holds(0, 2)
	})
}

func TestSharedDisk(t *testing.T) {
	runBoth(t, func(t *testing.T, w *world.World, client newDriver) {
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 2 * object, Shared: true}})
		a, b := client(w, "a", 0).open("vm", ""), client(w, "b", 1).open("vm", "")
		a.write(0, 1)
		b.holds(0, 1)
		w.Snapshot("vm", "one")
		b.write(0, 2)
		a.holds(0, 2)
		is(t, w.Machine(0).Stop(), nil)
		b.write(object, 3)
		w.Machine(0).Start()
		a.holds(object, 3)
	})
}

func TestOtherHostsAreRefusedByDefault(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		w.Create("vm", object)
		is(t, qemu(w, "a", 0).tryOpen("vm", ""), sd.SystemError)
	})
}
