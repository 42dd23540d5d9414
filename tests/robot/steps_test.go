package robot

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// step does one operation of a remedy that at has given, and reports whether that changed
// something. A second refusal fails the test.
func (r *robot) step(at *machine, f health.Finding, remedy health.Remedy, op health.Op) (changed bool) {
	noted := len(r.steps)
	r.notef("REMEDY for %s: %s %+v %.60s", f.Code, op.Kind, op.Subject, op.Arg)
	var err error
	changed = true
	node := manage.NodeRequest{Node: fmt.Sprint(op.Subject.Node)}
	switch op.Kind {
	case health.Wait:
		r.await(waitMax, func() bool { return r.look(at).Moving.Nodes == 0 })
		changed = false
	case health.Start:
		changed = r.bringBack(r.node(op.Subject.Node))
	case health.Stop:
		r.node(op.Subject.Node).Stop()
	case health.Mount:
		changed = r.mount(op.Subject)
	case health.Unmount:
		changed = r.driveOf(op.Subject).mounted.Swap(false)
	case health.ReturnDrive:
		_, err = r.node(op.Subject.Node).Node().AddDisk(r.ctx(), op.Subject.Name)
	case health.AddNode:
		r.addNode(op)
	case health.AddDrive:
		r.addDrive(r.node(op.Subject.Node), op.Arg)
	case health.SetClass:
		r.setClass(r.node(op.Subject.Node), r.driveOf(op.Subject), op.Arg)
	case health.Manual, health.YieldMirror, health.DeleteVDIs, health.EmptyTrash:
		if f.Code == health.DataDamaged && op.Subject.Kind == health.KindMirror {
			changed = r.repairFromStandby()
			break
		}
		changed = r.repairByHand(f) || op.Subject.Kind == health.KindNode && r.repairNode(r.node(op.Subject.Node), op.Arg)
	case health.Drain:
		_, err = at.Admin().DrainNode(r.ctx(), node)
	case health.Undrain:
		_, err = at.Admin().CancelDrain(r.ctx(), node)
	case health.RemoveNode:
		if _, err = at.Admin().RemoveNode(r.ctx(), node); err == nil {
			m := r.node(op.Subject.Node)
			m.removed = true
			m.Scrap()
		}
	case health.RemoveDrive:
		err = r.node(op.Subject.Node).Admin().RemoveDisk(r.ctx(), op.Subject.Name)
	case health.Force:
		err = r.force(at, remedy)
	case health.Rescue:
		err = r.rescue(at, remedy)
	case health.JoinRescue:
		m := at // its own remedy has no subject
		if op.Subject.Kind == health.KindNode {
			m = r.node(op.Subject.Node)
		}
		if codes := codesOf(r.look(m).Findings); !slices.Contains(codes, health.Superseded) {
			r.fatalf("%v is to join a rescue, and reports %v", m, codes)
		}
		err = m.Rejoin()
	case health.KeepSide:
		err = r.keepForkedSide()
	case health.UndoRescue:
		_, err = at.UndoRescue()
	case health.SetMinCopies:
		_, err = at.Admin().Configure(r.ctx(), manage.ConfigureRequest{Key: "min-copies", Value: op.Arg})
	case health.SetFillLimit:
		_, err = at.Admin().Configure(r.ctx(), manage.ConfigureRequest{Key: "fill-limit", Value: op.Arg})
	case health.Check:
		_, err = at.Admin().Verify(r.ctx(), manage.VerifyRequest{})
		changed = r.restoreDamaged(f)
	default:
		r.fatalf("the robot does not know the operation %s", op.Kind)
	}
	if err != nil { // the cluster may have changed since the status, but not twice
		if r.notef("refused: %v", err); r.refused {
			r.fatalf("the remedy was refused: %s: %v", remedy.Text, err)
		}
		r.refused = true
		return false
	}
	if !changed {
		r.steps = slices.Delete(r.steps, noted, noted+1)
	}
	return changed
}

// bringBack starts a node, or repairs the network if it runs.
func (r *robot) bringBack(m *machine) (changed bool) {
	if m.runs() {
		return r.repairNetwork()
	}
	r.start(m)
	r.look(m)
	r.await(10*time.Second, m.serves)
	return true
}

// addNode adds a machine with a large drive: in the zone that was named, or else in a new one.
func (r *robot) addNode(op health.Op) {
	zone := op.Subject.Name
	if zone == "" && r.plan.zones > 0 {
		zone = fmt.Sprint("z", len(r.machines))
	}
	m := r.addMachine(zone, largeDrive)
	m.class = op.Arg
	r.start(m)
	r.expect(time.Minute, "the new node serves", m.serves)
	m.id = m.Node().Self().Node
	r.notef("%v is new, in zone %q", m, zone)
}

func (r *robot) addDrive(m *machine, class string) {
	d := r.plug(m, largeDrive)
	r.must(m.Admin().AddDisk(r.ctx(), d.path), "add a drive")
	if class != "" {
		r.setClass(m, d, class)
	}
}

// repairByHand undoes the fault that a finding is about, where only a person can.
func (r *robot) repairByHand(f health.Finding) (changed bool) {
	switch f.Code {
	case health.NoQuorum:
		if !strings.HasPrefix(f.Remedies[0].Text, "free space") {
			return r.repairNetwork()
		}
		for _, m := range r.those(func(m *machine) bool { return strings.HasPrefix(f.Text, m.Host+": ") }) {
			changed = m.emptyLog()
		}
	case health.CutOff, health.Detour, health.PathDown, health.NodeSlow, health.NodeUnknown, health.NodeUnusable:
		return r.repairNetwork()
	case health.LogFull:
		return r.node(f.Subject.Node).emptyLog()
	case health.DriveSlow:
		return r.driveOf(f.Subject).slow.Swap(false)
	case health.DataDamaged:
		return r.restoreDamaged(f)
	case health.BlocksSetAside: // it restores backups instead
		fs := r.node(f.Subject.Node).FS()
		for name := range fs.Files() {
			changed = strings.HasPrefix(name, f.Subject.Name+"/aside/") && fs.Remove(name) == nil || changed
		}
	case health.JobStalled:
		return r.repairNetwork()
	case health.Joining:
		for _, m := range r.those(func(m *machine) bool { return !m.lost && !m.runs() }) {
			changed = r.bringBack(m)
		}
		return r.repairNetwork() || changed
	case health.DriveFull, health.DriveNearFull, health.NoSpaceToCopy, health.SpaceLow:
		return r.freeDrives()
	case health.MirrorBehind, health.MirrorDiverged, health.MirrorDiffers:
		return r.repairMirror(f.Code)
	}
	return changed
}

// repairNode does what a step's words say to bring a running node back into service.
func (r *robot) repairNode(m *machine, words string) (changed bool) {
	switch {
	case strings.HasPrefix(words, "free space"):
		return m.emptyLog()
	case strings.Contains(words, "firewalls"), strings.Contains(words, "the network"):
		return r.repairNetwork()
	case strings.Contains(words, "may have writes"): // the rescue has announced the loss
		r.must(m.Rejoin(), "join the rescued cluster")
		return true
	}
	return false
}

// restoreDamaged overwrites the cells that cannot be read, as a restore from a backup does.
func (r *robot) restoreDamaged(f health.Finding) (changed bool) {
	e := r.visit(time.Second)
	for c, got := range e {
		if got == ioError && affects(f, c.guest.name) {
			if m := r.w.Map(); c.loss == nothing && !c.spoiled && r.failedDrives() < m.Pool(c.group(m).Pool()).MinCopies {
				r.fatalf("%v is damaged, although no fault has destroyed it", c)
			}
			c.begin(c.restore)
			changed = true
		}
	}
	return len(e.who(waits)) == 0 && r.restorePieces() || changed
}

// freeDrives deletes the files of other programs.
func (r *robot) freeDrives() (changed bool) {
	for _, m := range r.machines {
		for _, d := range m.drives {
			if d.foreign.Load() > 0 {
				d.setForeign(0)
				changed = true
			}
		}
	}
	return changed
}

// force notes the loss that the preview announces, and then forces.
func (r *robot) force(at *machine, remedy health.Remedy) error {
	plan, err := at.Admin().PreviewForce(r.ctx(), struct{}{})
	if err != nil {
		return err
	}
	m := r.w.Map()
	for _, l := range plan.Losses {
		if l.Older+l.Gone+l.Undecodable == 0 {
			continue
		}
		r.notef("announced loss of %s: %d MiB older, %d gone, %d undecodable", l.VDI, l.Older>>20, l.Gone>>20, l.Undecodable>>20)
		what := everything
		if l.Gone+l.Undecodable == 0 {
			what = newerWrites
		}
		r.giveUp(l.VDI, remedy, what, func(object uint32) bool {
			id := m.GroupFor(m.Working(l.VDI), object)
			return slices.ContainsFunc(slices.Concat(plan.Groups, plan.Shards), func(g state.GroupTerm) bool { return g.Group == id })
		})
	}
	_, err = at.Admin().ForceRecovery(r.ctx(), manage.ForceRequest{})
	return err
}

func (r *robot) rescue(at *machine, remedy health.Remedy) error {
	preview, _, err := at.Admin().SettledRescuePreview(r.ctx())
	if err != nil {
		return err
	}
	for _, v := range preview.VDIs {
		if v.Fate == rescue.Unconfirmed { // for the other fates, a force announces the loss
			r.giveUp(v.Name, remedy, newerWrites, func(uint32) bool { return true })
		}
	}
	if _, err = at.Rescue(); err == nil && !r.w.Map().Continues(r.program.Map()) {
		r.restartGuests(remedy)
	}
	return err
}

// restartGuests does what the manual asks for guests that have seen a history which a rescue has
// given up, such as that of an earlier rescue on another node.
func (r *robot) restartGuests(remedy health.Remedy) {
	r.notef("the guests are restarted")
	r.program.Close()
	r.expect(time.Second, "their requests end", func() bool {
		return !slices.ContainsFunc(r.cells(), func(c *cell) bool { return c.outcome() == waits })
	})
	r.program = r.w.Program(r.program.Host)
	for _, g := range r.guests {
		r.giveUp(g.name, remedy, newerWrites, func(uint32) bool { return true })
		g.disk = r.program.Disk(g.name)
	}
}

// giveUp permits the loss of some objects of a VDI.
func (r *robot) giveUp(vdi string, remedy health.Remedy, what loss, lost func(object uint32) bool) {
	if r.standby != nil {
		r.standby.mayDiffer = true
	}
	for _, p := range r.pieces {
		p.givenUp = p.givenUp || p.guest.name == vdi && lost(p.object)
	}
	for _, c := range r.cells() {
		if c.guest.name == vdi && lost(c.object) {
			if !remedy.Loses {
				r.fatalf("the remedy loses data of %s, and does not say so: %s", vdi, remedy.Text)
			}
			c.setLoss(max(c.loss, what))
		}
	}
}
