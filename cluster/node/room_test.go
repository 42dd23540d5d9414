package node_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// decide has a machine's node propose something, and does not wait for the outcome.
func decide(w *world.World, m *world.Machine, rebuildAfter time.Duration) {
	cmd := &state.Command{Time: time.Now(), Set: &state.Set{Key: "rebuild-after", Value: rebuildAfter.String()}}
	n := m.Node()
	go n.Propose(w.Ctx, cmd)
}

// TestFailure29NodeWithoutRoomForTheLog: the cluster's log finds no room on a node. It gives its
// place to others, whether it leads or not, and comes back when there is room.
func TestFailure29NodeWithoutRoomForTheLog(t *testing.T) {
	run(t, 3, func(t *testing.T, w *world.World) {
		for i, m := range []*world.Machine{follower(w), w.Leader()} {
			n := m.Node()
			was := n.Self()
			m.Log().SetFull(true)
			decide(w, w.Others(m)[0], time.Duration(100+i)*time.Second)
			w.Until(15*time.Second, "it is replaced", func() bool { return w.Served() && ended(w, was)() })
			if r := n.NoRoom(); r == nil || !r.Log || r.Waiting == 0 {
				t.Errorf("%s says %+v", m.Host, r)
			}
			m.Log().SetFull(false)
			back(w, 15*time.Second)
			if r := n.NoRoom(); r != nil || n.Self() == was {
				t.Errorf("%s has room, is %+v and says %+v", m.Host, n.Self(), r)
			}
		}
	})
}

// TestFailure29AloneWithoutRoomForTheLog: a cluster of one node has no room for its log. It serves
// what it has.
func TestFailure29AloneWithoutRoomForTheLog(t *testing.T) {
	run(t, 1, func(t *testing.T, w *world.World) {
		m := w.Machine(0)
		n := m.Node()
		was := n.Self()
		m.Log().SetFull(true)
		decide(w, m, 100*time.Second)
		w.Until(5*time.Second, "its log waits", func() bool { r := n.NoRoom(); return r != nil && r.Waiting > 0 })
		for range 1000 {
			if w.Pass(20 * time.Millisecond); !n.Leased() || n.Self() != was {
				t.Fatalf("it lost its lease after %s", n.NoRoom().Waiting)
			}
		}
		m.Log().SetFull(false)
		w.Until(5*time.Second, "it decides", func() bool { return n.Map().Settings.RebuildAfter == 100*time.Second })
	})
}

// TestFailure29StartOnAFullDisk: a node is started on a full file system, which has its record. It
// takes its place, with a new incarnation, though no file can be made or grow.
func TestFailure29StartOnAFullDisk(t *testing.T) {
	run(t, 3, func(t *testing.T, w *world.World) {
		m := w.Machine(1)
		was := m.Node().Self()
		w.Kill(world.Vanish, m)
		m.FS().SetCapacity(m.FS().Used(), 1)
		m.Start()
		w.Until(15*time.Second, "it is back", func() bool { return w.AllServe() })
		if n := m.Node(); n.Self() == was || n.NoRoom() != nil {
			t.Errorf("it is %+v, was %+v, and says %+v", n.Self(), was, n.NoRoom())
		}
	})
}

// TestFailure29RecordWithoutRoom: a file system has no room for the node's record. On one that
// copies on write that is so for an overwrite, too. The node waits and says so.
func TestFailure29RecordWithoutRoom(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT} {
		t.Run(fmt.Sprint(errno), func(t *testing.T) {
			run(t, 3, func(t *testing.T, w *world.World) {
				m := w.Machine(1)
				was := m.Node().Self()
				w.Kill(world.Vanish, m)
				var full atomic.Bool
				full.Store(true)
				m.Disturb(func(op, name string) error {
					if full.Load() && (op == "write" || op == "create") && strings.HasPrefix(name, m.Dirs()[0]+"/epoch") {
						return errno
					}
					return nil
				})
				m.Start()
				n := m.Node()
				w.Until(10*time.Second, "it says that it waits", func() bool { r := n.NoRoom(); return r != nil && !r.Log && r.Waiting > 0 })
				w.Pass(5 * time.Second)
				if n.Self().Node != state.NoNode || m.Err() != nil {
					t.Fatalf("it is %v, with %v", n.Self(), m.Err())
				}
				full.Store(false)
				w.Until(10*time.Second, "it is back", func() bool { return n.Self() != was && w.AllServe() && n.NoRoom() == nil })
			})
		})
	}
}

// Drives that share a thin pool refuse writes together, and giving one up would help nobody.
func TestDrivesThatAllRefuseWritesStay(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Disks: 3, Groups: 64}, func(t *testing.T, w *world.World) {
		m := w.Machine(0)
		stores := m.Node().Stores()
		var full atomic.Bool
		full.Store(true)
		m.Disturb(func(op, name string) error {
			if full.Load() && op == "write" && strings.Contains(name, "/journal/") {
				return syscall.ENOSPC
			}
			return nil
		})
		done := make(chan error, len(stores))
		for _, st := range stores {
			unused := st.Group(1000)
			if err := unused.Stage(&objstore.Entry{Kind: objstore.KindNoop, Number: objstore.Number{Term: 1, LSN: 1}}); err != nil {
				t.Fatal(err)
			}
			go func() { done <- st.SyncWait() }()
		}
		w.Pass(1500 * time.Millisecond)
		if len(done) > 0 {
			t.Errorf("a sync has not waited: %v", <-done)
		}
		full.Store(false)
		w.Pass(time.Second)
		for _, st := range stores {
			if err := st.Err(); err != nil {
				t.Error(err)
			}
		}
	})
}
