package admin

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A node learns the cluster map from raft. If it starts without a quorum its map is empty, although
// its drives hold the cluster's data. It must not look like a new node: somebody might wipe it.

// errNoMap is the error of a request that needs a formatted map, on a node that has none.
func (s *Server) errNoMap() error {
	if !s.can.Member() {
		return state.ErrUnformatted
	}
	return fmt.Errorf("%w: it is waiting for the other nodes of its cluster; see `sheep status`", manage.ErrStarting)
}

// refuseFormat refuses to format a member that has no map yet. With a map, the node itself refuses.
func (s *Server) refuseFormat() error {
	if s.node.Map().Formatted() || !s.can.Member() {
		return nil
	}
	return refuse(state.ErrFormatted, "this node holds data of a cluster and is waiting for its other nodes; see `sheep status`")
}
