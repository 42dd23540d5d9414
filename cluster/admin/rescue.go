package admin

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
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
		{pattern: "POST /v1/rescue", id: "rescue", need: access.Administrator, strict: true, answer: rescuing(s, s.postRescue), in: manage.RescueRequest{}, out: manage.Done{},
			summary: "Continue a cluster without a quorum from its survivors, which restart"},
		{pattern: "POST /v1/rescue/join", id: "joinRescue", need: access.Administrator, strict: true, answer: rescuing(s, postRescueJoin), out: manage.Done{},
			summary: "Move this node of the old cluster to the rescued one; it restarts, and may lose writes"},
		{pattern: "POST /v1/rescue/cancel", id: "cancelRescue", need: access.Administrator, strict: true, answer: rescuing(s, postRescueCancel), out: manage.RescueCancelled{},
			summary: "Return waiting and superseded nodes to the old cluster"},
		{pattern: "GET /v1/rescue/undo", id: "previewUndoRescue", need: access.Administrator, strict: true, answer: s.undoRescue(true), out: rescue.Undo{},
			summary: "What returning this rescued node to the old cluster would discard"},
		{pattern: "POST /v1/rescue/undo", id: "undoRescue", need: access.Administrator, strict: true, answer: s.undoRescue(false), out: rescue.Undo{},
			summary: "Return this node, which was rescued by mistake, to the old cluster; it restarts"},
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

func (s *Server) postRescue(ctx context.Context, n Rescuer, q manage.RescueRequest) (any, error) {
	if len(q.Survivors) == 0 {
		return nil, refuse(fs.ErrInvalid, "name the survivors, as GET /v1/rescue lists them")
	}
	note(ctx, fmt.Sprintf("survivors %v", q.Survivors))
	return manage.Done{OK: true}, s.ordered(ctx, "rescue", "rescue the cluster", n.Rescue(ctx, q.Survivors))
}

func postRescueJoin(ctx context.Context, n Rescuer, _ struct{}) (any, error) {
	return manage.Done{OK: true}, n.RescueJoin(ctx)
}

func postRescueCancel(ctx context.Context, n Rescuer, _ struct{}) (any, error) {
	addrs, err := n.RescueCancel(ctx)
	return manage.RescueCancelled{Nodes: append([]string{}, addrs...)}, err
}

func (s *Server) undoRescue(dryRun bool) func(http.ResponseWriter, *http.Request) (any, error) {
	return withBody(proposeWait, func(ctx context.Context, _ struct{}) (any, error) {
		if s.can.RescueUndo == nil {
			return nil, refuse(fs.ErrInvalid, "this node cannot undo a rescue")
		}
		return s.can.RescueUndo(ctx, dryRun)
	})
}
