package daemon

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// These methods make localNode an admin.Rescuer.

func (l *localNode) RescuePending() rescue.Pending { return l.n.RescuePending() }

func (l *localNode) RescuePreview(ctx context.Context) (rescue.Preview, error) {
	return l.n.RescuePreview(ctx)
}

func (l *localNode) Rescue(ctx context.Context, survivors []state.NodeID) error {
	return l.n.Rescue(ctx, survivors)
}

func (l *localNode) RescueJoin(ctx context.Context) error { return l.n.RescueJoin(ctx) }

func (l *localNode) RescueCancel(ctx context.Context) ([]string, error) { return l.n.RescueCancel(ctx) }
