package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// RescuePending is this node's part in a rescue that is not finished.
func (n *Node) RescuePending() rescue.Pending {
	p := n.rescuer.file.Load().Pending
	if !n.rescuer.parked {
		p.Successor = nil // the node is about to restart, and cannot join before that
	}
	return p
}

// RescuePreview asks all nodes, and says what a rescue would do. It changes nothing.
func (n *Node) RescuePreview(ctx context.Context) (rescue.Preview, error) {
	p, _, err := n.rescuer.preview(ctx, true)
	p.Forked = err == nil && n.Fork() != nil
	return p, err
}

// Rescue continues the cluster from these survivors, which must be exactly the nodes that answer.
// It returns once all of them have saved the plan. They complete the rescue by themselves, and
// restart to do so (ErrRestart).
func (n *Node) Rescue(ctx context.Context, survivors []state.NodeID) error {
	_, plan, err := n.rescuer.preview(ctx, true)
	if err != nil {
		return err
	}
	if !slices.Equal(slices.Sorted(slices.Values(survivors)), plan.IDs()) {
		return rescue.Refuse(state.Stale, "nodes %v answer now, not %v: run `sheep cluster rescue` again", plan.IDs(), survivors)
	}
	// In the same order on every node: of two different plans, the first survivor takes only one.
	for i, p := range plan.Survivors {
		if _, err := n.rescuer.ask(ctx, p, rescueRequest{Op: opPlan, Plan: plan}); err != nil && i == 0 {
			return err
		} else if err != nil {
			return fmt.Errorf("the rescue is interrupted, and `sheep cluster rescue` continues it: %w", err)
		}
	}
	return nil
}

// preview is computed by the node with the newest log (N1). forward allows asking that one.
func (r *rescuer) preview(ctx context.Context, forward bool) (rescue.Preview, *rescue.Plan, error) {
	stored, reports, err := r.survey(ctx)
	if err != nil {
		return rescue.Preview{}, nil, err
	}
	var a rescueAnswer
	switch founder := rescue.Founder(reports); {
	case founder.End.Index == 0:
		err = rescue.Refuse(state.Missing, "no node that answers has a raft log. `sheep disk export` reads VDIs from the drives without one")
	case founder.UUID != r.n.UUID() && !forward:
		err = rescue.Refuse(state.Busy, "node %s has a newer log, and not every survivor reaches it: repair the network, or run the command there", founder.Addr)
	case founder.UUID != r.n.UUID():
		a, err = r.ask(ctx, rescue.Peer{UUID: founder.UUID, Addr: founder.Addr}, rescueRequest{Op: opPreview})
	case !stored.Map.Formatted():
		err = rescue.Refuse(state.Unformatted, "%v", state.ErrUnformatted)
	default:
		s := surveyOf(stored, reports)
		if a.Plan = s.Plan(); a.Plan.Has(r.n.UUID()) {
			a.Preview, err = s.Preview()
		}
	}
	if err == nil && (a.Plan == nil || !a.Plan.Has(r.n.UUID())) {
		err = rescue.Refuse(state.Wrong, "node %s does not fit the newest cluster map, or is not reached by the node that has it: "+
			"repair the network, or stop this node and run the command on another survivor", r.n.addr)
	}
	return a.Preview, a.Plan, err
}

// survey replays this node's log, and collects the reports of all nodes of the same history.
func (r *rescuer) survey(ctx context.Context) (stored *consensus.Stored, reports []rescue.Report, err error) {
	switch {
	case r.n.Replacing():
		return nil, nil, rescue.Refuse(state.Wrong, "node %s is replacing another and is not a member yet: run the command on another survivor", r.n.addr)
	case r.n.Cluster() == "":
		return nil, nil, rescue.Refuse(state.Unformatted, "%v", state.ErrUnformatted)
	case r.n.Leased():
		return nil, nil, r.refuseInService()
	case r.n.cons.Fetching():
		stored = &consensus.Stored{Map: state.New()}
	default:
		if stored, err = r.n.cons.Read(); err != nil {
			return nil, nil, fmt.Errorf("replay raft's log: %w", err)
		}
	}
	if reports, err = r.collect(ctx, r.peers(stored.Map), stored.Index); err != nil {
		return nil, nil, err
	}
	if rep, _ := r.successor(reports); rep != nil {
		return nil, nil, rescue.Refuse(state.Wrong, "the cluster was rescued already, and node %s is part of it: "+
			"`sheep cluster rescue --join --dry-run` shows whether this node can join it without loss", rep.Addr)
	}
	reports = slices.DeleteFunc(reports, func(rep rescue.Report) bool { return rep.Cluster != r.n.Cluster() })
	own := r.n.cons.Committed()
	forked := func(rep rescue.Report) bool { return own.Conflicts(rep.History()) }
	if i := slices.IndexFunc(reports, func(rep rescue.Report) bool { return rep.Lease && forked(rep) }); i >= 0 {
		return nil, nil, rescue.Refuse(state.Wrong, "node %s is in service with another history: `sheep status` on node %s names the steps", reports[i].Addr, r.n.addr)
	}
	return stored, slices.DeleteFunc(reports, forked), nil
}

// refuseInService refuses a rescue on a node that has its lease.
func (r *rescuer) refuseInService() error {
	rescued := ""
	if list := r.n.Map().Rescues; len(list) > 0 {
		rescued = fmt.Sprintf(". The cluster was rescued at %s: see `sheep status --all`", list[len(list)-1].Time.Local().Format(time.DateTime))
	}
	return rescue.Refuse(state.Busy, "the cluster has a quorum: node %s is in service%s", r.n.addr, rescued)
}

// RescueJoin moves a node that is superseded, or on the old side of a split, to the rescued
// cluster. The node restarts (ErrRestart).
func (n *Node) RescueJoin(ctx context.Context) error {
	r := n.rescuer
	if split := n.RescueSplit(); n.RescuePending().Successor == nil && (split == nil || split.Successor == nil) {
		return rescue.Refuse(state.Wrong, "node %s has not met a rescued node, so there is nothing to join: see `sheep status`", n.addr)
	}
	var rep *rescue.Report
	var record *state.Rescue
	for rep = range r.otherSides(ctx) {
		if record = r.replacedBy(rep); record != nil {
			break
		}
	}
	switch {
	case record == nil:
		return rescue.Refuse(state.Busy, "no node of the rescued cluster answers: start one, or name one in this daemon's --join")
	case !rep.Member:
		return rescue.Refuse(state.Wrong, "node %s is not a member of the rescued cluster: it was removed there, or joined only the old one. "+
			"Stop it; %s", n.addr, state.AfterRemoval)
	}
	return r.switchTo(&raftSwitch{Cluster: rep.Cluster}, r.successorOf(rep, record).Diverged, nil)
}

// RescueCancel returns all nodes that wait for a rescue, or are superseded by one, to the cluster
// that they belonged to. It refuses while a rescued node answers. It returns their addresses.
func (n *Node) RescueCancel(ctx context.Context) (addrs []string, err error) {
	r := n.rescuer
	reports, _ := r.collect(ctx, r.peers(n.Map()), 0) // a node that gives no report has no part
	if rep, _ := r.successor(reports); rep != nil {
		return nil, rescue.Refuse(state.Wrong, "the rescue is complete, and node %s is part of it. To continue with the old cluster, "+
			"stop all rescued nodes and repeat this command. They keep their data, and can return with `sheep cluster rescue --undo`", rep.Addr)
	}
	for _, rep := range slices.Backward(reports) { // this node is the last one to restart
		if rep.Cluster != n.Cluster() || rep.Plan == nil && !rep.Superseded {
			continue
		}
		if _, err := r.ask(ctx, rescue.Peer{UUID: rep.UUID, Addr: rep.Addr}, rescueRequest{Op: opCancel}); err != nil {
			return addrs, err
		}
		addrs = append(addrs, rep.Addr)
	}
	return addrs, nil
}
