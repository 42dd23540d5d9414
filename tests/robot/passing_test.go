package robot

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// returnMax is how long a node may take to use a drive again that works.
const returnMax = time.Minute

// passingTrouble hits all drives of one machine, of some or of all, and ends. The cluster has to
// take them back without the operator.
func (r *robot) passingTrouble() bool {
	list := r.those((*machine).stores)
	if some := slices.DeleteFunc(slices.Clone(list), func(*machine) bool { return r.oneIn(2) }); len(some) > 0 {
		list = pick(r, [][]*machine{some[:1], some, list})
	}
	trouble := world.NewTrouble(pick(r, world.TroubleKinds))
	r.notef("FAULT: %s on the drives of %v, for 30 s", trouble.Kind, list)
	var hit []*drive
	for _, m := range list {
		for _, d := range m.drives {
			if d.works() {
				d.trouble.Store(trouble)
				hit = append(hit, d)
			}
		}
	}
	end := time.Now().Add(30 * time.Second)
	r.visit(time.Second)
	time.Sleep(time.Until(end))
	trouble.End()
	for _, m := range list {
		for _, d := range m.drives {
			if slices.Contains(hit, d) {
				r.awaitDrive(m, d)
			}
		}
	}
	return true
}

// breakDrive has a drive fail until the operator repairs it.
func (r *robot) breakDrive() bool { return r.failDrive(false) }

// mount repairs and mounts a drive. Its node must then take it back.
func (r *robot) mount(s health.Subject) (changed bool) {
	m, d := r.node(s.Node), r.driveOf(s)
	changed = !d.works()
	d.failed.Store(false)
	d.mounted.Store(true)
	if changed {
		r.awaitDrive(m, d)
	}
	return changed
}

// awaitDrive fails the test if a node that serves does not take a drive back that works.
func (r *robot) awaitDrive(m *machine, d *drive) {
	away := func() bool {
		return m.runs() && slices.ContainsFunc(m.Node().Disks(), func(i node.DiskInfo) bool {
			return i.Dir == d.path && (i.State == node.DiskMissing || i.State == node.DiskFailed && i.Quarantine != health.QuarantineHeld)
		})
	}
	if r.await(returnMax, func() bool { return !away() }); away() && m.serves() && !m.Node().Engine().HasOnlySlowPartner() {
		r.fatalf("%v does not take its drive %s back: %+v", m, d.path, m.Node().Disks())
	}
}
