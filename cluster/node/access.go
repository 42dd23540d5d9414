package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/erasure"
	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Addr is where others dial this node.
func (n *Node) Addr() string { return n.addr }

// Subscribe follows the map.
func (n *Node) Subscribe() *consensus.Subscription { return n.cons.Subscribe() }

// WaitApplied waits until Map is at index or beyond.
func (n *Node) WaitApplied(ctx context.Context, index uint64) error {
	return n.cons.WaitApplied(ctx, index)
}

// Engine is the replication engine: the wire.Submitter for clients in this process.
func (n *Node) Engine() *replica.Engine { return n.engine }

// Erasure encodes data, and keeps its shards intact, in the groups that this node leads.
func (n *Node) Erasure() *erasure.Service { return n.erasure }

// Net is how this node reaches others.
func (n *Node) Net() wire.Network { return n.port.net }

// Detours are the addresses of nodes that this one reaches only by way of others.
func (n *Node) Detours() []string {
	// An idle connection to a machine that has vanished stays open.
	return slices.DeleteFunc(n.port.net.Detours(), func(addr string) bool {
		return !slices.ContainsFunc(n.Map().Nodes, func(o *state.Node) bool { return o.Addr == addr && o.Up })
	})
}

// HTTP is the listener of the admin API: it gets what is neither frames nor raft on the node's
// port.
func (n *Node) HTTP() net.Listener { return n.port.http }

// Stores are the node's open disks. There are none before it belongs to a cluster, or if it is a
// gateway.
func (n *Node) Stores() []*objstore.Store { return n.stores.all() }

// Disks are the node's disks, those that have failed among them.
func (n *Node) Disks() []DiskInfo { return n.disks.infos() }

// AddDisk takes a directory in as another disk of this node, for good: the node has it at the next
// start too, named or not. Its share of the groups is moved to it in the background. If AddDisk is
// interrupted it may be called again.
func (n *Node) AddDisk(ctx context.Context, dir string) (uuid string, err error) {
	return n.disks.add(ctx, dir)
}

// RemoveDisk begins to move a disk's groups to the node's others. The disk is let go when it is
// empty. That goes on over restarts, and Disks shows how far it is. A disk that failed or is
// missing is let go at once. If it had the only copy of something, RemoveDisk refuses with EBUSY.
func (n *Node) RemoveDisk(name string) error { return n.disks.remove(name) }

// DiskDoubt says why a directory is perhaps not the one that somebody wants to add as a disk:
// nothing is mounted there, for one. "": nothing speaks against it.
func (n *Node) DiskDoubt(dir string) string { return n.disks.doubt(dir) }

// Format makes a cluster of this node and of all blank nodes that gossip knows. It returns once the
// cluster is formatted, as far as this node knows, or refused.
func (n *Node) Format(ctx context.Context, copies, minCopies, pgs int, force bool) error {
	return n.FormatWith(ctx, state.Format{Copies: copies, MinCopies: minCopies, PGs: pgs, Force: force}, nil)
}

// Leased says whether this node may serve now.
func (n *Node) Leased() bool { return n.service.holder.Valid() }

// IsLeader says whether this node leads the cluster.
func (n *Node) IsLeader() bool { return n.cons.Leading() != 0 }

// LeaderAddr is the address of the node that leads; "": none is known.
func (n *Node) LeaderAddr() string {
	uuid, _ := n.cons.Leader()
	return n.cons.Addr(uuid)
}

// Latest is the index of the leader's map. It is an error if no leader is known, or if it does not
// answer.
func (n *Node) Latest(ctx context.Context) (index uint64, err error) {
	if n.IsLeader() {
		return n.Map().Index, nil
	}
	leader := n.LeaderAddr()
	if leader == "" {
		return 0, errors.New("no leader is known")
	}
	h, meta, err := n.port.peers.Do(ctx, leader, wire.Header{Kind: wire.KindWho}, nil)
	if err != nil {
		return 0, fmt.Errorf("request the map index from the leader %s: %w", leader, err)
	}
	var who wire.Who
	if h.Status != wire.StatusOK {
		return 0, fmt.Errorf("request the map index from the leader %s: %s: %s", leader, h.Status, meta)
	}
	if err := who.Parse(meta); err != nil {
		return 0, fmt.Errorf("the leader %s: %w", leader, err)
	}
	if !who.Lead { // it was just elected, and is still applying its log
		return 0, fmt.Errorf("%s does not lead yet", leader)
	}
	return who.Index, nil
}

// Voters are the uuids of the nodes that vote in raft.
func (n *Node) Voters() []string { return n.cons.Voters() }

// Met is whom gossip knows, this node included.
func (n *Node) Met() []gossip.Meta {
	return append([]gossip.Meta{n.joiner.meta(n.Cluster())}, n.joiner.gossip.Met()...)
}

// Clients are the programs that follow the map by way of this node.
func (n *Node) Clients() []Client { return n.levels.watchers() }

// LevelOf is the highest level that a node's program could do when this node last heard of that
// incarnation; 0: it never did.
func (n *Node) LevelOf(b state.Member) int {
	if b == n.Self() {
		return state.NewestLevel
	}
	if x := n.Map().Node(b.Node); x != nil {
		return n.levels.of(x.UUID, b.Inc)
	}
	return 0
}

// NoRoom is nil as long as the node has room for what it must write to take part in the cluster.
func (n *Node) NoRoom() *NoRoom {
	if waiting := n.joiner.record.waiting(); waiting > 0 {
		return &NoRoom{Dir: n.dir.path, Waiting: waiting}
	}
	if r := n.cons.Room(); r.Full {
		return &NoRoom{Dir: n.dir.path, Log: true, Waiting: r.Waiting}
	}
	return nil
}

// Done is closed when the node cannot go on. Err says why. Stop is needed then, too.
func (n *Node) Done() <-chan struct{} { return n.life.failed }

// Err is why the node cannot go on; nil while it can.
func (n *Node) Err() error { return n.life.why() }
