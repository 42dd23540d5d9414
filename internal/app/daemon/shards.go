package daemon

import (
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
)

// shardsOf lists the node's groups whose shards are not known to be complete.
func shardsOf(n *node.Node) (list []manage.ShardGroup) {
	for _, h := range n.Erasure().Health() {
		if h.Pending || h.Missing+h.Unreadable+h.Lost > 0 || h.Problem != "" {
			list = append(list, manage.ShardGroup{Group: h.Group, Pending: h.Pending, Missing: h.Missing, Lacking: h.Lacking,
				Spare: h.Spare, Unreadable: h.Unreadable, Lost: h.Lost, Unmovable: h.Unmovable, Problem: h.Problem})
		}
	}
	return list
}
