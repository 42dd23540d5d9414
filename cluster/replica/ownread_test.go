package replica_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// moveTo has a machine's own client use the disk, and read the first block from the primary.
func (r *one) moveTo(m *world.Machine) {
	r.T.Helper()
	if err := r.disk.Close(); err != nil {
		r.T.Fatal(err)
	}
	r.disk = m.Disk("d")
	r.reads(m, 1, false)
}

// reads checks the first block, and whether a secondary on the client's machine answered.
func (r *one) reads(m *world.Machine, want byte, own bool) {
	r.T.Helper()
	before := m.Gateway().Stats.OwnReads.Load()
	got := r.read(0)
	if did := m.Gateway().Stats.OwnReads.Load() > before; got != want || did != own {
		r.T.Errorf("read %d, from the secondary: %v; want %d, %v", got, did, want, own)
	}
}

func TestR26SecondaryAnswersItsOwnNode(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		m := r.others[0]
		r.moveTo(m)
		r.reads(m, 1, true)
		r.write(0, 2)
		time.Sleep(time.Millisecond)
		r.reads(m, 2, true)

		r.Snapshot("d", "two")
		r.write(0, 3)
		r.disk = m.Disk("d:two")
		r.reads(m, 2, false)
		r.reads(m, 2, true)
	})
}

func TestR26SharedDiskIsReadFromThePrimary(t *testing.T) {
	withDisk(t, world.Options{}, &state.CreateVDI{Name: "d", Size: 1 << 30, Shared: true}, func(t *testing.T, r *one) {
		r.moveTo(r.others[0])
		r.reads(r.others[0], 1, false)
	})
}

// The secondary misses a write and is taken out of the set. Its node does not hear of that, and
// still has its lease.
func TestR26SecondaryThatMissedAWrite(t *testing.T) {
	withOne(t, world.Options{Wire: world.Direct}, func(t *testing.T, r *one) {
		m := r.others[0]
		r.moveTo(m)
		r.when(func(x *world.Message) world.Fate {
			if x.Kind == wire.KindAppend && x.To == m.Host {
				return x.Refuse(wire.StatusFailed)
			}
			if x.Kind == wire.KindSyncStart {
				return world.Lost
			}
			return world.Arrives
		})
		r.Net.Cut(r.Leader().Host, m.Host)
		r.write(0, 2)
		if !m.Node().Leased() || m.Node().Map().Group(r.id).Term == r.group().Term {
			t.Fatal("the node knows that it is out of the set")
		}
		time.AfterFunc(100*time.Millisecond, r.Net.HealAll)
		r.reads(m, 2, false)
	})
}

// The secondary has a write that the other one lacks.
func TestR26UncommittedWriteIsNotRead(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		m := r.others[0]
		r.moveTo(m)
		r.Net.Cut(r.primary.Host, r.others[1].Host)
		done := r.writing(0, 2)
		time.Sleep(50 * time.Millisecond)
		if x := r.read(0); x == 2 && !answered(done, time.Millisecond) {
			t.Error("read a write that one member lacks")
		}
	})
}
