package manage

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// RescueRequest confirms a preview.
type RescueRequest struct {
	Survivors []state.NodeID `json:"survivors" required:"true" description:"as the preview lists them"`
}

// RescueCancelled lists the nodes that went back to the old cluster.
type RescueCancelled struct {
	Nodes []string `json:"nodes"`
}

// RescueStatus says what a node knows of rescues.
type RescueStatus struct {
	// History is the cluster's full identity, which each rescue changes. Status.Cluster stays.
	History string    `json:"history"`
	Count   int       `json:"count"`
	Last    time.Time `json:"last,omitzero"`
	rescue.Pending
	Split *rescue.Split `json:"split,omitempty"`
}

// RescuePreview asks what a rescue would do. The node refuses while the cluster has a quorum.
func (c *Client) RescuePreview(ctx context.Context) (rescue.Preview, error) {
	return fetch[rescue.Preview](ctx, c, http.MethodGet, "/v1/rescue", nil)
}

// Rescue begins the rescue that a preview describes. AwaitRescue waits for its end.
func (c *Client) Rescue(ctx context.Context, p rescue.Preview) error {
	var q RescueRequest
	for _, n := range p.Survivors {
		q.Survivors = append(q.Survivors, n.ID)
	}
	return c.Call(ctx, http.MethodPost, "/v1/rescue", q, nil)
}

// RescueJoin has a superseded node join the rescued cluster. AwaitRescue waits until it has.
func (c *Client) RescueJoin(ctx context.Context) error {
	return c.Call(ctx, http.MethodPost, "/v1/rescue/join", struct{}{}, nil)
}

// RescueCancel returns waiting and superseded nodes to the old cluster.
func (c *Client) RescueCancel(ctx context.Context) (RescueCancelled, error) {
	return fetch[RescueCancelled](ctx, c, http.MethodPost, "/v1/rescue/cancel", struct{}{})
}

// RescueUndoPreview asks what RescueUndo would discard.
func (c *Client) RescueUndoPreview(ctx context.Context) (rescue.Undo, error) {
	return fetch[rescue.Undo](ctx, c, http.MethodGet, "/v1/rescue/undo", nil)
}

// RescueUndo returns a node that was rescued by mistake to the old cluster, and waits until it is
// in service there. What has changed on the node since the rescue is lost.
func (c *Client) RescueUndo(ctx context.Context) (rescue.Undo, error) {
	u, err := fetch[rescue.Undo](ctx, c, http.MethodPost, "/v1/rescue/undo", struct{}{})
	for err == nil {
		if n, err := c.Node(ctx); err == nil && n.Self != nil && n.Self.Lease && (n.Self.Rescue == nil || n.Self.Rescue.History == u.Cluster) {
			break
		}
		if err = wait.Sleep(ctx, awaitPause); err != nil {
			err = fmt.Errorf("wait for node %s: %w", c.addr, err)
		}
	}
	return u, err
}

// hasQuorum reports that a node serves, or only waits for Upgrade.
func (s *Self) hasQuorum() bool { return s.Lease || s.Outdated }

// awaitPause is the time between two questions of AwaitRescue.
const awaitPause = 200 * time.Millisecond

// AwaitRescue waits until the node is in service in a cluster that has replaced the identity from.
// It also returns if the node only waits for Upgrade. The node does not answer while it restarts.
func (c *Client) AwaitRescue(ctx context.Context, from string) error {
	for {
		n, err := c.Node(ctx)
		if err == nil && n.Self != nil && n.Self.hasQuorum() {
			if n.Self.Rescue == nil || n.Self.Rescue.History == from {
				return Refuse(state.ErrStale, "", "the cluster has a quorum again, so the rescue was cancelled")
			}
			return nil
		}
		if err := wait.Sleep(ctx, awaitPause); err != nil {
			return fmt.Errorf("wait for node %s: %w", c.addr, err)
		}
	}
}

// SettledRescuePreview is RescuePreview for a caller that may have begun the rescue before. The
// survivors give no preview while they restart and join the rescued cluster, so it waits for that.
// rescued reports that a rescue was completed meanwhile.
func (c *Client) SettledRescuePreview(ctx context.Context) (p rescue.Preview, rescued bool, err error) {
	const restartWait, settleWait, recently = 5 * time.Second, 30 * time.Second, 5 * time.Minute
	start, limit := time.Now(), restartWait
	for waited := false; ; waited = true {
		if p, err = c.RescuePreview(ctx); err == nil {
			return p, false, nil
		}
		n, nodeErr := c.Node(ctx)
		_, interrupted := errors.AsType[*ConnError](err)
		_, silent := errors.AsType[*ConnError](nodeErr)
		switch {
		case silent:
		case nodeErr != nil || n.Self == nil:
			return p, false, err
		case n.Self.hasQuorum():
			if r := n.Self.Rescue; (waited || interrupted) && r != nil && time.Since(r.Last) < recently {
				return p, true, nil
			}
			return p, false, err
		case interrupted, errors.Is(err, syscall.EBUSY), n.Self.Rescue != nil && n.Self.Rescue.Plan != nil:
			limit = settleWait
		default:
			return p, false, err
		}
		if !waited {
			c.warn("", "Waiting for %s, which may be completing a rescue...", c.addr)
		}
		if time.Since(start) > limit || wait.Sleep(ctx, awaitPause) != nil {
			return p, false, err
		}
	}
}
