package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/node"
)

// Restart stops a node whose Wait returned node.ErrRestart, and starts it again with the same
// options. Its NBD clients are disconnected, as by any restart.
func (n *Node) Restart(ctx context.Context) (*Node, error) {
	n.log.Info("restarting the node", "why", n.Err())
	if err := n.Stop(context.WithoutCancel(ctx)); err != nil {
		n.log.Warn("the node did not stop cleanly; it replays its journal", "err", err, "next", "nothing to do")
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return Start(ctx, n.given, n.log)
}

// drainTime is how long Stop keeps serving NBD clients. A node that restarts has no lease, so their
// requests would only wait.
func (n *Node) drainTime() time.Duration {
	if errors.Is(n.Err(), node.ErrRestart) {
		return restartDrain
	}
	return drainTimeout
}

// restartDrain lets the admin API finish the request that caused the restart.
const restartDrain = 500 * time.Millisecond
