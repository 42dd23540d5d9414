package setup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	nodePort    = 7000
	gossipPort  = "7946"
	dialTimeout = 3 * time.Second
)

// Address is an address of this machine.
type Address struct {
	IP        netip.Addr
	Interface string
}

func (a Address) String() string { return fmt.Sprintf("%s (%s)", a.IP, a.Interface) }

// privateBridge matches the interfaces that only lead to this machine's own guests and containers.
var privateBridge = regexp.MustCompile(`^(virbr|docker|podman|lxcbr|lxdbr|incusbr|cni|br-[0-9a-f]{12}$)`)

// candidates are the addresses at which other machines may reach this one: those of IPv4, if there
// are any.
func candidates(all []Address) []Address {
	all = slices.DeleteFunc(all, func(a Address) bool { return !a.IP.IsGlobalUnicast() || privateBridge.MatchString(a.Interface) })
	if slices.ContainsFunc(all, func(a Address) bool { return a.IP.Is4() }) {
		all = slices.DeleteFunc(all, func(a Address) bool { return !a.IP.Is4() })
	}
	return all
}

func machineAddresses() (all []Address) {
	interfaces, _ := net.Interfaces() // without any, the operator is asked for --listen
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && i.Flags&net.FlagUp != 0 {
				all = append(all, Address{p.Addr(), i.Name})
			}
		}
	}
	return all
}

// temporaryAddresses are this machine's IPv6 privacy addresses (RFC 8981), each with its subnet.
// The kernel prefers them for outgoing connections.
func temporaryAddresses() map[netip.Addr]netip.Prefix {
	table, _ := readOptional("/proc/net/if_inet6")
	return parseTemporary(table)
}

func parseTemporary(table string) map[netip.Addr]netip.Prefix {
	found := map[netip.Addr]netip.Prefix{}
	for line := range strings.Lines(table) {
		var raw []byte
		var link, bits, scope, flags int
		fmt.Sscanf(line, "%x %x %x %x %x", &raw, &link, &bits, &scope, &flags) // a bad line has no flags
		if ip, ok := netip.AddrFromSlice(raw); ok && flags&syscall.IFA_F_TEMPORARY != 0 {
			found[ip] = netip.PrefixFrom(ip, bits).Masked()
		}
	}
	return found
}

func noneRegistered() []string { return nil }

func isOwn(ip netip.Addr) bool {
	return slices.ContainsFunc(machineAddresses(), func(a Address) bool { return a.IP == ip })
}

// chooseAddress returns the node's host:port. former is the one that its cluster knows, or "".
func (r *Request) chooseAddress(ctx context.Context, former string) (string, error) {
	if was, err := netip.ParseAddrPort(former); former != "" && (err != nil || !isOwn(was.Addr())) {
		if !r.Listen.IsSingleIP() {
			return "", fmt.Errorf("the drive belongs to the node at %s, which is no address of this machine. If the drive has moved here, name the new address with --listen", former)
		}
	} else if was.Addr().IsLoopback() && !r.Listen.IsValid() {
		return "", fmt.Errorf("this machine's node is at %s, which other machines cannot reach: name another address with --listen, or that one to keep it", former)
	} else if former != "" && (!r.Listen.IsValid() || r.Listen.Contains(was.Addr())) {
		return former, nil
	}
	ip, err := r.chooseIP(ctx)
	if subnet, temporary := temporaryAddresses()[ip]; temporary {
		lasting, found := wire.OwnAddress(subnet, noneRegistered)
		if _, also := temporaryAddresses()[lasting]; also || !found || r.Listen.IsValid() {
			return "", fmt.Errorf("%s is a temporary address, which this machine will lose: name a fixed one with --listen", ip)
		}
		ip = lasting
	}
	return netip.AddrPortFrom(ip, nodePort).String(), err
}

func (r *Request) chooseIP(ctx context.Context) (netip.Addr, error) {
	if r.Listen.IsValid() {
		ip, found := wire.OwnAddress(r.Listen, noneRegistered)
		if !found {
			return ip, fmt.Errorf("this machine has no address in %s", r.Listen)
		}
		return ip, nil
	}
	if r.Join != nil { // the route to the cluster decides; connecting a UDP socket sends nothing
		c, err := new(net.Dialer).DialContext(ctx, "udp", r.Join.Addr)
		if err != nil {
			return netip.Addr{}, fmt.Errorf("find the way to the token's node: %w", err)
		}
		defer c.Close()
		return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), nil
	}
	temporary := temporaryAddresses()
	list := candidates(slices.DeleteFunc(machineAddresses(), func(a Address) bool { return temporary[a.IP].IsValid() }))
	switch {
	case len(list) == 0:
		return netip.Addr{}, errors.New("this machine has no address that others can reach: configure its network, or name one with --listen")
	case len(list) == 1:
		return list[0].IP, nil
	case r.Choose != nil:
		a, err := r.Choose(list)
		return a.IP, err
	}
	var words []string
	for _, a := range list {
		words = append(words, a.String())
	}
	return netip.Addr{}, fmt.Errorf("this machine has several addresses: choose one of %s with --listen", strings.Join(words, ", "))
}

func answers(ctx context.Context, addr string) bool {
	c, err := wire.DialOnce(ctx, wire.TCP{}.Dial, addr, dialTimeout)
	if err == nil {
		c.Close()
	}
	return err == nil
}
