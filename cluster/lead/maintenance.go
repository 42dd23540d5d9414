package lead

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// maintenanceGrace is the least time that a new leader gives a maintenance, whatever its clock
	// says.
	maintenanceGrace = time.Minute

	handOverTimeout = time.Second
	handOverPause   = 2 * time.Second // between two attempts
)

// maintenanceTimers are the leader's own. Only Begin and Run use them.
type maintenanceTimers struct {
	ends     map[uint64]time.Time // by Maintenance.Index; monotonic
	handOver time.Time            // not before
}

// prepareMaintenance adds what Apply needs to decide whether the cluster can spare the node.
func (l *Leader) prepareMaintenance(cmd *state.Command) error {
	if l.keeper.Unsure() {
		return errUnsure
	}
	m, c := l.cons.Map(), cmd.StartMaintenance
	cmd.Time = time.Now() // leaders compare the end with their clocks, not with the proposer's
	c.Leased, c.Voters = l.keeper.Leased(), nil
	for _, uuid := range l.cons.Voters() {
		id := state.NoNode
		if n := m.NodeByUUID(uuid); n != nil {
			id = n.ID
		}
		c.Voters = append(c.Voters, id)
	}
	return nil
}

// maintenance ends each maintenance whose time is up, and has another node lead during this one's.
func (l *Leader) maintenance(ctx context.Context, m *state.Map) {
	var ends map[uint64]time.Time
	for _, n := range m.Nodes {
		if !m.InMaintenance(n.ID) {
			continue
		}
		x := n.Maintenance
		end, known := l.timers.ends[x.Index]
		if !known {
			most := min(x.Until.Sub(x.Since), state.MaintenanceMax)
			end = time.Now().Add(min(max(time.Until(x.Until), maintenanceGrace), most))
		}
		if ends == nil {
			ends = map[uint64]time.Time{}
		}
		if ends[x.Index] = end; time.Now().After(end) {
			l.expire(ctx, n)
		} else if n.UUID == l.self {
			l.handOver(ctx, m)
		}
	}
	l.timers.ends = ends
}

func (l *Leader) expire(ctx context.Context, n *state.Node) {
	l.task(ctx, fmt.Sprintf("end of maintenance %d", n.ID), func(ctx context.Context) bool {
		ok := l.propose(ctx, "end of maintenance", &state.Command{EndMaintenance: &state.EndMaintenance{Node: n.ID, Expired: n.Maintenance.Index}})
		if ok {
			l.log.Warn("a node's maintenance has expired", "node", n.ID, "up", n.Up,
				"next", "if it needs more time, renew it with `sheep node maintenance`")
		}
		return ok
	})
}

// handOver transfers the leadership to a voter that is not in maintenance, if one is ready.
func (l *Leader) handOver(ctx context.Context, m *state.Map) {
	if time.Now().Before(l.timers.handOver) {
		return
	}
	voters := l.cons.Voters()
	for _, n := range m.Nodes {
		if n.Maintenance == nil && slices.Contains(voters, n.UUID) && l.candidate(m, n, true).ready {
			l.timers.handOver = time.Now().Add(handOverPause)
			l.task(ctx, "leadership", func(context.Context) bool {
				l.cons.HandOverTo(n.UUID, n.Addr, handOverTimeout)
				return false
			})
			return
		}
	}
}
