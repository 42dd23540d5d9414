package world

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/erasure"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Map is the newest agreed map that any node has had.
func (w *World) Map() *state.Map {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range w.machines {
		if m.process != nil {
			w.learn(m.process)
		}
	}
	return w.newest
}

// learn keeps a process's map if it is the newest: a node that has just started knows an older one.
// Of two histories that contradict each other, the one that serves counts.
func (w *World) learn(p *process) {
	x := p.Map()
	newer := x.Index > w.newest.Index
	rescuedApart := len(x.Rescues) > 0 && !x.Continues(w.newest) && !w.newest.Continues(x)
	if rescuedApart || x.Cluster == w.newest.Cluster && x.History().Conflicts(w.newest.History()) {
		newer = p.Leased()
	}
	if newer {
		w.newest = x
	}
}

// WholeNow says that every node that runs may serve, and every group has all its replicas in sync
// where they shall be, a primary in service, and no shard that a running holder is known to lack.
func (w *World) WholeNow() bool {
	m := w.Map()
	if !m.Formatted() {
		return false
	}
	for _, g := range m.Groups {
		if !m.InService(g.Primary) || len(g.InSync) != len(g.Target) {
			return false
		}
		for _, b := range g.InSync {
			if !m.InService(b) || !slices.Contains(g.Target, b.Node) {
				return false
			}
		}
	}
	for _, x := range w.Machines() {
		if n := x.Node(); n != nil && (!n.Leased() || slices.ContainsFunc(n.Erasure().Health(), rebuilding)) {
			return false
		}
	}
	return true
}

func rebuilding(h erasure.Health) bool { return h.Pending || h.Missing > 0 }

// Serves says as whom the machine's node has a lease, if it runs and has one.
func (m *Machine) Serves() (self state.Member, yes bool) {
	n := m.Node()
	if n == nil || m.Paused() != nil {
		return self, false
	}
	self = n.Self()
	return self, n.Leased() && m.Node() == n // it did not end meanwhile
}

// Check says what is wrong if a node has a lease though the newest map has given its place away
// (invariant 4). That must not be so at any instant.
func (w *World) Check() error {
	m := w.Map()
	for _, x := range w.Machines() {
		self, serves := x.Serves()
		if !serves || m.InService(self) {
			continue
		}
		if m = w.Map(); m.InService(self) { // it came into service after the first look at the map
			continue
		}
		if again, still := x.Serves(); still && again == self { // its lease did not end meanwhile
			return fmt.Errorf("invariant 4: %s has a lease as %+v, but map %d says it is not in service", x.Host, self, m.Index)
		}
	}
	return nil
}

// AllServe says that these machines, or all that there are, run, have leases and are in service.
func (w *World) AllServe(machines ...*Machine) bool {
	if len(machines) == 0 {
		machines = w.Machines()
	}
	m := w.Map()
	for _, x := range machines {
		if self, serves := x.Serves(); !serves || !m.InService(self) {
			return false
		}
	}
	return true
}

// Served says that every group has a primary that runs and has a lease.
func (w *World) Served() bool {
	serving := map[state.Member]bool{}
	for _, x := range w.Machines() {
		if self, serves := x.Serves(); serves {
			serving[self] = true
		}
	}
	return !slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool { return !serving[g.Primary] })
}

// Agree says that all nodes that run have the newest map. If one has another map with the same
// index, the test fails.
func (w *World) Agree() bool {
	w.T.Helper()
	m := w.Map()
	want, err := state.EncodeMap(m)
	if err != nil {
		w.T.Fatal(err)
	}
	for _, x := range w.Machines() {
		n := x.Node()
		if n == nil {
			continue
		}
		o := n.Map()
		if o.Index != m.Index {
			return false
		}
		if o == m {
			continue
		}
		if got, err := state.EncodeMap(o); err != nil || !bytes.Equal(got, want) {
			w.T.Fatalf("%s has another map at index %d (%v)", x.Host, m.Index, err)
		}
	}
	return true
}

// Leader is the machine whose node leads raft; nil: none does.
func (w *World) Leader() *Machine {
	for _, x := range w.Machines() {
		if n := x.Node(); n != nil && n.IsLeader() {
			return x
		}
	}
	return nil
}

// Whole waits until every group is whole, and compares all replicas byte by byte.
func (w *World) Whole() {
	w.T.Helper()
	w.Until(5*time.Minute, "every group is whole", w.WholeNow)
	w.Until(time.Minute, "every group is compared", func() bool { return w.Equal() == len(w.Map().Groups) })
}

// Equal compares the replicas of all groups that have a primary now, and says how many these are.
func (w *World) Equal() (groups int) {
	w.T.Helper()
	for _, m := range w.Machines() {
		n := m.Node()
		if n == nil {
			continue
		}
		done := 0
		err := n.Engine().Check(w.Ctx, nil, func(p replica.CheckProgress) {
			for _, f := range p.Findings {
				w.T.Errorf("%s finds: %s", m.Host, f)
			}
			done = p.GroupsDone
		})
		if err != nil {
			w.T.Errorf("compare the replicas of %s: %v", m.Host, err)
		}
		groups += done
	}
	return groups
}

// Dump logs how everybody is.
func (w *World) Dump() {
	m := w.Map()
	for _, n := range m.Nodes {
		w.T.Logf("node %d %s: incarnation %x, up %v, ended %v, out %v, removed %v", n.ID, n.Addr, n.Inc, n.Up, n.Ended, n.Out, n.Removed)
	}
	for _, x := range w.Machines() {
		if n := x.Node(); n != nil {
			w.T.Logf("%s: self %+v, leased %v, leads %v, map %d, error %v", x.Host, n.Self(), n.Leased(), n.IsLeader(), n.Map().Index, n.Err())
		}
	}
	for _, g := range m.Groups {
		w.T.Logf("group %d: term %d, primary %v, in sync %v, target %v, back %v", g.ID, g.Term, g.Primary, g.InSync, g.Target, g.Back)
	}
}
