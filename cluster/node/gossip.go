package node

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func (j *joiner) startGossip() error {
	if j.cfg.Finder != nil {
		f, err := j.cfg.Finder(j.meta(j.Cluster()), j.metChanged)
		j.gossip = f
		return err
	}
	g, err := gossip.Start(gossip.Config{Host: j.cfg.host(), Known: j.cfg.Advertise, Port: j.cfg.GossipPort, Join: j.cfg.Join,
		Self: j.meta(j.Cluster()), Key: j.trust.GossipKey(), Changed: j.metChanged, Logger: j.log, Connections: j.cfg.Connections, Door: j.door,
		Refused: func(addr, cluster string) {
			if state.Related(cluster, j.Cluster()) {
				return // the two sides of a rescue: see rescuer.watch
			}
			s := fmt.Sprintf("node %s belongs to cluster %s", addr, cluster)
			j.refused.Store(&s)
			j.poke()
		}})
	if err != nil {
		return err
	}
	j.gossip = g
	return nil
}

// metChanged is called when gossip has news of a node.
func (j *joiner) metChanged() {
	j.levels.stale.Store(true)
	j.poke()
}

// meta is what gossip says of this node.
func (j *joiner) meta(cluster string) gossip.Meta {
	m := gossip.Meta{UUID: j.UUID(), Addr: j.addr, Cluster: cluster, Zone: j.cfg.Zone, VNodes: j.cfg.VNodes, Level: state.NewestLevel}
	if self := j.Self(); self.Node != state.NoNode {
		m.Node, m.Inc = uint32(self.Node), self.Inc
	}
	return m
}

// lookup finds a node's address for raft.
func (j *joiner) lookup(uuid string) string {
	if !j.started.Load() {
		return ""
	}
	return j.gossip.Addr(uuid)
}

// Clones returns the addresses of other nodes that run with this node's identity.
func (n *Node) Clones() []string { return n.joiner.gossip.Clones() }

// JoinTargets says how joining through each entry of Config.Join has fared.
func (n *Node) JoinTargets() []gossip.Target { return n.joiner.gossip.Targets() }

// storing counts the nodes that gossip knows and that store data, with this one.
func (j *joiner) storing() (nodes int) {
	for _, m := range append(j.gossip.Met(), j.meta("")) {
		if m.VNodes > 0 {
			nodes++
		}
	}
	return nodes
}
