package replica_test

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// objectOn returns the offset of an object of a VDI whose group has its primary on m.
func objectOn(w *world.World, name string, m *world.Machine) int64 {
	w.T.Helper()
	agreed := w.Map()
	v := agreed.Working(name)
	for i := range uint32(v.Size / objstore.ObjectSize) {
		if agreed.Group(agreed.GroupFor(v, i)).Primary == m.Node().Self() {
			return int64(i) * objstore.ObjectSize
		}
	}
	w.T.Fatalf("%s has no object on %s", name, m.Host)
	return 0
}

// A client reaches a primary only through another node (R18). Some of its reads wait for a missing
// copy (R34). Its writes to a healthy group of that primary must not wait with them.
func TestR18WaitingReadsDelayNoRelayedWrite(t *testing.T) {
	world.Run(t, world.Options{Copies: 2, MinCopies: 2, Groups: 8, Setup: world.Witnesses("n2")}, relayBeside)
}

func relayBeside(t *testing.T, w *world.World) {
	const readers, load = 32, 300 * time.Millisecond
	away, primary := w.Machine(0), w.Machine(1)
	w.Create("sick", 64<<20)
	w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "well", Size: 64 << 20, Copies: 1}})
	w.Whole()
	guest := w.Program("guest")
	sick, well, at := guest.Disk("sick"), guest.Disk("well"), objectOn(w, "well", primary)
	_, err1 := sick.WriteAt(twin(1), 0)
	_, err2 := well.WriteAt(bytes.Repeat(twin(2), 16), at)
	if err := errors.Join(err1, err2, sick.Flush(), well.Flush()); err != nil {
		t.Fatal(err)
	}
	primary.Stop() // the blocks leave the journal
	primary.Start()
	w.Whole()
	away.Kill()
	w.Pass(10 * time.Second)
	name, place := find(primary, twin(1))
	flip(w, primary, name, place+100)
	slow, _ := find(primary, twin(2))
	primary.FS().SetUncached(true)
	primary.Disturb(func(op, name string) error {
		if op == "read" && name == slow {
			time.Sleep(load)
		}
		return nil
	})
	w.Net.Cut("guest", primary.Host)
	w.Net.Cut(primary.Host, "guest")
	well.Holds(twin(2), at, "through the relay")
	for range readers {
		go sick.ReadAt(fill(0), 0)
	}
	w.Pass(5 * time.Second)
	var longest time.Duration
	for block := range int64(8) {
		done, began := make(chan struct{}), time.Now()
		go func() {
			well.WriteAt(make([]byte, 512), at+block*objstore.BlockSize)
			close(done)
		}()
		ok := answered(done, 10*time.Second)
		longest = max(longest, time.Since(began))
		if !ok {
			break
		}
	}
	if longest > load+time.Second {
		t.Errorf("a write to a healthy group took %v", longest)
	}
}

// A node has a busy hard drive and an idle fast one. Reads of the fast one must not queue behind
// those of the other.
func TestR41BusyDriveDelaysNoReadOfAnother(t *testing.T) {
	const seek, depth = 8 * time.Millisecond, 512
	world.Run(t, world.Options{Nodes: 1, Disks: 2}, func(t *testing.T, w *world.World) {
		m := w.Machine(0)
		w.Create("d", 64<<20)
		d := w.Program("guest").Disk("d")
		for i := range int64(16) {
			if _, err := d.WriteAt(twin(byte(i+1)), i<<22); err != nil {
				t.Fatal(err)
			}
		}
		d.Flush()
		m.Stop()
		m.Start()
		w.Whole()
		hard, slow, fast := m.Dirs()[1]+"/", int64(-1), int64(-1)
		for i := range int64(16) {
			d.Holds(twin(byte(i+1)), i<<22, "at first")
			if name, _ := find(m, twin(byte(i+1))); strings.HasPrefix(name, hard) {
				slow = i << 22
			} else {
				fast = i << 22
			}
		}
		arm := make(chan struct{}, 1)
		m.FS().SetUncached(true)
		m.Disturb(func(op, name string) error {
			if op == "read" && strings.HasPrefix(name, hard) {
				arm <- struct{}{}
				time.Sleep(seek)
				<-arm
			}
			return nil
		})
		var stop atomic.Bool
		defer stop.Store(true)
		for range depth {
			go func() {
				for !stop.Load() {
					d.ReadAt(fill(0), slow)
				}
			}()
		}
		w.Pass(time.Second)
		began := time.Now()
		for range 3 {
			d.ReadAt(fill(0), fast)
		}
		took := time.Since(began) / 3
		if took > seek {
			t.Errorf("a read of the idle drive takes %v", took)
		}
	})
}

// A member that cannot leave the set takes one entry and refuses the next. Its acknowledgement of
// the first, which follows the refusal, ends the suspicion. The second must still be sent again.
func TestR10RefusedEntryIsSentAgainAfterAnEarlierAcknowledgement(t *testing.T) {
	withOne(t, world.Options{Nodes: 3, Groups: 8, MinCopies: 3}, func(t *testing.T, r *one) {
		var entries atomic.Int64
		r.when(func(m *world.Message) world.Fate {
			switch member := r.others[0].Host; {
			case m.From == member && m.Kind == wire.KindAcks:
				return world.Fate(time.Millisecond) // the journal is written at the end of the batch
			case m.To == member && m.Kind == wire.KindAppend && !m.Answer && len(m.Data) > 0 && entries.Add(1) == 2:
				return m.Refuse(wire.StatusNoSpace)
			}
			return world.Arrives
		})
		began, first, second := time.Now(), r.writing(1, 2), r.writing(2, 3)
		answered(first, time.Minute)
		answered(second, time.Minute)
		if took := time.Since(began); took > 1500*time.Millisecond {
			t.Errorf("the writes took %v", took)
		}
		r.when(nil)
	})
}

// A client relays a write while its new connection to the primary is being greeted. The relay gives
// the write up, and the client sends it again directly. The late copy must not undo a later write.
func TestR15WriteRelayedDuringAHandshakeIsFenced(t *testing.T) {
	var fate atomic.Pointer[func(*world.Message) world.Fate]
	intercept := func(m *world.Message) world.Fate {
		if f := fate.Load(); f != nil {
			return (*f)(m)
		}
		return world.Arrives
	}
	world.Run(t, world.Options{Groups: 8, Intercept: intercept}, func(t *testing.T, w *world.World) {
		w.Create("d", 64<<20)
		primary := w.Machine(0)
		d, at := w.Program("guest").Disk("d"), objectOn(w, "d", primary)
		write := func(x byte) {
			if _, err := d.WriteAt(fill(x), at); err != nil {
				t.Fatal(err)
			}
		}
		w.Net.Reset("guest", primary.Host)
		var healing, refused, late atomic.Bool
		greeting := make(chan struct{}, 1)
		fate.Store(new(func(m *world.Message) world.Fate {
			hello := m.Kind == wire.KindHello && m.From == primary.Host && m.To == "guest"
			switch {
			case hello && !healing.Load():
				return world.Breaks
			case hello && !late.Load():
				greeting <- struct{}{}
				return world.Fate(500 * time.Millisecond)
			case m.Kind != wire.KindRelay || m.Answer || !healing.Load():
			case !refused.Swap(true): // so the next try has a newer epoch than the connection
				return m.Refuse(wire.StatusBehind)
			case m.To == primary.Host && !late.Swap(true):
				return world.Fate(5 * time.Second)
			}
			return world.Arrives
		}))
		d.Holds(fill(0), at, "through the relay")
		healing.Store(true)
		<-greeting
		others := []int64{objectOn(w, "d", w.Machine(1)), objectOn(w, "d", w.Machine(2))}
		go func() { // a relay that hears nothing from the primary would close the connection to it
			for i := range 24 {
				d.WriteAt(fill(3), others[i%2])
				time.Sleep(250 * time.Millisecond)
			}
		}()
		write(1)
		write(2)
		w.Pass(6 * time.Second)
		d.Holds(fill(2), at, "after the late copy")
		if !late.Load() {
			t.Error("no copy was late")
		}
	})
}
