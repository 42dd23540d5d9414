package node

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// networksRetry is how often a missing peer address is looked for, and a failed proposal repeated.
const networksRetry = time.Second

// routesRetry is how often the kernel is asked again for a route that it lacked.
const routesRetry = 10 * time.Second

// networks keeps the node's peer addresses, in its port and in the cluster map, and tells
// wire.Paths those of the other nodes.
type networks struct {
	n     *Node
	paths *wire.Paths
	own   atomic.Pointer[[]PeerListen]
	busy  atomic.Pointer[func() bool] // see WatchActivity

	// saved is the drive's copy of the map. It stands in until the node is registered, because the
	// node may need the peer addresses to reach raft.
	saved *state.Map

	// routed has the kernel's answers for pairs of an own and another peer address. A route that
	// disappears is a fault of its path, so only the pairs without one are asked for again.
	routed map[[2]netip.Addr]bool
}

func newNetworks(n *Node) *networks {
	w := &networks{n: n, routed: map[[2]netip.Addr]bool{}}
	own := make([]PeerListen, len(n.cfg.PeerListen))
	w.own.Store(&own)
	w.paths = wire.NewPaths(wire.PathsConfig{Net: n.cfg.Net, Zone: n.cfg.Zone, Demand: w.demand, Pulse: &n.pulse, Logger: n.log,
		Secure: func(path wire.Network) wire.Network { return n.trust.Over(doorNetwork{path, n.membership}) }})
	if len(own) > 0 {
		if m, _, err := nodedir.ReadSavedMap(n.cfg.Dirs[0], n.cfg.Store.FS); err == nil {
			w.saved = m
		}
	}
	return w
}

// listen binds the peer addresses that are not bound yet, and reports whether all are now. A node
// does not wait for them: an interface may come up late, or never.
func (w *networks) listen() (complete bool) {
	own := slices.Clone(*w.own.Load())
	defer w.own.Store(&own)
	for i, subnet := range w.n.cfg.PeerListen {
		if own[i].Addr.IsValid() {
			continue
		}
		addr, l, err := listenAsPeer(&w.n.cfg, subnet)
		if l != nil {
			w.n.port.mux.Add(w.n.cfg.Connections.Listen(l))
		}
		if err == nil {
			w.n.log.Info("listening for other nodes", "address", addr)
		} else if own[i].Fault == nil {
			w.n.log.Warn("cannot listen on a peer address; retrying", "peer-listen", subnetText(subnet), "err", err,
				"next", "bring up that interface, or correct --peer-listen")
		}
		own[i] = PeerListen{subnetText(subnet), addr, err}
	}
	return !slices.ContainsFunc(own, func(p PeerListen) bool { return p.Fault != nil })
}

// bound returns the peer addresses on which the node listens.
func (w *networks) bound() (own []wire.OwnAddr, addrs []string) {
	for i, p := range *w.own.Load() {
		if ip := p.Addr.Addr(); p.Fault == nil {
			reaches := func(to netip.Addr) bool { return w.n.cfg.PeerListen[i].Contains(to) || w.hasRoute(ip, to) }
			own, addrs = append(own, wire.OwnAddr{Addr: ip, Reaches: reaches}), append(addrs, p.Addr.String())
		}
	}
	return own, addrs
}

func (w *networks) hasRoute(own, to netip.Addr) bool {
	if _, real := w.n.cfg.Net.(wire.TCP); !real {
		return true // a simulated network has no routes
	}
	pair := [2]netip.Addr{own, to}
	if _, known := w.routed[pair]; !known {
		w.routed[pair] = wire.Routed(own, to)
	}
	return w.routed[pair]
}

// update passes the addresses in a map on to the paths. m is nil before raft has started.
func (w *networks) update(m *state.Map) {
	if w.n.Self().Node != state.NoNode {
		w.saved = nil
	}
	if w.saved != nil && (m == nil || m.Index < w.saved.Index) {
		m = w.saved
	}
	if m == nil {
		return
	}
	var nodes []wire.PathNode
	for _, o := range m.Nodes {
		// A node that is down may have left its address to one that is up.
		taken := !o.Up && slices.ContainsFunc(m.Nodes, func(x *state.Node) bool { return x.Up && x.Addr == o.Addr })
		if !o.Removed && !taken && o.Addr != w.n.addr {
			apart := o.Zone != w.n.cfg.Zone || len(o.PeerAddrs)+len(w.n.cfg.PeerListen) > 0
			nodes = append(nodes, wire.PathNode{UUID: o.UUID, Addr: o.Addr, PeerAddrs: o.PeerAddrs, Zone: o.Zone, Up: o.Up, Apart: apart})
		}
	}
	own, _ := w.bound()
	w.paths.Update(own, nodes)
}

// run follows the map.
func (w *networks) run() {
	n := w.n
	sub := n.cons.Subscribe()
	defer sub.Cancel()
	var reroute <-chan time.Time
	for {
		settled := w.listen()
		m, self := n.Map(), n.Self()
		w.update(m)
		if _, addrs := w.bound(); m.Served() && m.Intact(self) && !slices.Equal(m.Node(self.Node).PeerAddrs, addrs) {
			n.proposeOnce(&state.Command{SetPeerAddrs: &state.SetPeerAddrs{By: self, Addrs: addrs}})
			settled = false
		}
		var retry <-chan time.Time
		if !settled {
			retry = beat.After(networksRetry)
		}
		if reroute == nil && slices.Contains(slices.Collect(maps.Values(w.routed)), false) {
			reroute = beat.After(routesRetry)
		}
		select {
		case <-sub.C:
		case <-retry:
		case <-reroute:
			reroute = nil
			maps.DeleteFunc(w.routed, func(_ [2]netip.Addr, routed bool) bool { return !routed })
		case <-n.life.ctx.Done():
			return
		}
	}
}

// demand tells the paths how quickly they have to notice a failure.
func (w *networks) demand() wire.PathDemand {
	n := w.n
	d := wire.PathDemand{Busy: !n.engine.Resting(), Resyncing: n.engine.Resyncing()}
	if busy := w.busy.Load(); busy != nil && (*busy)() {
		d.Busy = true
	}
	if leader, _ := n.cons.Leader(); leader == "" || leader == n.UUID() {
		d.Vital = n.cons.Voters()
	} else {
		d.Vital = []string{leader}
	}
	return d
}

// nodeAt reports whether another node of this cluster has that address. A detour to this node
// itself would pass for a connection of the daemon's user.
func (m *membership) nodeAt(addr string) bool {
	return addr != m.addr && slices.ContainsFunc(m.Map().Nodes, func(o *state.Node) bool { return !o.Removed && o.Addr == addr })
}

// WatchActivity names a function that reports whether the node's own client has work. The node
// probes its paths more often then.
func (n *Node) WatchActivity(busy func() bool) { n.networks.busy.Store(&busy) }

// PeerListen has one element for each of Config.PeerListen.
func (n *Node) PeerListen() []PeerListen { return *n.networks.own.Load() }

// Paths lists the paths to the nodes that share a peer network with this one. Their networks
// include the cluster's TLS.
func (n *Node) Paths() (list []wire.PathInfo, switches uint64) {
	paths := n.networks.paths
	list = paths.Info()
	for i := range list {
		list[i].Net = n.trust.Over(list[i].Net)
	}
	return list, paths.Switches()
}

// MainNet connects to main addresses with the cluster's TLS, and takes no other path.
func (n *Node) MainNet() wire.Network { return n.trust.Over(n.cfg.Net) }

// AdminNet is Net for the admin API. Its requests may take hours and are not repeated, so its
// connections stay on their path while that works.
func (n *Node) AdminNet() wire.Network { return pinning{n.networks.paths} }

type pinning struct{ *wire.Paths }

func (p pinning) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	nc, err := p.Paths.Dial(addr, timeout)
	if err == nil {
		p.Pin(addr, nc)
	}
	return nc, err
}
