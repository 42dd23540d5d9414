package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// A drive that has failed may have lost writes that this node has acknowledged. To the cluster that
// is a power cut, so the node ends its incarnation before it uses such a drive again (D1). Its
// process and its clients' connections continue.

const (
	// reincarnateTimeout is how long a drive waits for the next incarnation before it is closed
	// again.
	reincarnateTimeout = 30 * time.Second
	// farewellMax bounds each step of an incarnation's end. They only shorten the guests' pause, or
	// keep more copies in sync.
	farewellMax = 2 * time.Second
)

// farewell asks live to end an incarnation. groups are those on the failed drives.
type farewell struct {
	of     state.Member
	groups []state.GroupID
}

// reincarnate returns once self has ended, and the next incarnation serves by a current map.
func (n *Node) reincarnate(ctx context.Context, self state.Member, groups []state.GroupID) error {
	ctx, cancel := context.WithTimeout(ctx, reincarnateTimeout)
	defer cancel()
	n.joiner.farewell.Store(&farewell{self, groups})
	n.joiner.poke()
	for {
		if now, m := n.Self(), n.Map(); now != self && m.InService(now) && n.Leased() && n.service.inUse.Load() >= m.Index {
			return nil
		}
		if err := wait.Sleep(ctx, retryPause); err != nil {
			return fmt.Errorf("the node has not rejoined its cluster yet: %w", err)
		}
	}
}

// sayFarewell hands the node's groups over, and has the leader end the incarnation.
func (n *Node) sayFarewell(f *farewell) {
	step := func(do func(context.Context) error) {
		ctx, cancel := context.WithTimeout(n.life.ctx, farewellMax)
		defer cancel()
		if err := do(ctx); err != nil {
			n.log.Debug("end this node's incarnation", "err", err)
		}
	}
	if n.Leased() {
		n.log.Info("rejoining with a new incarnation")
		step(n.engine.Resign)
	}
	n.service.holder.Drop()
	step(func(ctx context.Context) error { return n.sayExited(ctx, f.of, false) })
	step(func(ctx context.Context) error {
		for f.undecided(n.Map()) && ctx.Err() == nil {
			wait.Sleep(ctx, retryPause)
		}
		return ctx.Err()
	})
}

// undecided reports whether a group of the drive names the ended incarnation, and its primary may
// still report that it has no copy either. Only after that report does the set keep the next
// incarnation as a member (state.Group.NoCopy).
func (f *farewell) undecided(m *state.Map) bool {
	return slices.ContainsFunc(f.groups, func(id state.GroupID) bool {
		g := m.Group(id)
		return g != nil && slices.Contains(g.InSync, f.of) && g.Primary.Node != state.NoNode && !g.Lost()
	})
}
