package robot

import (
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

const (
	// failover is the longest wait that is no harm: leases end, and others take over. It is shorter
	// than rebuildAfter, so that a rebuild does not make a wrong promise come true.
	failover = 15 * time.Second
	// roomWait is how much longer a write to a full drive may wait, while the encoder frees room.
	roomWait = 20 * time.Second
	// lag is how long the status may contradict the guests.
	lag = 40 * time.Second
)

// testClaim asks the cluster what it would withstand, and causes that.
func (r *robot) testClaim() {
	if len(r.those((*machine).stores)) == 0 || !r.hasQuorum() {
		return
	}
	pick(r, []func(experience){r.testSurvival, r.testStop})(r.visit(time.Second))
}

func (r *robot) testSurvival(before experience) {
	s := r.look(r.contact()).Survives
	if s == nil || len(r.those((*machine).stores)) == 0 {
		return
	}
	m := pick(r, r.those((*machine).runs))
	switch what := r.rand.IntN(3); {
	case what == 0 && s.Zone && m.zone != "":
		r.notef("claim: survives any zone")
		r.down(r.those(func(o *machine) bool { return o.zone == m.zone && o.runs() })...)
	case what == 1 && s.Drive:
		r.notef("claim: survives any drive")
		r.loseDrive()
	case s.Node:
		r.notef("claim: survives any node")
		r.down(m)
	default:
		return
	}
	r.unharmed(before, "a loss that the cluster said it survives")
}

// testStop asks for each node, or for pairs, until the cluster permits a stop.
func (r *robot) testStop(before experience) {
	running := r.those((*machine).runs)
	for range running {
		chosen := some(r, running, pick(r, []int{1, 1, 2}))
		var refs []string
		for _, m := range chosen {
			refs = append(refs, m.ref())
		}
		check, err := r.client().OKToStop(r.ctx(), manage.StopRequest{Nodes: strings.Join(refs, ",")})
		if err != nil || !check.OK {
			continue
		}
		r.notef("claim: %v may stop", chosen)
		for _, m := range chosen {
			m.Stop()
		}
		r.unharmed(before, "a stop that the cluster permitted")
		return
	}
}

// unharmed fails the test if a cell that worked before a step waits or fails after it.
func (r *robot) unharmed(before experience, step string) {
	patience := failover
	if r.isSlow() {
		patience *= 4
	}
	after := r.visit(patience)
	if r.filled && len(after.who(waits)) > 0 {
		full := r.look(r.contact()).Findings
		if slices.ContainsFunc(full, func(f health.Finding) bool { return f.Code == health.DriveFull }) {
			after = r.visit(roomWait)
		}
	}
	for c, now := range after {
		if before[c] == works && now != works && now != noSpace {
			r.fatalf("after %s, %v %s (group %d)", step, c, now, c.group(r.w.Map()))
		}
	}
}

func (r *robot) isSlow() bool {
	return len(r.those(func(m *machine) bool {
		return m.slowLink || slices.ContainsFunc(m.drives, func(d *drive) bool { return d.slow.Load() })
	})) > 0
}

// fillCluster writes 90 % of the available bytes, and may then continue until a write fails.
func (r *robot) fillCluster() bool {
	if !r.plan.small || r.filled || !r.hasQuorum() || len(r.visit(time.Second).troubles()) > 0 {
		return false
	}
	r.await(rebuildAfter+lag, r.atRest)
	space, err := r.client().Space(r.ctx())
	if err != nil || space.Available > 64<<20 || !r.atRest() {
		return false
	}
	r.filled = true
	g := r.guests[0]
	if m := r.w.Map(); m.Destination(m.Working(g.name)).ID != space.Pools[0].Pool {
		return false
	}
	r.notef("claim: %d KiB are available", space.Available>>10)
	promised := int64(space.Available) / 10 * 9
	limit := pick(r, []int64{promised, 96 << 20, 96 << 20})
	written := r.pour(g, limit)
	r.notef("FAULT: %s writes %d KiB", g.name, written>>10)
	if written < promised {
		r.fatalf("%d KiB were available, and a guest got ENOSPC after %d KiB", space.Available>>10, written>>10)
	}
	return true
}

// atRest reports that no rebuild is under way or due, which would compete with guests for space.
func (r *robot) atRest() bool {
	m := r.w.Map()
	for _, n := range m.Nodes {
		if !n.Up && !n.Out && !n.Removed {
			return false
		}
	}
	return len(m.Transfers) == 0 && r.look(r.contact()).Moving.Nodes == 0
}
