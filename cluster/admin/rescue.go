package admin

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Rescuer continues a cluster which has lost its quorum.
type Rescuer interface {
	// RescuePending is the node's part in a rescue that is not finished.
	RescuePending() rescue.Pending
	// RescuePreview changes nothing.
	RescuePreview(ctx context.Context) (rescue.Preview, error)
	// Rescue returns nil once all survivors have saved the plan.
	Rescue(ctx context.Context, survivors []state.NodeID) error
	// RescueJoin returns nil once the node's next start is in the rescued cluster.
	RescueJoin(ctx context.Context) error
	// RescueCancel returns the addresses of the nodes that go back to the old cluster.
	RescueCancel(ctx context.Context) ([]string, error)
}

func (s *Server) rescueRoutes() []route {
	return []route{
		{pattern: "GET /v1/rescue", id: "previewRescue", need: access.Administrator, strict: true, answer: rescuing(s, getRescue), out: rescue.Preview{},
			summary: "What a rescue of a cluster without a quorum would keep and lose"},
		{pattern: "POST /v1/rescue", id: "rescue", need: access.Administrator, strict: true, answer: rescuing(s, postRescue), in: RescueRequest{}, out: Done{},
			summary: "Continue a cluster without a quorum from its survivors, which restart"},
		{pattern: "POST /v1/rescue/join", id: "joinRescue", need: access.Administrator, strict: true, answer: rescuing(s, postRescueJoin), out: Done{},
			summary: "Move this superseded node to the rescued cluster; it restarts"},
		{pattern: "POST /v1/rescue/cancel", id: "cancelRescue", need: access.Administrator, strict: true, answer: rescuing(s, postRescueCancel), out: RescueCancelled{},
			summary: "Return waiting and superseded nodes to the old cluster"},
	}
}

// rescuing makes a handler of f, which gets the node's Rescuer.
func rescuing[In any](s *Server, f func(context.Context, Rescuer, In) (any, error)) func(http.ResponseWriter, *http.Request) (any, error) {
	return withBody(proposeWait, func(ctx context.Context, in In) (any, error) {
		if s.can.Rescuer == nil {
			return nil, refuse(fs.ErrInvalid, "this node cannot take part in a rescue")
		}
		return f(ctx, s.can.Rescuer, in)
	})
}

func getRescue(ctx context.Context, n Rescuer, _ struct{}) (any, error) { return n.RescuePreview(ctx) }

func postRescue(ctx context.Context, n Rescuer, q RescueRequest) (any, error) {
	if len(q.Survivors) == 0 {
		return nil, refuse(fs.ErrInvalid, "name the survivors, as GET /v1/rescue lists them")
	}
	note(ctx, fmt.Sprintf("survivors %v", q.Survivors))
	return Done{OK: true}, n.Rescue(ctx, q.Survivors)
}

func postRescueJoin(ctx context.Context, n Rescuer, _ struct{}) (any, error) {
	return Done{OK: true}, n.RescueJoin(ctx)
}

func postRescueCancel(ctx context.Context, n Rescuer, _ struct{}) (any, error) {
	addrs, err := n.RescueCancel(ctx)
	return RescueCancelled{Nodes: append([]string{}, addrs...)}, err
}

func (s *Server) rescuePending() rescue.Pending {
	if s.can.Rescuer != nil {
		return s.can.Rescuer.RescuePending()
	}
	return rescue.Pending{}
}

// rescueStatus is nil for a cluster that has never had to do with a rescue.
func (s *Server) rescueStatus(m *state.Map) *RescueStatus {
	st := &RescueStatus{History: s.node.Cluster(), Count: len(m.Rescues), Pending: s.rescuePending()}
	if st.Count > 0 {
		st.Last = m.Rescues[st.Count-1].Time
	} else if st.Pending == (rescue.Pending{}) {
		return nil
	}
	return st
}

// ifLost ends the advice for a cluster without a quorum.
const ifLost = "; if they are permanently lost, `sheep cluster rescue` continues without them"

// duringRescue is the condition of a node whose part in a rescue is pending.
func (f *facts) duringRescue() diagnosis {
	if by := f.rescue.Successor; by != nil {
		return diagnosis{Superseded, fmt.Sprintf("superseded: this node keeps its data but is not serving, since the cluster was rescued without it at %s; %s is a rescued node",
			by.Time.Local().Format(time.DateTime), by.Addr), "`sheep cluster rescue --join` on this node"}
	}
	return diagnosis{Rescuing, "waiting: a rescue has begun with " + f.rescue.Plan.Addrs(),
		"if this lasts, start these nodes and run `sheep cluster rescue` again; `sheep cluster rescue --cancel` cancels it"}
}

// afterRescue is the next step while all nodes that are down were given up by a rescue; else "".
func (f *facts) afterRescue() string {
	var lost, superseded []string
	for _, n := range f.missing() {
		switch x := f.answers(n); {
		case !f.m.MissedRescue(n.ID):
			return ""
		case x == nil || x.Self == nil:
			lost = append(lost, n.Addr)
		case x.Self.Rescue != nil && x.Self.Rescue.Successor != nil:
			superseded = append(superseded, n.Addr)
		}
	}
	switch {
	case len(superseded) > 0:
		return "run `sheep cluster rescue --join` on " + some(superseded)
	case len(lost) == 0:
		return ""
	case f.health.Waiting > 0:
		return "bring back " + some(lost) + "; `sheep cluster recover force` accepts the loss of the data that only they have"
	case f.health.Stalled > 0:
		return "add new nodes in place of " + some(lost) + ", or write with fewer copies: `sheep cluster set min-copies 1`"
	}
	return "add new nodes in place of " + some(lost) + ", and remove these with `sheep node rm`"
}
