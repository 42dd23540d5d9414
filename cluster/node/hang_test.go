package node_test

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// hang makes calls to files below a directory of a machine hang, all or those of one kind, until it
// is told to let them go. held counts them.
func hang(m *world.Machine, dir, kind string) (held *atomic.Int64, release func()) {
	held = new(atomic.Int64)
	gate := make(chan struct{})
	m.Disturb(func(op, name string) error {
		if (kind == "" || op == kind) && strings.HasPrefix(name, dir+"/") {
			held.Add(1)
			<-gate
		}
		return nil
	})
	return held, func() { m.Disturb(nil); close(gate) }
}

const hangLimit = 6 * time.Second

func limited(_ *world.Machine, o *daemon.Options) { o.Node.Store.HangTimeout = hangLimit }

// diskInfo is what a node says of one of its disks.
func diskInfo(m *world.Machine, dir string) node.DiskInfo {
	list := m.Node().Disks()
	return list[slices.IndexFunc(list, func(d node.DiskInfo) bool { return d.Dir == dir })]
}

// inSync says that a node has every group in sync, and every group a primary in service.
func inSync(w *world.World, m *world.Machine) func() bool {
	return func() bool {
		self, serves := m.Serves()
		return serves && !slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool {
			return !slices.Contains(g.InSync, self) || !w.Map().InService(g.Primary)
		})
	}
}

// TestFailure27OneHungDiskOfTwoEndsAlone: one of a node's two disks hangs. The node steps aside
// while that lasts, at most for as long as a disk may hang. Then that disk alone has ended, though
// not one of its calls ever comes back: the node serves, and its groups come to its other disk.
func TestFailure27OneHungDiskOfTwoEndsAlone(t *testing.T) {
	world.Run(t, world.Options{Groups: 64, Disks: 2, Setup: limited}, func(t *testing.T, w *world.World) {
		m, bad := w.Machine(1), w.Machine(1).Dirs()[1]
		w.Until(20*time.Second, "both disks have groups", func() bool {
			return !slices.ContainsFunc(m.Node().Disks(), func(d node.DiskInfo) bool { return len(d.Store.Groups()) <= 8 })
		})
		held, release := hang(m, bad, "")
		w.Kill(world.Vanish, w.Machine(2)) // so that every group's members take entries
		w.Until(5*time.Second, "the disk hangs", func() bool { return held.Load() > 0 })
		d := w.Until(hangLimit+5*time.Second, "it is ended", func() bool {
			i := diskInfo(m, bad)
			return i.State == node.DiskFailed && strings.Contains(i.Why, "no answer")
		})
		t.Logf("ended %s after it was noticed", d)
		d = w.Until(20*time.Second, "the node has everything on its other disk", inSync(w, m))
		t.Logf("whole %s after that", d)
		if i := diskInfo(m, bad); i.State != node.DiskFailed {
			t.Errorf("while the disk hangs: %+v", i)
		}
		release()
		w.Until(time.Minute, "the disk is taken back", func() bool { return diskInfo(m, bad).State != node.DiskFailed && w.AllServe(m) })
		w.Until(20*time.Second, "the node has everything", inSync(w, m))
	})
}

// TestFailure27DiskOfTheLogHangs: the cluster's log lies on a disk that hangs, and the node's data
// on others that work. The node cannot follow what the cluster decides, such as who may write a
// disk. So it gives its place up, whether it leads or not.
func TestFailure27DiskOfTheLogHangs(t *testing.T) {
	run(t, 3, func(t *testing.T, w *world.World) {
		for i, m := range []*world.Machine{follower(w), w.Leader()} {
			was, release := m.Node().Self(), sync.OnceFunc(m.Log().Hang())
			defer release() // the node could not end otherwise
			decide(w, w.Others(m)[0], time.Duration(100+i)*time.Second)
			d := w.Until(20*time.Second, "it is replaced", func() bool { return w.Served() && ended(w, was)() })
			t.Logf("replaced after %s", d)
			release()
			back(w, 15*time.Second)
		}
	})
}

// TestFailure27OnlyDiskHangs: a node's only disk hangs, and ending it would help nobody. The node
// asks for no lease as long as it lasts, so that others take over, and goes on when it is over.
func TestFailure27OnlyDiskHangs(t *testing.T) {
	world.Run(t, world.Options{Groups: 64, Setup: limited}, func(t *testing.T, w *world.World) {
		m := w.Machine(1)
		was, disk := m.Node().Self(), m.Dirs()[0]
		// holds no lock meanwhile, so that virtual time passes
		held, release := hang(m, disk+"/journal", "sync")
		st := m.Node().Stores()[0]
		st.Sync(func(error) {})
		w.Until(5*time.Second, "the disk hangs", func() bool { return held.Load() > 0 })
		w.Until(10*time.Second, "the node is out of service", ended(w, was))
		w.Pass(3 * hangLimit)
		if _, serves := m.Serves(); st.Err() != nil || st.Late() < hangLimit || serves {
			t.Errorf("the disk: %v, late for %s; the node serves: %v", st.Err(), st.Late(), serves)
		}
		release()
		w.Until(20*time.Second, "it is back, with what it has", func() bool { return inSync(w, m)() && diskInfo(m, disk).State == node.DiskInUse })
	})
}
