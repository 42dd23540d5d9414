package robot

import (
	"errors"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// These faults give nodes different histories. The operator must decide before anything else
// happens, so each fault follows its remedy at once.

// isPlain reports whether the cluster is well, and three nodes each have all its data.
func (r *robot) isPlain() bool {
	return len(r.machines) == 3 && len(r.those((*machine).stores)) == 3 && r.standby == nil && !r.plan.small && len(r.w.Map().Rescues) == 0 &&
		!slices.ContainsFunc(r.w.Map().LivePools(), func(p *state.Pool) bool { return p.Copies < 3 || p.Code.Encodes() }) && r.isWell()
}

// isWell reports whether no earlier fault is left.
func (r *robot) isWell() bool {
	troubled := func(m *machine) bool {
		return !m.serves() || m.cutOff || m.slowLink || m.unplugged || m.logFull ||
			slices.ContainsFunc(m.drives, func(d *drive) bool { return !d.works() || d.slow.Load() || d.foreign.Load() > 0 })
	}
	if len(r.those(troubled)) > 0 || !r.w.WholeNow() || slices.ContainsFunc(r.cells(), func(c *cell) bool { return c.spoiled }) {
		return false
	}
	_, open := r.openFindings()
	return len(open) == 0 && len(r.visit(time.Second).troubles()) == 0
}

// awaitFinding returns a finding when a machine reports it. Unlike await, it does not check the
// leases, of which each side of a split grants its own.
func (r *robot) awaitFinding(at *machine, code health.Code) health.Finding {
	for range 60 {
		all := r.look(at).Findings
		if i := slices.IndexFunc(all, func(f health.Finding) bool { return f.Code == code }); i >= 0 {
			return all[i]
		}
		time.Sleep(time.Second)
	}
	r.fatalf("%v does not report %s", at, code)
	return health.Finding{}
}

// decide follows the remedy of a fork or a split. No finding may offer another way meanwhile.
func (r *robot) decide(at *machine, code health.Code, kind health.OpKind) {
	f := r.awaitFinding(at, code)
	for _, other := range slices.DeleteFunc(r.look(at).Findings, r.isChosen) {
		for _, remedy := range other.Remedies {
			if other.Severity != health.Info && other.Code != health.RequestsWait && (remedy.Steps[0].Kind != kind || !remedy.Loses) {
				r.fatalf("during %s, %s has the remedy %+v", code, other.Code, remedy)
			}
		}
	}
	r.step(at, f, f.Remedies[0], f.Remedies[0].Steps[0])
	r.repairNetwork()
	r.expect(lag, string(code)+" ends on all nodes", func() bool {
		return len(r.those(func(m *machine) bool { return slices.Contains(codesOf(r.look(m).Findings), code) })) == 0
	})
	r.operate()
}

// keepGuestsFrom stands for an operator who stops the guests of one side.
func (r *robot) keepGuestsFrom(machines ...*machine) {
	for _, m := range machines {
		r.w.Net.Cut("guest", m.Host)
	}
}

// split rescues a node that is only cut off, while the others keep their quorum.
func (r *robot) split() bool {
	if !r.isPlain() {
		return false
	}
	order := some(r, r.machines, 3)
	alone := order[0]
	r.notef("FAULT: %v is cut off, and is rescued by mistake", alone)
	alone.Isolate()
	r.keepGuestsFrom(alone)
	r.awaitFinding(alone, health.NoQuorum)
	r.visit(2 * failover) // the old side gets newer writes
	_, err := alone.Rescue()
	r.must(err, "rescue")
	r.repairNetwork()
	r.keepGuestsFrom(alone)
	r.awaitFinding(order[1], health.Split)
	r.decide(alone, health.Split, health.UndoRescue)
	return true
}

// fork restores two of three machines from images, which lack the guests' last writes.
func (r *robot) fork() bool {
	if !r.isPlain() {
		return false
	}
	order := some(r, r.machines, 3)
	newest, restored := order[0], order[1:]
	r.notef("FAULT: %v are restored from old images", restored)
	r.kill(world.Power, order...)
	var restores []func()
	for _, m := range restored {
		image := m.Image()
		restores = append(restores, func() { m.Restore(image) })
		for _, d := range m.drives {
			old := d.fs.Load().Clone()
			restores = append(restores, func() { d.fs.Store(old) })
		}
	}
	for _, m := range order {
		r.start(m)
	}
	r.operate() // the guests write meanwhile
	r.kill(world.Power, order...)
	r.keepGuestsFrom(restored...)
	for _, restore := range restores {
		restore()
	}
	for _, m := range restored {
		r.start(m)
	}
	r.expect(2*time.Minute, "the restored nodes serve", func() bool { return restored[0].serves() && restored[1].serves() })
	r.start(newest)
	r.awaitFinding(newest, health.Forked)
	r.decide(restored[0], health.Forked, health.KeepSide)
	return true
}

// keepForkedSide does what the remedy of a fork says first. The guests must lose nothing by it.
func (r *robot) keepForkedSide() error {
	forked := r.those(func(m *machine) bool { return m.Fork() != nil })
	others := r.those(func(m *machine) bool { return m.Fork() == nil })
	if len(forked) == 0 {
		return errors.New("no node is forked")
	}
	for _, m := range others {
		m.Stop()
	}
	_, err := forked[0].Rescue()
	for _, m := range others {
		if err == nil {
			r.start(m)
			r.awaitFinding(m, health.Superseded)
			err = m.Rejoin()
		}
	}
	return err
}
