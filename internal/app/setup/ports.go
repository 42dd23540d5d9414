package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

const (
	datagramTimeout = time.Second
	pingsMax        = 3
)

// standIn holds the ports of a node that does not run yet, so that the cluster can try them. The
// kernel completes a connection without an Accept.
type standIn struct {
	udp  net.PacketConn
	held []io.Closer
}

func holdPorts(addr, gossip string) (_ *standIn, err error) {
	s := new(standIn)
	for _, at := range []string{addr, gossip} {
		l, err := net.Listen("tcp", at)
		if err != nil {
			s.close()
			return nil, cannotListen("TCP", at, err)
		}
		s.held = append(s.held, l)
	}
	if s.udp, err = net.ListenPacket("udp", gossip); err != nil {
		s.close()
		return nil, cannotListen("UDP", gossip, err)
	}
	s.held = append(s.held, s.udp)
	return s, nil
}

func cannotListen(protocol, addr string, err error) error {
	host, port, _ := net.SplitHostPort(addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("another program uses %s: `ss -lnptu sport = :%s` shows which", portName(protocol, addr), port)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s is no address of this machine: correct its network, or --listen in %s", host, confFile)
	}
	return err
}

func (s *standIn) close() {
	for _, c := range s.held {
		c.Close()
	}
}

// received waits for a datagram with this text.
func (s *standIn) received(text string) bool {
	s.udp.SetReadDeadline(time.Now().Add(datagramTimeout))
	for b := make([]byte, len(text)+1); ; {
		if n, _, err := s.udp.ReadFrom(b); err != nil || string(b[:n]) == text {
			return err == nil
		}
	}
}

// unanswered pings the gossip ports of members, and names those that do not answer. The pings leave
// from the gossip port, since a firewall may admit answers to no other.
func (s *standIn) unanswered(members []trust.PreviewNode, ping []byte) []string {
	left := map[netip.AddrPort]string{}
	for _, n := range members {
		if to, err := netip.ParseAddrPort(n.Gossip); err == nil {
			left[to] = portName("UDP", n.Gossip)
		}
	}
	for range pingsMax {
		for to := range left {
			s.udp.WriteTo(ping, net.UDPAddrFromAddrPort(to)) // a failure leaves it unanswered
		}
		s.udp.SetReadDeadline(time.Now().Add(datagramTimeout))
		for len(left) > 0 {
			_, from, err := s.udp.ReadFrom(make([]byte, 1))
			if err != nil {
				break
			}
			delete(left, from.(*net.UDPAddr).AddrPort())
		}
	}
	return slices.Sorted(maps.Values(left))
}

// closedPorts names the TCP ports of members that take no connection from this machine.
func closedPorts(ctx context.Context, members []trust.PreviewNode) (closed []string) {
	var addrs []string
	for _, n := range members {
		addrs = append(addrs, n.Addr, n.Gossip)
	}
	for i, open := range askAll(addrs, func(addr string) bool { return answers(ctx, addr) }) {
		if !open {
			closed = append(closed, portName("TCP", addrs[i]))
		}
	}
	return closed
}

// askAll asks at all addresses at once.
func askAll[T any](addrs []string, ask func(addr string) T) []T {
	results := make([]T, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { results[i] = ask(addr) })
	}
	wg.Wait()
	return results
}

func portName(protocol, addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	return fmt.Sprintf("%s port %s of %s", protocol, port, host)
}

func cannotReach(who string, ports []string) error {
	return fmt.Errorf("%s cannot reach %s: check the routes, and open that in the firewalls on the way", who, strings.Join(ports, ", "))
}
