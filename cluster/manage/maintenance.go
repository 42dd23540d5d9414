package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// CannotSpare is a maintenance that would make guests wait.
const CannotSpare Reason = "cannot-spare"

const (
	// DefaultMaintenance is how long a maintenance lasts if the request does not say.
	DefaultMaintenance = time.Hour

	turnPause = time.Second // between two attempts to get the turn
	// handOverPatience is how long StartMaintenance waits while the node's roles do not move.
	handOverPatience = 10 * time.Second
)

// MaintenanceRequest puts a node into maintenance.
type MaintenanceRequest struct {
	Node    string `path:"id" json:"-"`
	Seconds int    `json:"seconds,omitempty" description:"how long it lasts at most; default 3600"`
	Restart bool   `json:"restart,omitempty" description:"end it when the node has restarted, and accept a pause that the cluster is too small to avoid"`
	Wait    int    `json:"waitSeconds,omitempty" description:"how long to wait until the cluster can spare the node"`
	Force   bool   `query:"force" json:"-" description:"1: continue although guests would have to wait"`
}

// NodeMaintenance is a node in maintenance, as the status lists it.
type NodeMaintenance struct {
	Node    string    `json:"node" description:"its name, or its number"`
	Up      bool      `json:"up"`
	Until   time.Time `json:"until"`
	Restart bool      `json:"restart,omitempty" description:"it also ends when the node has restarted"`
}

// MaintenanceOf lists the nodes in maintenance.
func MaintenanceOf(m *state.Map) (list []NodeMaintenance) {
	for _, n := range m.Nodes {
		if x := n.Maintenance; m.InMaintenance(n.ID) {
			list = append(list, NodeMaintenance{m.NodeName(n.ID), n.Up, x.Until, x.Restart})
		}
	}
	return list
}

// Text describes it in a line.
func (n NodeMaintenance) Text() string {
	until := n.Until.Local().Format(time.DateTime)
	if n.Restart {
		return fmt.Sprintf("node %s, until it has restarted, or %s at the latest", n.Node, until)
	}
	return fmt.Sprintf("node %s, until %s", n.Node, until)
}

// StartMaintenance prepares the cluster for a node's stop: see state.Maintenance. It returns when
// the node has given up its roles. If the cluster cannot spare the node, the error wraps
// ErrUnconfirmed. The cluster itself decides that, so of two simultaneous requests for nodes that
// must not stop together, one is refused or waits.
func (m *Manager) StartMaintenance(ctx context.Context, r MaintenanceRequest) (StopCheck, error) {
	if most := int(state.MaintenanceMax.Seconds()); r.Seconds < 0 || r.Seconds > most || r.Wait < 0 || r.Wait > most {
		return StopCheck{}, Malformed("a maintenance, and the wait for it, can last up to %v", state.MaintenanceMax)
	}
	t := &turn{Manager: m, request: r, deadline: time.Now().Add(time.Duration(r.Wait) * time.Second)}
	for {
		done, err := t.try(ctx)
		if done {
			break
		}
		if err != nil && !t.outlasts(ctx, err) {
			return StopCheck{}, err
		}
		if err := wait.Sleep(ctx, turnPause); err != nil {
			return StopCheck{}, err
		}
	}
	if err := m.awaitHandOver(ctx, t.id); err != nil {
		return StopCheck{}, err
	}
	return t.check, nil
}

// turn is one node's attempt to enter maintenance.
type turn struct {
	*Manager
	request  MaintenanceRequest
	deadline time.Time

	id       state.NodeID
	check    StopCheck
	reported string // what it waits for
}

// try makes one attempt. It returns false and no error if another one should follow.
func (t *turn) try(ctx context.Context) (done bool, err error) {
	r := t.request
	_, n, err := t.findNode(ctx, r.Node)
	if err != nil {
		return false, err
	}
	t.id = n.ID
	start := &state.StartMaintenance{Node: n.ID, For: cmp.Or(time.Duration(r.Seconds)*time.Second, DefaultMaintenance), Restart: r.Restart}
	s, err := t.survey(ctx, t.Reports.Nodes)
	if err == nil && s.obstacles(n.ID).Permit(r.Restart) {
		s, err = t.survey(ctx, t.testedNodes)
	}
	if err != nil {
		return false, err
	}
	t.check = s.check(n.ID)
	o := s.obstacles(n.ID)
	if !o.Permit(r.Restart) {
		if start.Force, err = t.giveUp(o); !start.Force {
			return false, err
		}
	}
	_, _, err = t.change(ctx, nil, "", state.Command{StartMaintenance: start})
	if errors.Is(err, syscall.EBUSY) { // another node was quicker
		if force, err := t.giveUp(state.Obstacles{Reasons: []string{err.Error()}, Temporary: true}); !force {
			return false, err
		}
		start.Force = true
		_, _, err = t.change(ctx, nil, "", state.Command{StartMaintenance: start})
	}
	return err == nil, err
}

// giveUp decides between waiting (false, nil), forcing and failing. A restart waits only while that
// may help, because a machine that shuts down must not wait for one that is gone.
func (t *turn) giveUp(o state.Obstacles) (force bool, err error) {
	why := strings.Join(o.Reasons, "; ")
	switch {
	case time.Now().Before(t.deadline) && (o.Temporary || !t.request.Restart):
		if lacking := fmt.Sprint(o.Lacking); t.reported != lacking {
			t.reported = lacking
			t.warn("", "Waiting for the turn: %s", why)
		}
		return false, nil
	case t.request.Force:
		return true, nil
	}
	return false, Refuse(ErrUnconfirmed, CannotSpare, "%s", why)
}

// outlasts reports whether to keep waiting after an error. A cluster of two has no quorum while the
// other node takes its turn.
func (t *turn) outlasts(ctx context.Context, err error) bool {
	if !time.Now().Before(t.deadline) || !passing(err) {
		return false
	}
	if t.reported != "" || !t.request.Restart {
		return true
	}
	nodes, _ := t.Reports.Nodes(ctx) // this needs no quorum
	return slices.ContainsFunc(nodes, func(n Node) bool { return n.Self == nil && n.Maintenance != nil })
}

// passing reports whether an error may be due to a node or a cluster that is restarting.
func passing(err error) bool {
	e, _ := Encode(err)
	return e.Code == "failed" || e.Code == "timeout" || e.Code == "starting"
}

// awaitHandOver waits until a node in maintenance has given up the roles that others can take. The
// node does that by itself when it stops, so it is no error if some remain.
func (m *Manager) awaitHandOver(ctx context.Context, id state.NodeID) error {
	total, least, since := 0, 0, time.Now()
	for {
		now, err := m.Cluster.Family(ctx, "")
		if err == nil && now.InMaintenance(id) && now.Node(id).Portal != "" { // its exports count too
			now, err = m.Cluster.Map(ctx)
		}
		if err != nil || !now.InMaintenance(id) || !now.Node(id).Up {
			return context.Cause(ctx)
		}
		left := exportsLeaving(now, id)
		for _, g := range now.Groups {
			if g.Primary.Node == id && now.PreferredPrimary(g) != id {
				left++
			}
		}
		if total = max(total, left); left != least {
			least, since = left, time.Now()
		}
		if total > 0 {
			m.progress(Step{What: "Primaries moved", Done: int64(total - left), Total: int64(total)})
		}
		if left == 0 && !m.mustHandOverLead(ctx, now, id) {
			return nil
		}
		if time.Since(since) > handOverPatience {
			m.warn("", "Node %s keeps some of its roles until it stops.", now.NodeName(id))
			return nil
		}
		if err := wait.Sleep(ctx, watchEvery); err != nil {
			return err
		}
	}
}

// mustHandOverLead reports whether a node leads although another voter could.
func (m *Manager) mustHandOverLead(ctx context.Context, now *state.Map, id state.NodeID) (leads bool) {
	nodes, _ := m.Reports.Nodes(ctx)
	other := false
	for _, n := range nodes {
		if n.Self != nil {
			leads = leads || n.ID == id && n.Self.Leader
			other = other || n.Self.Voter && n.Self.Lease && !now.InMaintenance(n.ID)
		}
	}
	return leads && other
}

// EndMaintenance lets a node take its roles again. If the node is down, rebuild-after applies
// again. It is no error if the node is not in maintenance.
func (m *Manager) EndMaintenance(ctx context.Context, r NodeRequest) (Done, error) {
	_, n, err := m.findNode(ctx, r.Node)
	if err == nil {
		_, _, err = m.change(ctx, nil, "", state.Command{EndMaintenance: &state.EndMaintenance{Node: n.ID}})
	}
	return Done{OK: err == nil}, err
}
