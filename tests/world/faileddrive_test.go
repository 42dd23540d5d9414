package world

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// TestR19DriveFailsDuringATakeover: a node is lost, so its groups have only min-copies members.
// While these take over, a drive of one of them fails for good. Reads go on from the other copy,
// and writes continue when the lost node is back.
func TestR19DriveFailsDuringATakeover(t *testing.T) {
	tier.Long(t)
	causes := map[string]func(w *World, lost *Machine){
		"the primary is killed": func(_ *World, lost *Machine) { lost.Kill() },
		"the sets resume": func(w *World, lost *Machine) {
			w.Kill(Power)
			for _, m := range w.Others(lost) {
				m.Start()
			}
			w.Pass(20 * time.Second) // they wait a little longer for the lost node
		},
	}
	steps := map[string]func(m *Message, host string) bool{
		"it is asked":      func(m *Message, host string) bool { return m.To == host && m.Kind == wire.KindActivate && !m.Answer },
		"it answers":       func(m *Message, host string) bool { return m.From == host && m.Kind == wire.KindActivate && m.Answer },
		"it gets an entry": func(m *Message, host string) bool { return m.To == host && m.Kind == wire.KindAppend && !m.Answer },
		"it acknowledges":  func(m *Message, host string) bool { return m.From == host && m.Kind == wire.KindAcks },
	}
	for cause, begin := range causes {
		for step, reached := range steps {
			// A node that knows of the failure refuses entries. Otherwise it takes one, fails to
			// write it, and says nothing.
			for _, noticed := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s/%s/noticed %v", cause, step, noticed), func(t *testing.T) {
					failDriveInTakeover(t, begin, reached, noticed)
				})
			}
		}
	}
}

func failDriveInTakeover(t *testing.T, begin func(*World, *Machine), reached func(*Message, string) bool, noticed bool) {
	var victim atomic.Pointer[Machine]
	var fail sync.Once
	intercept := func(m *Message) Fate {
		v := victim.Load()
		if v == nil || !reached(m, v.Host) {
			return Arrives
		}
		fail.Do(func() { // by then the messages of all groups are on their way
			time.AfterFunc(10*time.Millisecond, func() {
				beginTrouble(Outage, []*Machine{v}, dataDrives...)
				if noticed {
					for _, s := range v.Node().Stores()[1:] {
						s.SetMeta("probe", []byte("fails"))
					}
				}
			})
		})
		if v.Node() != nil && len(v.failedDrives()) > 0 {
			return Arrives
		}
		return Fate(20 * time.Millisecond)
	}
	Run(t, Options{Disks: 3, Groups: 32, Intercept: intercept}, func(t *testing.T, w *World) {
		w.Create("alpha", 256<<20)
		disk := w.Program("guest").Disk("alpha")
		disk.fill("sheep")
		w.Pass(time.Second)
		begin(w, w.Machine(0))
		victim.Store(w.Machine(1))
		w.Until(2*time.Minute, "a drive has failed", func() bool { return len(w.Machine(1).failedDrives()) > 0 })
		w.Until(5*time.Second, "all takeovers have ended", w.takenOver)
		disk.filled("sheep", "beside the failed drives")
		victim.Store(nil)
		w.Machine(0).Start()
		disk.fillBeside("goats")()
		disk.filled("goats", "after the takeover")
	})
}

// TestR19DriveTroubleWhileAMemberIsMadeEqual: all nodes restart, and only one has kept the guest's
// unflushed writes. It has to resync the others, and one of those cannot store what it is sent.
func TestR19DriveTroubleWhileAMemberIsMadeEqual(t *testing.T) {
	// Nodes sync a bulk of writes early, so only a few are sure to be lost. Those fit into the
	// reserve of a full drive.
	const few, many = 8 << 10, 256 << 10
	fails := func(m *Machine) func() { return beginTrouble(Outage, []*Machine{m}, dataDrives...).End }
	fills := func(m *Machine) func() {
		m.FS().SetRoom(simfs.RoomNone)
		return func() { m.FS().SetRoom(simfs.RoomFree) }
	}
	for _, c := range []struct {
		name      string
		minCopies int
		bytes     int // unflushed, in each object
		step      wire.Kind
		trouble   func(*Machine) (end func())
		waits     bool // until the trouble ends
	}{
		{"it fails at the start", 2, few, wire.KindSyncStart, fails, false},
		{"it fails at the data", 2, few, wire.KindCopyData, fails, false},
		{"it fails at the end", 2, few, wire.KindSyncEnd, fails, false},
		{"it fails at the end, and the set cannot shrink", 3, few, wire.KindSyncEnd, fails, false},
		{"it is full", 2, many, wire.KindActivate, fills, true},
		{"it is full, and the set cannot shrink", 3, many, wire.KindActivate, fills, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var victim atomic.Pointer[Machine]
			var end atomic.Pointer[func()]
			var begin sync.Once
			intercept := func(m *Message) Fate {
				v := victim.Load()
				if v == nil || end.Load() != nil || m.To != v.Host || m.Kind != c.step || m.Answer {
					return Arrives
				}
				begin.Do(func() {
					time.AfterFunc(10*time.Millisecond, func() {
						f := c.trouble(v)
						end.Store(&f)
					})
				})
				return Fate(20 * time.Millisecond)
			}
			Run(t, Options{Disks: 3, Groups: 32, MinCopies: c.minCopies, LoseUnsynced: true, Intercept: intercept}, func(t *testing.T, w *World) {
				w.Create("alpha", 128<<20)
				disk, unflushed := w.Program("guest").Disk("alpha"), bytes.Repeat([]byte("u"), c.bytes)
				disk.fill("sheep")
				for off := int64(1 << 20); off < disk.Size(); off += 4 << 20 {
					if _, err := disk.WriteAt(unflushed, off); err != nil {
						t.Fatal(err)
					}
				}
				w.Machine(0).Pause()
				w.Machine(2).Kill()
				w.Kill(Power, w.Others(w.Machine(2))...)
				victim.Store(w.Machine(1))
				for _, m := range w.Machines() {
					m.Start()
				}
				w.Until(time.Minute, "the trouble begins", func() bool { return end.Load() != nil })
				if c.waits {
					w.Until(time.Minute, "the status names the drive", func() bool { return w.finds(health.DriveFull) })
				} else {
					w.Until(10*time.Second, "all takeovers have ended", w.takenOver)
				}
				if !c.waits && c.minCopies == 2 { // otherwise reads wait behind the writes that are sent again (R17)
					disk.filled("sheep", "during the trouble")
				}
				(*end.Load())()
				w.Until(5*time.Minute, "the drives are back", w.drivesAreBack)
				if err := disk.Flush(); err != nil {
					t.Fatal(err)
				}
				w.Whole()
				disk.filled("sheep", "after the trouble")
				for off := int64(1 << 20); off < disk.Size(); off += 4 << 20 {
					disk.Holds(unflushed, off, "after the flush")
				}
			})
		})
	}
}

// takenOver reports whether the primary of each group has finished its takeover.
func (w *World) takenOver() bool {
	return !slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool {
		return !slices.ContainsFunc(w.Machines(), func(m *Machine) bool {
			n := m.Node()
			if n == nil || n.Self() != g.Primary {
				return false
			}
			c, ok := n.Engine().Copy(g.ID, false)
			return ok && c.Serves
		})
	})
}
