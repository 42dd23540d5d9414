package node

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// tellGuardian tells the guardian whose death to report, and to which nodes.
func (n *Node) tellGuardian() {
	sub := n.cons.Subscribe()
	defer sub.Cancel()
	var toldOf state.Member
	var told []string
	for renewed := false; ; {
		self, addrs := n.Self(), n.peerAddrs()
		if self.Node != state.NoNode && (renewed || self != toldOf || !slices.Equal(addrs, told)) {
			if err := n.guard.Tell(self, addrs, n.trust.Credentials()); err != nil {
				n.log.Error("the watchdog has exited: if this process is killed, failover waits until its lease expires", "err", err,
					"next", "restart this node when the cluster can spare it")
				return
			}
			toldOf, told, renewed = self, addrs, false
		}
		select {
		case <-sub.C:
		case <-n.trust.Renewed():
			renewed = true
		case <-n.life.ctx.Done():
			return
		}
	}
}

// peerAddrs are the other nodes' addresses, those in service first.
func (n *Node) peerAddrs() []string {
	m, self := n.Map(), n.Self()
	var up, down []string
	for _, o := range m.Nodes {
		switch {
		case o.ID == self.Node || o.Removed:
		case o.Up:
			up = append(up, o.Addr)
		default:
			down = append(down, o.Addr)
		}
	}
	return append(up, down...)
}
