package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
)

// FixedVNodes returns Config.FixedVNodes.
func (n *Node) FixedVNodes() bool { return n.cfg.FixedVNodes }

// SetVNodes replaces Config.VNodes until the process ends. A weight is part of a registration, so
// the node takes a new incarnation. After a timeout the change still takes effect.
func (n *Node) SetVNodes(ctx context.Context, vnodes int) error {
	switch {
	case vnodes < 1 || vnodes > math.MaxUint16:
		return fmt.Errorf("%d vnodes, allowed are 1 to %d: %w", vnodes, math.MaxUint16, fs.ErrInvalid)
	case n.cfg.VNodes == 0:
		return errors.New("this node is a witness and stores no data")
	case !n.cfg.FixedVNodes:
		return errors.New("this node was started without --vnodes")
	}
	select {
	case n.stores.opMu <- struct{}{}: // a drive that returns ends incarnations too
		defer n.stores.opMu.Unlock()
	case <-ctx.Done():
		return ctx.Err()
	}
	self, m := n.Self(), n.Map()
	if !m.InService(self) || !n.Leased() {
		return errors.New("this node is not in service")
	}
	if n.joiner.vnodes.Store(int64(vnodes)); m.Node(self.Node).VNodes == vnodes {
		return nil
	}
	n.log.Info("changing this node's share of the data", "vnodes", vnodes)
	return n.reincarnate(ctx, self, nil)
}
