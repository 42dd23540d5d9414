package node

import (
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// hostNamesPeriod is how often the names of all nodes are resolved.
const hostNamesPeriod = time.Minute

// hostNames lists the names in the addresses of a map's nodes.
func hostNames(m *state.Map) (hosts []string) {
	for _, o := range m.Nodes {
		if host := wire.NameOf(o.Addr); host != "" && !o.Removed {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// keepHostNames resolves the names of all nodes, also of those that this node does not dial now,
// and saves every name that the process knows. A failure is repeated in the next period.
func (n *Node) keepHostNames() {
	if _, real := n.cfg.Net.(wire.TCP); !real {
		return
	}
	sub := n.cons.Subscribe()
	defer sub.Cancel()
	saved := nodedir.ReadNames(n.cfg.Dirs[0])
	for {
		hosts := hostNames(n.Map())
		var lookups sync.WaitGroup
		for _, host := range hosts {
			lookups.Go(func() { wire.ResolveFresh(n.life.ctx, host) })
		}
		lookups.Wait()
		known := wire.Remembered()
		if !maps.EqualFunc(known.Hosts, saved.Hosts, slices.Equal) && nodedir.SaveNames(n.cfg.Dirs[0], known) == nil {
			saved = known
		}
		for due := beat.After(hostNamesPeriod); due != nil && slices.Equal(hosts, hostNames(n.Map())); {
			select {
			case <-sub.C:
			case <-due:
				due = nil
			case <-n.life.ctx.Done():
				return
			}
		}
	}
}

// namesFor encodes the addresses of the nodes' names for the client of a connection.
func (n *Node) namesFor(c *wire.Conn) []byte {
	here, _ := netip.ParseAddrPort(c.LocalAddr())
	b, _ := json.Marshal(namesSeenFrom(here.Addr(), n.cfg.Advertise, hostNames(n.Map()), wire.Remembered()))
	return b
}

// namesSeenFrom chooses among known names for a client that has reached this node, whose host is
// own, at the address here. Many machines resolve their own name to a loopback address, which would
// send a client on another machine to itself.
func namesSeenFrom(here netip.Addr, own string, hosts []string, known wire.Names) wire.Names {
	told := wire.Names{Hosts: map[string][]netip.Addr{}}
	for _, host := range hosts {
		addrs := known.Hosts[host]
		if !here.IsLoopback() {
			addrs = slices.DeleteFunc(slices.Clone(addrs), netip.Addr.IsLoopback)
		}
		if len(addrs) == 0 && host == own && here.IsValid() {
			addrs = []netip.Addr{here}
		}
		if len(addrs) > 0 {
			told.Hosts[host] = addrs
		}
	}
	return told
}
