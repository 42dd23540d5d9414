package node

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// ParsePeerListen reads a list of IP addresses and subnets for Config.PeerListen. An address
// becomes a subnet of one.
func ParsePeerListen(text string) (list []netip.Prefix, err error) {
	for word := range strings.SplitSeq(text, ",") {
		word = strings.TrimSpace(word)
		subnet, err := netip.ParsePrefix(word)
		ip, notIP := netip.ParseAddr(strings.Trim(word, "[]"))
		if notIP == nil && (ip.Zone() == "" || ip.IsLinkLocalUnicast()) {
			subnet, err = ip.Prefix(ip.BitLen())
		}
		if _, notPort := netip.ParseAddrPort(word); notPort == nil {
			return nil, fmt.Errorf("%.80q has a port: leave it out, because the port is that of --listen", word)
		}
		if err != nil {
			return nil, fmt.Errorf("%.80q is neither an IP address nor a subnet: use a form such as 10.1.0.5 or 10.1.0.0/24", word)
		}
		list = append(list, subnet.Masked())
	}
	return list, checkPeerListen(list)
}

func checkPeerListen(list []netip.Prefix) error {
	if len(list) > state.PeerAddrsMax {
		return fmt.Errorf("%d entries: use at most %d", len(list), state.PeerAddrsMax)
	}
	for i, subnet := range list {
		if !state.UsablePeerAddr(subnet.Addr()) {
			return fmt.Errorf("%s is link-local or not a unicast address: use an address or subnet of the network between the nodes", subnetText(subnet))
		}
		if slices.ContainsFunc(list[:i], subnet.Overlaps) {
			return fmt.Errorf("%s overlaps another entry: name each network once", subnetText(subnet))
		}
	}
	return nil
}

func subnetText(subnet netip.Prefix) string {
	if subnet.IsSingleIP() {
		return subnet.Addr().String()
	}
	return subnet.String()
}

// PeerListen is an entry of Config.PeerListen, and what became of it.
type PeerListen struct {
	Given string
	Addr  netip.AddrPort // where the node listens; zero: nowhere yet
	Fault error          // why not
}

var errNoAddress = errors.New("this machine has no such address")

// RegisteredAddrs lists the addresses that the node had in its cluster when it last ran.
func (c *Config) RegisteredAddrs() []string {
	if len(c.Dirs) == 0 {
		return nil
	}
	return nodedir.RegisteredAddrs(c.Dirs[0], c.Store.FS)
}

// listenAsPeer listens on this machine's address in a subnet. The listener is nil if the node's
// main one covers that address.
func listenAsPeer(cfg *Config, subnet netip.Prefix) (addr netip.AddrPort, l net.Listener, err error) {
	ip := subnet.Addr()
	if !subnet.IsSingleIP() {
		var found bool
		if ip, found = wire.OwnAddress(subnet, cfg.RegisteredAddrs); !found || !state.UsablePeerAddr(ip) {
			return addr, nil, errNoAddress
		}
	}
	host, port, _ := net.SplitHostPort(cfg.Listen)
	main, _ := netip.ParseAddr(host)
	if addr, err = netip.ParseAddrPort(net.JoinHostPort(ip.String(), port)); err != nil || main == ip {
		return addr, nil, err
	}
	covered := host == "" || main.IsUnspecified()
	if covered {
		port = "0" // only to learn whether the address exists
	}
	if l, err = cfg.Net.Listen(net.JoinHostPort(ip.String(), port)); err != nil {
		if errors.Is(err, syscall.EADDRNOTAVAIL) {
			err = errNoAddress
		}
		return netip.AddrPort{}, nil, err
	}
	if covered {
		return addr, nil, l.Close()
	}
	return addr, l, nil
}
