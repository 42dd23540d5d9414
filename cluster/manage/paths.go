package manage

// Networks is what a node with --peer-listen reports about its networks.
type Networks struct {
	Listen []PeerListen `json:"listen" description:"one for each entry of --peer-listen"`
	Paths  []Path       `json:"paths,omitempty" description:"to the nodes that have a peer address, the preferred ones first"`
	// Switches is also the metric sheepdog_path_switches_total.
	Switches uint64 `json:"switches" description:"how often its connections to another node have changed their path, since it started"`
}

// PeerListen is an entry of --peer-listen.
type PeerListen struct {
	Given string `json:"given" description:"an address or a subnet"`
	Addr  string `json:"addr,omitempty" description:"where the node listens"`
	Fault string `json:"fault,omitempty" description:"why addr is absent"`
}

// Path is one way from a node to another.
type Path struct {
	Node  string `json:"node" description:"the other node's main address"`
	From  string `json:"from,omitempty" description:"this node's peer address; absent: its main address"`
	To    string `json:"to" description:"the address that is dialed"`
	State string `json:"state" enum:"up,down,recovering" description:"recovering: it answers again, but has not done so for long enough"`
	InUse bool   `json:"inUse,omitempty"`
	Fault string `json:"fault,omitempty" description:"why it is down"`
}

// The states of a Path.
const (
	pathUp         = "up"
	PathDown       = "down"
	pathRecovering = "recovering"
)

// PeerAddresses returns the node's peer addresses as the cluster map has them.
func (n *Node) PeerAddresses() []string {
	if n.PeerAddrs == nil {
		return nil
	}
	return *n.PeerAddrs
}
