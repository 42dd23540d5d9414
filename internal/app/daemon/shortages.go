package daemon

import (
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
)

// shortagesOf sums up the copies that wait for space, by node and class.
func shortagesOf(n *node.Node) (list []manage.Shortage) {
	m := n.Map()
	for _, s := range n.Shortages() {
		if p := m.Pool(s.Group.Pool()); p != nil {
			list = manage.AddShortage(list, manage.Shortage{Node: s.Node, Class: p.Class, Groups: 1, Bytes: uint64(s.Bytes)})
		}
	}
	return list
}
