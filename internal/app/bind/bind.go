// Package bind finds the address that a program listens on where a flag names a host.
//
// Package net would do so for each listener anew, and others (gossip's, the checks of who may reach
// a port) would have to guess what it chose.
package bind

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	tryFor   = time.Minute // while a machine boots its names may not be known yet
	tryEvery = time.Second
)

// resolve is wire.ResolveFresh; tests have names of their own.
var resolve = wire.ResolveFresh

// Address is host:port with an IP address of this machine in place of a name. A host that is an
// address, or empty, stays as it is.
func Address(ctx context.Context, hostPort string, log *slog.Logger) (string, error) {
	host, port, err := net.SplitHostPort(hostPort)
	if err != nil || host == "" || net.ParseIP(host) != nil {
		return hostPort, err
	}
	if _, err := netip.ParseAddr(host); err == nil { // with a zone
		return hostPort, nil
	}
	ips, err := Await(ctx, host, log)
	if err != nil {
		return "", err
	}
	for _, ip := range ips {
		if ours(ip) {
			if ip.IsLoopback() && host != "localhost" {
				log.Warn("this name resolves to a loopback address, which other machines cannot reach", "name", host, "address", ip,
					"next", "use an address, or correct /etc/hosts")
			}
			return net.JoinHostPort(ip.String(), port), nil
		}
	}
	return "", fmt.Errorf("%q resolves to %v, which is not an address of this machine", host, ips)
}

// Await resolves a name, and tries for a while where nobody answers.
func Await(ctx context.Context, host string, log *slog.Logger) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, tryFor)
	defer cancel()
	for told := false; ; told = true {
		ips, err := resolve(ctx, host)
		if err == nil || !wire.Unanswered(err) {
			return ips, err
		}
		if !told {
			log.Warn("cannot resolve a name; retrying", "name", host, "error", err,
				"next", "correct the name, or add it to DNS")
		}
		if wait.Sleep(ctx, tryEvery) != nil {
			return nil, err
		}
	}
}

// InSubnet returns this machine's address in a subnet, and waits a while for one to appear.
// wire.OwnAddress explains registered.
func InSubnet(ctx context.Context, subnet netip.Prefix, registered func() []string, log *slog.Logger) (netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, tryFor)
	defer cancel()
	for told := false; ; told = true {
		if ip, found := wire.OwnAddress(subnet, registered); found {
			return ip, nil
		}
		if !told {
			log.Warn("this machine has no address in a subnet; retrying", "subnet", subnet, "next", "bring up that interface, or correct the subnet")
		}
		if wait.Sleep(ctx, tryEvery) != nil {
			return netip.Addr{}, fmt.Errorf("this machine has no address in %s: bring up that interface, or correct the subnet", subnet)
		}
	}
}

// ours says whether this machine may listen on an address.
func ours(ip netip.Addr) bool {
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(ip, 0)))
	if err == nil {
		l.Close()
	}
	return !errors.Is(err, syscall.EADDRNOTAVAIL)
}
