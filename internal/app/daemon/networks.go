package daemon

import (
	"net"
	"net/netip"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
)

// networksOf returns nil for a node without --peer-listen.
func networksOf(n *node.Node) *manage.Networks {
	if len(n.PeerListen()) == 0 {
		return nil
	}
	paths, switches := n.Paths()
	report := &manage.Networks{Switches: switches}
	for _, l := range n.PeerListen() {
		if l.Fault != nil {
			report.Listen = append(report.Listen, manage.PeerListen{Given: l.Given, Fault: rootCause(l.Fault).Error()})
		} else {
			report.Listen = append(report.Listen, manage.PeerListen{Given: l.Given, Addr: l.Addr.String()})
		}
	}
	for _, p := range paths {
		report.Paths = append(report.Paths, manage.Path{Node: p.Node, From: p.From, To: p.To, State: string(p.State), InUse: p.InUse, Fault: p.Fault})
	}
	return report
}

// pathsTo is admin.Features.Paths.
func (l *localNode) pathsTo(addr string) (list []admin.Path) {
	paths, _ := l.n.Paths()
	for _, p := range paths {
		if p.Node == addr {
			list = append(list, admin.Path{To: p.To, Network: p.Net})
		}
	}
	if list == nil && l.n.Map().Formatted() { // a detour would hide the fault that caused it
		list = []admin.Path{{To: addr, Network: l.n.MainNet()}}
	}
	return list
}

// interfacesOf names the network interface of each address on which a node with peer addresses
// listens.
func interfacesOf(n *Node) map[string]string {
	if len(n.PeerListen()) == 0 {
		return nil
	}
	main, _ := netip.ParseAddrPort(n.options.Node.Listen)
	if !main.IsValid() || main.Addr().IsUnspecified() {
		main, _ = netip.ParseAddrPort(n.Addr())
	}
	own := map[netip.Addr]bool{main.Addr(): true}
	for _, l := range n.PeerListen() {
		own[l.Addr.Addr()] = true
	}
	names := map[string]string{}
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if subnet, err := netip.ParsePrefix(a.String()); err == nil && own[subnet.Addr()] {
				names[subnet.Addr().String()] = i.Name
			}
		}
	}
	return names
}
