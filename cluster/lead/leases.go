package lead

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Prepare fills in what the leader knows of leases as it writes a command (R6), and holds back what
// has to wait. It refuses what state.Map.Admit refuses.
func (l *Leader) Prepare(_ uint64, cmd *state.Command) error {
	if err := holdWhileOutdated(l.cons.Map(), cmd); err != nil {
		return err
	}
	if err := l.cons.Map().Admit(cmd); err != nil {
		return err
	}
	switch {
	case cmd.Register != nil:
		if err := l.cons.Map().CheckProgram("node "+cmd.Register.Addr, cmd.Proposer); err != nil {
			return err
		}
		if err := l.refuseOldImage(cmd); err != nil {
			return err
		}
		return l.prepareRegister(cmd.Register)
	case cmd.Raise != nil:
		return l.prepareRaise(cmd.Raise)
	case cmd.NodeOut != nil && cmd.NodeOut.Remove:
		return l.prepareRemove(cmd)
	case cmd.StartMaintenance != nil:
		return l.prepareMaintenance(cmd)
	case cmd.Ended != nil:
		return l.prepareEnded(cmd.Ended)
	case cmd.OpenSess != nil && cmd.OpenSess.Take:
		// groups that lost all their nodes must be known: the last writer sends them something
		// again
		if l.keeper.Unsure() || len(l.keeper.Lapsed()) > 0 {
			return fmt.Errorf("%w: the leader does not know yet which nodes are alive", consensus.ErrNotNow)
		}
	case cmd.OpenSess != nil && cmd.OpenSess.Resumes == 0:
		return l.prepareOpen(cmd.OpenSess)
	case cmd.InService != nil:
		leased := l.keeper.Leased()
		// they ask now, and get it as soon as this is applied
		for _, b := range cmd.InService.Members {
			if !slices.Contains(leased, b) {
				leased = append(leased, b)
			}
		}
		cmd.InService.Leased = leased
	case cmd.Resume != nil:
		cmd.Resume.Leased = l.keeper.Leased()
	case cmd.Sync != nil:
		cmd.Sync.Leased = l.keeper.Leased()
	case cmd.Force != nil:
		cmd.Force.Leased = l.keeper.Leased()
	}
	return nil
}

// holdWhileOutdated keeps the map of an outdated cluster as older programs left it, until its level
// is raised. Their commands wait for a leader with an older program.
func holdWhileOutdated(m *state.Map, cmd *state.Command) error {
	if !m.Outdated() || cmd.Raise != nil || cmd.IsMarker() {
		return nil
	}
	return fmt.Errorf("%w: %s", consensus.ErrNotNow, state.ErrOutdated.Error())
}

var errUnsure = fmt.Errorf("%w: the leader does not know yet which other nodes are alive", consensus.ErrNotNow)

// refuseOldImage refuses at once what Apply would refuse by R5. Such a node's word counts for no
// lease. If most voters are old images, the leader would never learn who is alive, and their
// registrations would wait for that forever.
func (l *Leader) refuseOldImage(cmd *state.Command) error {
	m, r := l.cons.Map(), cmd.Register
	if n := m.NodeByUUID(r.UUID); n == nil || n.Inc == r.Inc || n.Inc == r.PrevInc || slices.Contains(r.History, n.Inc) {
		return nil
	}
	if _, res := m.Apply(m.Index+1, cmd); res.Code == state.Wrong {
		return res.Err()
	}
	return nil
}

// prepareRegister: a new incarnation leaves every set of which another member has a lease, so it
// matters that this is known and not assumed. A new leader knows within a renewal, or when the
// leases that it took for granted have run out.
func (l *Leader) prepareRegister(r *state.Register) error {
	n := l.cons.Map().NodeByUUID(r.UUID)
	if n == nil && r.Replaces != "" {
		n = l.cons.Map().NodeByUUID(r.Replaces)
		if n != nil && !n.Ended { // Apply refuses it, so the node must keep its lease
			n = nil
		}
	}
	if n == nil {
		r.Leased = l.keeper.Leased()
		return nil
	}
	former := state.Member{Node: n.ID, Inc: n.Inc}
	if n.Inc != r.Inc && n.Boot != r.Boot && !l.keeper.Over(former) {
		return fmt.Errorf("%w: node %d may still hold a lease from before a reboot", consensus.ErrNotNow, n.ID)
	}
	if l.cons.Map().Formatted() && l.keeper.Unsure(former) {
		return errUnsure
	}
	r.Leased = l.keeper.Leased(n.ID)
	return nil
}

// prepareRaise looks after programs that write a disk. Whoever asked the nodes who follows the map
// may have missed one that was changing from one node to another.
func (l *Leader) prepareRaise(r *state.Raise) error {
	m := l.cons.Map()
	if m.Outdated() && len(l.keeper.Leased()) == 0 { // no node serves these clients, and some may be dead
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range m.Sessions {
		switch level := l.programs.kept[s.ID].level; {
		case s.Holder.Node != state.NoNode || level >= r.Level:
		case level == 0:
			return fmt.Errorf("%w: the leader has not heard from client %s yet", consensus.ErrNotNow, s.Owner)
		default:
			return &state.Error{Code: state.Busy, Text: fmt.Sprintf("client %s uses VDI %s and supports only level %d: install the newer release there first", s.Owner, m.VDI(s.Vid).Name, level)}
		}
	}
	return nil
}

func (l *Leader) prepareEnded(e *state.Ended) error {
	for _, b := range e.Members {
		if !l.keeper.Over(b) {
			return fmt.Errorf("%w: node %d incarnation %x may have a lease", consensus.ErrNotNow, b.Node, b.Inc)
		}
	}
	// sets would shrink to members that may have ended, too
	if l.cons.Map().Formatted() && l.keeper.Unsure(e.Members...) {
		return errUnsure
	}
	e.Leased = l.keeper.Leased()
	return nil
}

// endLapsed proposes the end of those whose lease has surely run out, all of them at once: a
// command for each would take the others for alive.
func (l *Leader) endLapsed(ctx context.Context) {
	lapsed := l.keeper.Lapsed()
	if len(lapsed) == 0 {
		return
	}
	gone := map[state.Member]bool{}
	for _, b := range lapsed {
		gone[b] = l.keeper.Gone(b)
	}
	l.task(ctx, "ended", func(ctx context.Context) bool {
		if !l.propose(ctx, "ended", &state.Command{Ended: &state.Ended{Members: lapsed, Why: "no lease"}}) {
			return false
		}
		for _, b := range lapsed {
			if gone[b] { // its own log says whether it crashed, and a finding says if it stays down
				l.log.Info("node is out of service: it has stopped", "node", b.Node)
			} else {
				l.log.Warn("node is out of service: it does not answer", "node", b.Node, "next", "check that machine and its network")
			}
		}
		return true
	})
}

// endSilent proposes the end of those that were registered and never came, if they don't come
// before that is agreed.
func (l *Leader) endSilent(ctx context.Context) {
	silent := l.keeper.Silent()
	if len(silent) == 0 {
		return
	}
	l.task(ctx, "node stopped before it entered service", func(ctx context.Context) bool {
		return l.propose(ctx, "ended", &state.Command{Ended: &state.Ended{Members: silent, Why: "it registered, but never requested a lease", IfDown: true}})
	})
}

// bringIn proposes to bring registered incarnations into service that ask for their first lease.
func (l *Leader) bringIn(ctx context.Context) {
	waiting := l.keeper.Waiting()
	if len(waiting) == 0 {
		return
	}
	l.task(ctx, "in service", func(ctx context.Context) bool {
		return l.propose(ctx, "in service", &state.Command{InService: &state.InService{Members: waiting}})
	})
}

// Exited takes a guardian's word, or a node's own before it stops, and waits until the map says so
// too.
func (l *Leader) Exited(ctx context.Context, c *consensus.Consensus, b state.Member) error {
	l.keeper.Exited(b)
	sub := c.Subscribe()
	defer sub.Cancel()
	for c.Leading() != 0 {
		if !c.Map().InService(b) {
			return nil
		}
		select {
		case <-sub.C:
		case <-time.After(stepPeriod):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return consensus.ErrNoLeader
}

// resumePause is how long a set waits that need not wait for anybody: members that return together
// come in together, and need not be brought up to date one by one.
const resumePause = time.Second

// resume lets sets go on all of whose members restarted (R6).
func (l *Leader) resume(ctx context.Context, m *state.Map) {
	leased := l.keeper.Leased()
	now := time.Now()
	l.mu.Lock()
	for _, g := range m.Groups {
		if g.Primary.Node != state.NoNode {
			delete(l.lost, g.ID)
		} else if _, seen := l.lost[g.ID]; !seen && slices.ContainsFunc(g.InSync, func(b state.Member) bool {
			return slices.Contains(leased, m.Current(b.Node))
		}) {
			l.lost[g.ID] = now
		}
	}
	due := m.ResumeDue(leased, func(g *state.Group) bool {
		since, seen := l.lost[g.ID]
		wait := m.Settings.ResumeWait
		if m.HasAll(g, leased) {
			wait = min(wait, resumePause)
		}
		return seen && now.Sub(since) >= wait
	})
	l.mu.Unlock()
	if len(due) == 0 || l.keeper.Unsure() {
		return
	}
	l.task(ctx, "resume", func(ctx context.Context) bool {
		ok := l.propose(ctx, "resume", &state.Command{Resume: &state.Resume{Groups: due}})
		if ok {
			l.log.Info("placement groups resume after all their replicas restarted", "groups", len(due))
		}
		return ok
	})
}

// giveUpNodes gives the groups of a node to others that was down for longer than rebuild-after.
func (l *Leader) giveUpNodes(ctx context.Context, m *state.Map) {
	for _, n := range m.Nodes {
		if d := l.downFor(n); d >= m.Settings.RebuildAfter && n.Maintenance == nil && !n.Up && !n.Out && !n.Removed && n.VNodes > 0 && !m.ShutDown {
			l.task(ctx, fmt.Sprintf("out %d", n.ID), func(ctx context.Context) bool {
				ok := l.propose(ctx, "node out", &state.Command{NodeOut: &state.NodeOut{Node: n.ID, Out: true, IfDown: true}})
				if ok {
					l.log.Warn("node has been down for too long; rebuilding its data on other nodes", "node", n.ID, "addr", n.Addr,
						"next", "start it; "+health.SeeStatus)
				}
				return ok
			})
		}
	}
}

// downFor is how long this leader has seen a node out of service.
func (l *Leader) downFor(n *state.Node) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n.Up {
		delete(l.down, n.ID)
		return 0
	}
	since, seen := l.down[n.ID]
	if !seen {
		since = time.Now()
		l.down[n.ID] = since
	}
	return time.Since(since)
}
