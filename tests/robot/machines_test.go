package robot

import (
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// machine is a simulated machine, with what only someone who stands beside it knows.
type machine struct {
	*world.Machine
	id     state.NodeID
	zone   string
	class  string   // of its drives; "": detected
	drives []*drive // none: it only votes
	tree   *mounts  // of its last process

	lost     bool // it can never be started again
	removed  bool // from the cluster
	powerCut bool // since its last start
	cutOff   bool // from some or all other machines
	slowLink bool
	logFull  bool

	twoNetworks bool
	unplugged   bool // from the peer network
}

// addMachine brings a machine with drives of these sizes. It does not run yet.
func (r *robot) addMachine(zone string, sizes ...int64) *machine {
	m := &machine{Machine: r.w.Add(), id: state.NoNode, zone: zone, twoNetworks: r.plan.twoNetworks}
	for _, size := range sizes {
		r.plug(m, size)
	}
	m.Setup = m.setup
	r.machines = append(r.machines, m)
	return m
}

// plug mounts a new drive at a new directory.
func (r *robot) plug(m *machine, size int64) *drive {
	d := newDrive(r.rand.Uint64(), fmt.Sprint("/disk", len(m.drives)), size)
	m.drives = append(m.drives, d)
	if m.runs() {
		m.tree.add(d)
	}
	return d
}

func (m *machine) setup(o *daemon.Options) {
	m.tree = &mounts{root: m.FS(), drives: map[string]mount{}}
	for i, d := range m.drives {
		if m.powerCut {
			d.fs.Store(d.fs.Load().Cut())
		} else {
			d.fs.Store(d.fs.Load().Kill())
		}
		d.slow.Store(false) // a start waits for syncs under a mutex
		m.tree.add(d)
		if i > 0 {
			o.Node.Dirs = append(o.Node.Dirs, d.path)
		}
	}
	m.powerCut = false
	o.Node.Store.FS, o.Node.Name, o.Node.Zone, o.Node.StripeBlocksMin = m.tree, m.Host, m.zone, coldBlocks/2
	o.Node.Class, o.Node.Store.ScrubPeriod = m.class, 24*time.Hour
	if m.twoNetworks {
		o.Node.PeerListen = m.PeerListen()
	}
	if o.Node.VNodes = state.DefaultVNodes; len(m.drives) == 0 {
		o.Node.VNodes = 0
	}
}

func (m *machine) runs() bool { return m.Node() != nil }

func (m *machine) serves() bool {
	_, yes := m.Serves()
	return yes
}

func (m *machine) stores() bool { return m.serves() && slices.ContainsFunc(m.drives, (*drive).works) }

func (m *machine) drive(path string) *drive {
	if i := slices.IndexFunc(m.drives, func(d *drive) bool { return d.path == path }); i >= 0 {
		return m.drives[i]
	}
	return nil
}

// emptyLog makes room for raft's log, and reports whether there was none.
func (m *machine) emptyLog() (changed bool) {
	m.Log().SetFull(false)
	changed, m.logFull = m.logFull, false
	return changed
}

// ref names the node in a request.
func (m *machine) ref() string { return fmt.Sprint(m.id) }

func (m *machine) String() string { return fmt.Sprintf("%s (node %d)", m.Host, m.id) }

// those lists the machines of the cluster that have a property.
func (r *robot) those(have func(*machine) bool) []*machine {
	return slices.DeleteFunc(slices.Clone(r.machines), func(m *machine) bool { return m.removed || !have(m) })
}

func (r *robot) failedDrives() (n int) {
	for _, m := range r.machines {
		for _, d := range m.drives {
			if d.failed.Load() {
				n++
			}
		}
	}
	return n
}

// node finds the machine of a node that the cluster has named.
func (r *robot) node(id state.NodeID) *machine {
	i := slices.IndexFunc(r.machines, func(m *machine) bool { return m.id == id })
	if i < 0 {
		r.fatalf("the cluster names node %d, which does not exist", id)
	}
	return r.machines[i]
}

// kill ends the daemons of machines in the same instant.
func (r *robot) kill(how world.Way, machines ...*machine) {
	var list []*world.Machine
	for _, m := range machines {
		m.powerCut = m.powerCut || how == world.Power
		list = append(list, m.Machine)
	}
	r.w.Kill(how, list...)
}

// repairNetwork undoes all faults of the network.
func (r *robot) repairNetwork() (changed bool) {
	r.w.Net.HealAll()
	for _, m := range r.machines {
		changed = changed || m.cutOff || m.slowLink || m.unplugged
		m.cutOff, m.slowLink, m.unplugged = false, false, false
	}
	return changed
}
