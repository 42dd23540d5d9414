package transfer_test

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func alterCopy(w *world.World, copies int) {
	w.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "alpha", Copies: copies}})
}

// transferred waits for the end of the transfer. Then the nodes must hold each object so often.
func transferred(w *world.World, copies int) {
	w.T.Helper()
	w.Until(5*time.Minute, "the transfer ends", func() bool { return len(w.Map().Transfers) == 0 })
	w.Whole()
	held := map[objstore.Key]int{}
	for _, m := range w.Machines() {
		for _, g := range w.Map().Groups {
			c, _ := m.Node().Engine().Copy(g.ID, true)
			for key := range c.Versions {
				held[key]++
			}
		}
	}
	for key, n := range held {
		if n != copies {
			w.T.Errorf("object %v has %d copies, want %d", key, n, copies)
		}
	}
}

// scribe writes to the first blocks of four objects, and knows what they ought to hold.
type scribe struct {
	w    *world.World
	want [4][]byte
	n    int
}

func newScribe(w *world.World) (*scribe, *world.Disk) {
	s := &scribe{w: w}
	w.Create("alpha", uint64(len(s.want))*objstore.ObjectSize)
	d := w.Program("guest").Disk("alpha")
	for i := range s.want {
		s.want[i] = make([]byte, 512<<10)
		s.write(d)
	}
	return s, d
}

// write takes a new place each time, so that no later write hides a lost one.
func (s *scribe) write(d *world.Disk) {
	object, off := s.n%len(s.want), s.n/len(s.want)*512%len(s.want[0])
	s.n++
	data := fmt.Appendf(nil, "%512d", s.n)
	copy(s.want[object][off:], data)
	if _, err := d.WriteAt(data, int64(object*objstore.ObjectSize+off)); err != nil {
		s.w.T.Error(err)
	}
}

// during writes without a flush for as long as f runs.
func (s *scribe) during(d *world.Disk, every time.Duration, f func()) {
	var stop atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for ; !stop.Load(); time.Sleep(every) {
			s.write(d)
		}
	})
	defer wg.Wait()
	defer stop.Store(true)
	f()
}

func (s *scribe) check(d *world.Disk) {
	s.w.T.Helper()
	for i, want := range s.want {
		d.Holds(want, int64(i*objstore.ObjectSize), fmt.Sprint("object ", i))
	}
}

// picture is a scribe that knows what the disk holds now.
func (s *scribe) picture() *scribe {
	p := *s
	for i := range p.want {
		p.want[i] = slices.Clone(p.want[i])
	}
	return &p
}

// ofTransfer says that a message is a step of a transfer, its answer, or its report to raft.
func ofTransfer(m *world.Message) bool {
	return m.Kind == wire.KindTransfer || m.Kind == wire.KindPropose && bytes.Contains(m.Meta, []byte(`"transferred"`))
}

// slowTransfers leaves clients time to write between all steps.
func slowTransfers(m *world.Message) world.Fate {
	if ofTransfer(m) {
		return world.Fate(50 * time.Millisecond)
	}
	return world.Arrives
}

func TestR25FamilyChangesItsCopiesInUse(t *testing.T) {
	world.Run(t, world.Options{Nodes: 4, Groups: 4, Intercept: slowTransfers}, func(t *testing.T, w *world.World) {
		s, d := newScribe(w)
		w.Snapshot("alpha", "old")
		w.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "alpha", Snap: "old", New: "clone"}})
		old, cloned := s.picture(), s.picture()
		snapshot, clone := w.Machine(1).Disk("alpha:old"), w.Machine(2).Disk("clone")
		for _, copies := range []int{4, 1, 2, 3} {
			cloned.write(clone)
			s.during(d, 2*time.Millisecond, func() {
				alterCopy(w, copies)
				w.Pass(250 * time.Millisecond)
				w.Snapshot("alpha", fmt.Sprint("with", copies))
				transferred(w, copies)
			})
			s.check(d)
			old.check(snapshot)
			cloned.check(clone)
		}
	})
}

// Something goes wrong at the k-th message of a transfer.
func TestR25TroubleOnTheWay(t *testing.T) {
	cut := func(w *world.World, host string) int {
		m := w.Machine(slices.IndexFunc(w.Machines(), func(m *world.Machine) bool { return m.Host == host }))
		m.CutPower()
		w.Pass(3 * time.Second)
		m.Start()
		return 2
	}
	// Each returns the copies that the disk gets in the end.
	troubles := []func(w *world.World, from, to string) int{
		func(w *world.World, from, _ string) int { return cut(w, from) },
		func(w *world.World, _, to string) int { return cut(w, to) },
		func(w *world.World, _, _ string) int { w.Blackout(); return 2 },
		func(w *world.World, _, _ string) int { alterCopy(w, 3); return 3 },
	}
	for k, more := 1, true; more; k += 3 {
		var count atomic.Int64
		var hit chan [2]string
		intercept := func(m *world.Message) world.Fate {
			if ofTransfer(m) && count.Add(1) == int64(k) {
				hit <- [2]string{m.From, m.To}
			}
			return slowTransfers(m)
		}
		world.Run(t, world.Options{Nodes: 4, Groups: 4, Seed: uint64(k), Intercept: intercept}, func(t *testing.T, w *world.World) {
			hit = make(chan [2]string, 1)
			s, d := newScribe(w)
			s.during(d, 20*time.Millisecond, func() {
				alterCopy(w, 2)
				select {
				case hosts := <-hit:
					t.Logf("trouble at message %d", k)
					transferred(w, troubles[k%len(troubles)](w, hosts[0], hosts[1]))
				case <-time.After(5 * time.Second):
					more = false
				}
			})
			s.check(d)
		})
		if !more && k < 10 {
			t.Errorf("a transfer took fewer than %d messages", k)
		}
	}
}

// A power cut takes acknowledged writes, and their client is slow to send them again.
func TestR25SwitchWaitsForWhatIsSentAgain(t *testing.T) {
	var late atomic.Bool
	intercept := func(m *world.Message) world.Fate {
		if late.Load() && m.Kind == wire.KindWrite && !m.Answer {
			return m.Refuse(wire.StatusBusy)
		}
		return world.Arrives
	}
	world.Run(t, world.Options{Groups: 4, Intercept: intercept}, func(t *testing.T, w *world.World) {
		s, d := newScribe(w)
		for range 200 {
			s.write(d)
		}
		late.Store(true)
		w.Blackout()
		w.Whole()
		alterCopy(w, 2)
		w.Pass(3 * time.Second)
		late.Store(false)
		transferred(w, 2)
		s.check(d)
	})
}

// The answer to a write of a shared VDI is lost. The object changes its group, and another client
// writes the block there. The first write comes again, and must not be done again.
func TestR25SharedChangeIsDoneOnce(t *testing.T) {
	var deaf atomic.Bool
	intercept := func(m *world.Message) world.Fate {
		if deaf.Load() && m.To == "first" && m.Kind == wire.KindWrite {
			m.Status = wire.StatusBusy
		}
		return world.Arrives
	}
	world.Run(t, world.Options{Groups: 4, Intercept: intercept}, func(t *testing.T, w *world.World) {
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "alpha", Size: 1 << 20, Shared: true}})
		first, second := w.Program("first").Disk("alpha"), w.Program("second").Disk("alpha")
		write := func(d *world.Disk, text string) {
			if _, err := d.WriteAt([]byte(text), 0); err != nil {
				t.Error(err)
			}
		}
		deaf.Store(true)
		var wg sync.WaitGroup
		wg.Go(func() { write(first, "early") })
		w.Pass(time.Second)
		second.Holds([]byte("early"), 0, "before the transfer")
		write(second, "later")
		alterCopy(w, 2)
		transferred(w, 2)
		deaf.Store(false)
		wg.Wait()
		first.Holds([]byte("later"), 0, "after the transfer")
	})
}

// While a node is down, an object keeps the two copies that it has, and does not switch to one.
func TestInvariant13NeverFewerCopies(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		s, d := newScribe(w)
		w.Propose(&state.Command{DefaultCopies: &state.DefaultCopies{Copies: 2}})
		w.Machine(2).Kill()
		w.Pass(5 * time.Second)
		alterCopy(w, 2)
		w.Pass(5 * time.Second)
		m := w.Map()
		for i := range m.Destination(m.Working("alpha")).PGs {
			if g := m.Group(m.Home(m.Working("alpha"), i)); len(g.InSync) < 2 {
				t.Errorf("group %x is the home with %d copies", g.ID, len(g.InSync))
			}
		}
		w.Machine(2).Start()
		transferred(w, 2)
		s.check(d)
	})
}

// A transfer that finds no room waits. It ends when there is room, when it is turned back, or when
// its disk is deleted.
func TestR25WithoutRoom(t *testing.T) {
	room := func(w *world.World, bytes int64) {
		for _, m := range w.Machines() {
			m.FS().SetCapacity(m.FS().Used()+bytes, 1<<20)
		}
		w.Pass(5 * time.Second)
	}
	for _, way := range []string{"room", "back", "delete"} {
		world.Run(t, world.Options{Copies: 2, Groups: 4}, func(t *testing.T, w *world.World) {
			s, d := newScribe(w)
			room(w, replica.RoomMargin/2)
			alterCopy(w, 3)
			w.Pass(5 * time.Second)
			if len(w.Map().Transfers) == 0 {
				t.Fatal("the transfer has ended without room")
			}
			switch way {
			case "room":
				room(w, 1<<30)
				transferred(w, 3)
				s.check(d)
			case "back":
				alterCopy(w, 2)
				transferred(w, 2)
				s.check(d)
			case "delete":
				w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha", Force: true}})
				transferred(w, 0)
			}
		})
	}
}

// A snapshot is taken during a transfer, and the maps of some new primaries learn of it late.
func TestR27TransferWaitsForTheNewPrimarysMap(t *testing.T) {
	var begun atomic.Bool
	slow := func(m *world.Message) world.Fate {
		if m.Kind != wire.KindTransfer || m.Answer {
			return world.Arrives
		}
		begun.Store(true)
		return world.Fate(300 * time.Millisecond)
	}
	world.Run(t, world.Options{Nodes: 5, Copies: 2, Groups: 32, Intercept: slow}, func(t *testing.T, w *world.World) {
		const objects = 64
		w.Until(time.Minute, "five nodes vote", func() bool { return len(w.Leader().Node().Voters()) == 5 })
		w.Create("alpha", objects*objstore.ObjectSize)
		d := w.Program("guest").Disk("alpha")
		var writes, hangs sync.WaitGroup
		writeAll := func(text string) {
			for i := range int64(objects) {
				writes.Go(func() {
					if _, err := d.WriteAt([]byte(text), i*objstore.ObjectSize); err != nil {
						t.Error(err)
					}
				})
			}
		}
		writeAll("old")
		writes.Wait()
		alterCopy(w, 3)
		w.Until(time.Minute, "the transfer begins", begun.Load)

		closing := func(v *state.VDI) bool { return v.State == state.Closing }
		for _, m := range w.Others(w.Leader())[:2] {
			maps := m.Node().Subscribe()
			hangs.Go(func() {
				defer maps.Cancel()
				for !slices.ContainsFunc(m.Node().Map().VDIs, closing) {
					<-maps.C
				}
				defer m.Log().Hang()()
				time.Sleep(1500 * time.Millisecond) // too short to end its lease
				if newest, index := newestLayer(m), m.Node().Map().Index; newest > index {
					t.Errorf("%s has a layer of map %d, and only map %d", m.Host, newest, index)
				}
			})
		}
		w.Snapshot("alpha", "s")
		writeAll("new")
		hangs.Wait()
		writes.Wait()
		transferred(w, 3)
		for i := range int64(objects) {
			d.Holds([]byte("new"), i*objstore.ObjectSize, fmt.Sprint("object ", i))
		}
	})
}

// newestLayer is the map index at which the newest layer on a machine began.
func newestLayer(m *world.Machine) (gen uint64) {
	for _, store := range m.Node().Stores() {
		for _, id := range store.Groups() {
			store.Group(id).UsedAll(func(_ objstore.Vid, u objstore.Usage) bool {
				gen = max(gen, u.Gen)
				return true
			})
		}
	}
	return gen
}
