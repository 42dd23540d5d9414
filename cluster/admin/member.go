package admin

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A node learns the cluster map from raft. If it starts without a quorum its map is empty, although
// its drives hold the cluster's data. It must not look like a new node: somebody might wipe it.

// States of nodes that the cluster map does not describe.
const (
	stateUnformatted = "unformatted" // it belongs to no cluster
	stateWaiting     = "waiting"     // it belongs to one, and has no map yet
)

// stateWithoutMap is this node's state while the cluster map does not name it.
func (s *Server) stateWithoutMap() string {
	if s.node.Cluster() != "" || s.can.Member() {
		return stateWaiting
	}
	return stateUnformatted
}

// errNoMap is the error of a request that needs a formatted map, on a node that has none.
func (s *Server) errNoMap() error {
	if !s.can.Member() {
		return state.ErrUnformatted
	}
	return fmt.Errorf("%w: it is waiting for the other nodes of its cluster; see `sheep cluster info`", manage.ErrStarting)
}

// refuseFormat refuses to format a member that has no map yet. With a map, the node itself refuses.
func (s *Server) refuseFormat() error {
	if s.node.Map().Formatted() || !s.can.Member() {
		return nil
	}
	return refuse(state.ErrFormatted, "this node holds data of a cluster and is waiting for its other nodes; see `sheep cluster info`")
}

// replacing is the condition of a replacement that is not in service yet.
func (f *facts) replacing() diagnosis {
	d := diagnosis{Joining, "waiting to take over the drives of the node that this one replaces", "start the other nodes: a majority must be up"}
	switch {
	case f.cluster != "":
	case f.secure:
		d.next = "run `sheep cluster token create` on another node, and the command that it prints on this one"
	case len(f.join) > 0:
		d.next = joinStep(f.join)
	default:
		d.next = "name a running node of the cluster with --join"
	}
	return d
}
