package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// networks checks the setup of peer addresses. Paths that have failed are findings of the status.
func (e *examiner) networks() string {
	var with, without []string
	for i := range e.Nodes {
		switch n := &e.Nodes[i]; {
		case n.Self == nil, n.Self.Networks == nil && n.VNodes == 0: // a witness does not replicate
		case n.Self.Networks == nil:
			without = append(without, n.Title())
		default:
			with = append(with, n.Title())
		}
	}
	switch {
	case len(with) == 0:
		return "one network for clients and replication"
	case len(without) > 0:
		e.found(warning, "restart each with --peer-listen", "replication with %s uses the clients' network, for lack of a peer address", list(without))
	}
	e.unpairedNodes()
	for n, x := range e.examined {
		addrs := map[string][]string{}
		for _, addr := range slices.Sorted(maps.Keys(x.Interfaces)) {
			addrs[x.Interfaces[addr]] = append(addrs[x.Interfaces[addr]], addr)
		}
		for _, name := range slices.Sorted(maps.Keys(addrs)) {
			if len(addrs[name]) > 1 {
				e.found(warning, "give each network an interface of its own", "%s has %s on the same interface %s, so these paths fail together",
					n.Title(), strings.Join(addrs[name], " and "), name)
			}
		}
	}
	if slices.ContainsFunc(e.Nodes, func(n manage.Node) bool { return n.VNodes == 0 }) {
		return "all nodes that store data have a peer address"
	}
	return "all nodes have a peer address"
}

// unpairedNodes notes the nodes whose peer addresses are not meant to reach those of another.
func (e *examiner) unpairedNodes() {
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if n.Self == nil || n.Self.Networks == nil || len(n.PeerAddresses()) == 0 {
			continue
		}
		var apart []string
		for k := range e.Nodes {
			o := &e.Nodes[k]
			if k != i && len(o.PeerAddresses()) > 0 && !slices.ContainsFunc(n.Self.Networks.Paths, func(p manage.Path) bool { return p.Node == o.Addr() }) {
				apart = append(apart, o.Title())
			}
		}
		if len(apart) > 0 {
			e.found(note, "if that is not intended, add a route, or correct --peer-listen",
				"%s replicates with %s over the clients' network: no subnet or route connects their peer addresses", n.Title(), list(apart))
		}
	}
}

// networkOf names the network that a probe has crossed, as the start of a phrase. It is empty for
// the network of the nodes' main addresses.
func (f *Facts) networkOf(l *manage.LinkProbe) string {
	for i := range f.Nodes {
		if k := slices.Index(f.Nodes[i].PeerAddresses(), l.Path); k >= 0 && f.Nodes[i].Addr() == l.Peer {
			return fmt.Sprintf("on peer network %d, ", k+1)
		}
	}
	return ""
}

// perNetwork joins the summaries of the networks that were measured.
func perNetwork[T any](values map[string]T, summary func(T) string) string {
	if len(values) == 0 {
		return notMeasured
	}
	var parts []string
	for _, network := range slices.Sorted(maps.Keys(values)) {
		parts = append(parts, network+summary(values[network]))
	}
	return strings.Join(parts, "; ")
}
