package world

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// TestR19DriveFailsDuringATakeover: a node is lost, so its groups have only min-copies members.
// While these take over, a drive of one of them fails for good. Reads go on from the other copy,
// and writes continue when the lost node is back.
func TestR19DriveFailsDuringATakeover(t *testing.T) {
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
