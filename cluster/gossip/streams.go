package gossip

import (
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// limitedTransport is memberlist's own transport, with its TCP connections in the node's table.
// They count as handshakes for all their life, which is streamTimeout.
//
// Behind a door, it has streams only with admitted users. The kernel does not say who has sent a
// packet, so it takes packets only from the addresses of nodes that it knows through those streams.
type limitedTransport struct {
	*memberlist.NetTransport
	door    *door.Door
	streams chan net.Conn
	packets chan *memberlist.Packet // nil without a door

	stopping, stopped chan struct{} // closed when Shutdown begins and ends
}

func newLimitedTransport(mc *memberlist.Config, g *Gossip, listed <-chan struct{}) (*limitedTransport, error) {
	inner, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{mc.BindAddr}, BindPort: mc.BindPort, Logger: mc.Logger})
	if err != nil {
		return nil, fmt.Errorf("could not set up network transport: %w", err)
	}
	t := &limitedTransport{NetTransport: inner, door: g.cfg.Door, streams: make(chan net.Conn),
		stopping: make(chan struct{}), stopped: make(chan struct{})}
	go t.pass(g.cfg.Connections, listed)
	if t.door != nil {
		t.packets = make(chan *memberlist.Packet)
		go t.filter(g.hasMet)
	}
	return t, nil
}

// pass hands the accepted connections on, until Shutdown.
//
// memberlist takes connections before it has listed its own node. A node that joined then would get
// an empty list, and drop this one's packets until the next exchange, up to 20 s later.
func (t *limitedTransport) pass(table *connlimit.Table, listed <-chan struct{}) {
	select {
	case <-listed:
	case <-t.stopping:
	}
	for {
		select {
		case <-t.stopped:
			return
		case nc := <-t.NetTransport.StreamCh():
			if t.door.Admit(nc.RemoteAddr(), nc.LocalAddr()) != nil {
				nc.Close()
				continue
			}
			if !table.Arrive(nc) {
				continue
			}
			select {
			case t.streams <- &stream{nc, connlimit.Reader{From: nc, Account: table.Find(nc).Account()}}:
			case <-t.stopped:
				nc.Close()
			}
		}
	}
}

// filter hands the packets of known nodes on, until Shutdown.
func (t *limitedTransport) filter(known func(netip.AddrPort) bool) {
	for {
		select {
		case <-t.stopped:
			return
		case p := <-t.NetTransport.PacketCh():
			from := p.From.(*net.UDPAddr).AddrPort()
			if t.door.Shut() && !known(netip.AddrPortFrom(from.Addr().Unmap(), from.Port())) {
				continue
			}
			select {
			case t.packets <- p:
			case <-t.stopped:
			}
		}
	}
}

// PacketCh implements memberlist.Transport.
func (t *limitedTransport) PacketCh() <-chan *memberlist.Packet {
	if t.packets == nil {
		return t.NetTransport.PacketCh()
	}
	return t.packets
}

// DialAddressTimeout implements memberlist.NodeAwareTransport, by which memberlist dials.
func (t *limitedTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	nc, err := t.NetTransport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	if err := t.door.AdmitDialed(nc); err != nil {
		return nil, err
	}
	return nc, nil
}

// StreamCh implements memberlist.Transport.
func (t *limitedTransport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown implements memberlist.Transport. memberlist calls it once, and takes connections until
// it has returned.
func (t *limitedTransport) Shutdown() error {
	close(t.stopping)
	defer close(t.stopped)
	return t.NetTransport.Shutdown()
}

// stream is charged for what it receives, all of which memberlist keeps in memory.
type stream struct {
	net.Conn
	in connlimit.Reader
}

func (s *stream) Read(p []byte) (int, error) { return s.in.Read(p) }

func (s *stream) Close() error {
	s.in.Release()
	return s.Conn.Close()
}
