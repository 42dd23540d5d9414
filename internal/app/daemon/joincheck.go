package daemon

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	joinCheckBefore = time.Second
	joinCheckFor    = time.Minute // after the start
	joinCheckEvery  = time.Second
	joinCheckWait   = 3 * time.Second // for one answer
)

// A person may start a directory of one cluster with --join to another. Gossip would keep the two
// apart, and the node would go on with its old cluster, which is not what that person wanted. So
// who is named is asked whose they are: once before the node takes part in anything, and for a
// while after the start those who did not answer then. A secure node asks nobody: it sends no plain
// request, and gossip reports the nodes that do not share its key.

// joinAddrs are the node ports of those whom --join names. It names gossip ports; nodes of a
// cluster share the other ports by habit.
func (o *Options) joinAddrs() map[string]bool {
	host, port, _ := net.SplitHostPort(o.Node.Listen)
	left := map[string]bool{}
	for _, j := range o.Node.Join {
		if h, _, err := net.SplitHostPort(j); err == nil {
			j = h
		}
		if j != host && j != o.Node.Advertise {
			left[net.JoinHostPort(j, port)] = true
		}
	}
	return left
}

// checkBefore asks once, before the node starts.
func (o *Options) checkBefore(ctx context.Context) error {
	ours := node.ClusterOf(o.Node.Dirs[0], o.Node.Store.FS)
	if ours == "" || o.Node.Store.FS == nil && node.HasKeys(o.Node.Dirs[0]) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, joinCheckBefore)
	defer cancel()
	return o.askWhose(ctx, ours, o.joinAddrs())
}

// checkAfter asks until all who were named have answered well, or for a while.
func (n *Node) checkAfter(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, joinCheckFor)
	defer cancel()
	left := n.options.joinAddrs()
	tick := time.NewTicker(joinCheckEvery)
	defer tick.Stop()
	for len(left) > 0 && n.Trust().Mode() == state.SecurityOff {
		if ours := n.Cluster(); ours != "" {
			if err := n.options.askWhose(ctx, ours, left); err != nil {
				return err
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// askWhose asks those who are left, all at once, and takes out those who belong to our cluster. One
// that belongs to another is the error.
func (o *Options) askWhose(ctx context.Context, ours string, left map[string]bool) error {
	type answer struct{ addr, cluster string }
	answers := make(chan answer, len(left))
	for addr := range left {
		go func() { answers <- answer{addr, o.clusterAt(ctx, addr, ours)} }()
	}
	for range len(left) {
		switch a := <-answers; a.cluster {
		case "":
		case state.BaseIdentity(ours): // the two sides of a rescue are kept apart by the node
			delete(left, a.addr)
		default:
			return fmt.Errorf("directory %s belongs to cluster %s, but %s, named in --join, belongs to cluster %s: use another directory, or other nodes",
				o.Node.Dirs[0], ours, a.addr, a.cluster)
		}
	}
	return nil
}

// clusterAt asks a node which cluster it belongs to; "" if it does not answer or belongs to none.
// Only its status shows whether another cluster than ours is formatted. For that it asks all its
// nodes, which would be too much for every node of a large cluster that starts.
func (o *Options) clusterAt(ctx context.Context, addr, ours string) string {
	ctx, cancel := context.WithTimeout(ctx, joinCheckWait)
	defer cancel()
	callers := wire.NewCallers(o.network())
	defer callers.Close()
	var who wire.Who
	h, meta, err := callers.Do(ctx, addr, wire.Header{Kind: wire.KindWho}, nil)
	if err != nil {
		return ""
	}
	if h.Status == wire.StatusOK && who.Parse(meta) == nil {
		if theirs := state.BaseIdentity(who.Cluster); theirs == "" || theirs == state.BaseIdentity(ours) {
			return theirs
		}
	}
	c := manage.NewClientOn(o.network(), addr)
	defer c.Close()
	st, err := c.Status(ctx)
	if err != nil {
		return ""
	}
	return st.Cluster
}

// JoinTargets tells the admin API how --join has fared.
func (l *localNode) joinTargets() (list []manage.JoinTarget) {
	for _, t := range l.n.JoinTargets() {
		list = append(list, manage.JoinTarget(t))
	}
	return list
}
