package wire

import (
	"cmp"
	"log/slog"
	"maps"
	"math/bits"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
)

// Paths is a Network that keeps one route to each node. It reaches a node at its peer addresses, at
// its main address when those fail, and through a third node when that fails too. Callers always
// dial the main address.
//
// A connection never moves to another path: Paths resets it, and its owner dials again.
// docs/design/networks.md explains the rules.
type Paths struct {
	Network
	cfg      PathsConfig
	switches atomic.Uint64
	confined atomic.Bool
	dials    sync.WaitGroup // of probes
	wake     chan struct{}  // tells Run that a route is watched

	mu     sync.Mutex           // guards what follows, and all routes
	routes map[string]*route    // by main address
	conns  map[string][]*dialed // by the address that the caller dialed
	alert  bool                 // some route was in doubt at the last look

	searched time.Time // when any route last searched for a detour
}

// PathsConfig is what Paths needs of its node. Every field but Zone and Pulse must be set.
type PathsConfig struct {
	Net  Network
	Zone string
	// Secure puts the cluster's TLS on top of a network.
	Secure func(Network) Network
	// Demand is called several times a second.
	Demand func() PathDemand
	Pulse  *beat.Pulse
	Logger *slog.Logger
}

// PathDemand is what the node is using its paths for at the moment.
type PathDemand struct {
	Vital     []string // the UUIDs of the nodes on which raft and leases depend
	Busy      bool     // it serves requests
	Resyncing bool     // it copies data to other nodes
}

// PathNode is another node of the cluster.
type PathNode struct {
	UUID, Addr string
	PeerAddrs  []string // IP:port
	Zone       string
	Up         bool // in service
	// Apart says that the way to it may fail while both nodes still reach others. Its route is then
	// probed all the time, and otherwise only while it is doubted or has a detour.
	Apart bool
}

// OwnAddr is one of this node's peer addresses.
type OwnAddr struct {
	netip.Addr
	// Reaches reports whether the address is meant to reach another node's, of the same family.
	Reaches func(netip.Addr) bool
}

// PathInfo describes one path to a node.
type PathInfo struct {
	Node     string // its main address
	From, To string // this node's peer address, or "" for its main one; the host:port dialed
	State    PathState
	InUse    bool
	Fault    string // why it is down
	// Net connects over this path alone, without TLS, whatever address is dialed.
	Net Network
}

// NewPaths returns Paths that know no nodes yet. Call Run.
func NewPaths(cfg PathsConfig) *Paths {
	return &Paths{Network: cfg.Net, cfg: cfg, wake: make(chan struct{}, 1), routes: map[string]*route{}, conns: map[string][]*dialed{}}
}

// Update sets this node's peer addresses, and the other nodes. Paths that remain keep their states.
func (ps *Paths) Update(own []OwnAddr, nodes []PathNode) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	old := ps.routes
	ps.routes = map[string]*route{}
	for _, n := range nodes {
		paths, r := pathsTo(n, own), old[n.Addr]
		if r == nil || r.UUID != n.UUID {
			r = new(route)
		}
		for _, p := range r.paths {
			if p.detour {
				paths = append(paths, p)
			}
		}
		for i, p := range paths {
			if k := slices.IndexFunc(r.paths, func(o *path) bool { return o.from == p.from && o.to == p.to && o.fallback == p.fallback }); k >= 0 {
				paths[i] = r.paths[k]
				r.paths = slices.Delete(r.paths, k, k+1)
			}
		}
		ps.abandon(r, paths)
		r.PathNode, r.paths, ps.routes[n.Addr] = n, paths, r
		r.ensureUp(time.Now())
		if r.alwaysWatched() {
			ps.watch(r)
		} else if !r.watched && ps.usesDetour(r) { // it was dialed for an earlier node at this address
			ps.doubt(r)
		}
	}
	for addr, r := range old {
		if ps.routes[addr] != r {
			ps.abandon(r, nil)
		}
	}
}

// abandon ends the probes of a route's paths. It resets the connections to peer addresses that are
// not among those of next, since nothing would notice their failure. mu is held.
func (ps *Paths) abandon(r *route, next []*path) {
	for _, p := range r.paths {
		p.endProbe()
		if p.to != r.Addr && !slices.ContainsFunc(next, func(o *path) bool { return o.to == p.to }) {
			ps.reset(r.Addr, func(d *dialed) bool { return d.to == p.to })
		}
	}
}

// pathsTo pairs each of this node's peer addresses with the most similar one of another node that
// it is meant to reach. The main address comes last, unless it is a peer address too.
func pathsTo(n PathNode, own []OwnAddr) (paths []*path) {
	var theirs []netip.Addr
	for _, text := range n.PeerAddrs {
		addr, _ := netip.ParseAddrPort(text)
		theirs = append(theirs, addr.Addr())
	}
	suitors := map[netip.Addr][]netip.Addr{} // by the address of the other node that they chose
	for _, o := range own {
		reached := slices.DeleteFunc(slices.Clone(theirs), func(ip netip.Addr) bool { return sharedBits(o.Addr, ip) < 0 || !o.Reaches(ip) })
		for _, ip := range reached {
			if sharedBits(o.Addr, ip) == sharedBits(o.Addr, mostSimilar(reached, o.Addr)) {
				suitors[ip] = append(suitors[ip], o.Addr)
			}
		}
	}
	for i, ip := range theirs {
		if mine := suitors[ip]; len(mine) > 0 {
			paths = append(paths, &path{from: mostSimilar(mine, ip).String(), to: n.PeerAddrs[i], state: PathUp})
		}
	}
	if !slices.ContainsFunc(paths, func(p *path) bool { return p.to == n.Addr }) {
		paths = append(paths, &path{to: n.Addr, fallback: true, state: PathUp})
	}
	return paths
}

func mostSimilar(list []netip.Addr, to netip.Addr) netip.Addr {
	return slices.MaxFunc(list, func(a, b netip.Addr) int { return cmp.Compare(sharedBits(a, to), sharedBits(b, to)) })
}

// sharedBits is the length of the common prefix of two addresses; -1 if their families differ.
func sharedBits(a, b netip.Addr) (n int) {
	if a.BitLen() != b.BitLen() {
		return -1
	}
	x, y := a.AsSlice(), b.AsSlice()
	for i := 0; i < len(x) && n == 8*i; i++ {
		n += bits.LeadingZeros8(x[i] ^ y[i])
	}
	return n
}

// onePath is a Network that dials one path, whatever address it is given.
type onePath struct {
	Network
	to  string
	tag *NodeTag // nil: no greeting
}

func (o onePath) Dial(_ string, timeout time.Duration) (net.Conn, error) {
	if o.tag == nil {
		return o.Network.Dial(o.to, timeout)
	}
	return dialNode(o.Network, o.to, *o.tag, timeout)
}

// over returns the network of one direct path.
func (ps *Paths) over(r *route, p *path, greet bool) onePath {
	o := onePath{Network: ps.Network, to: p.to}
	if _, real := ps.Network.(TCP); real && p.from != "" {
		o.Network = TCP{From: p.from}
	}
	if greet {
		o.tag = new(TagOf(r.UUID, r.Addr))
	}
	return o
}

// Info lists the direct paths to the nodes that have a peer address in reach.
func (ps *Paths) Info() (list []PathInfo) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, addr := range slices.Sorted(maps.Keys(ps.routes)) {
		r := ps.routes[addr]
		for _, p := range r.paths {
			if p.detour || !r.paired() {
				continue
			}
			info := PathInfo{Node: addr, From: p.from, To: p.to, State: p.state, InUse: p == r.current(), Net: ps.over(r, p, true)}
			if p.state == PathDown {
				info.Fault = p.why()
			}
			list = append(list, info)
		}
	}
	return list
}

// Switches counts how often the connections to a node have left a working path, or one that had
// worked, for another.
func (ps *Paths) Switches() uint64 { return ps.switches.Load() }

// OnFallback reports whether some node is reached at its main address or by a detour, because all
// paths to its peer addresses have failed.
func (ps *Paths) OnFallback() bool { return ps.confined.Load() }
