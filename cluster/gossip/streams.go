package gossip

import (
	"fmt"
	"net"

	"github.com/hashicorp/memberlist"

	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// limitedTransport is memberlist's own transport, with its TCP connections in the node's table.
// They count as handshakes for all their life, which is streamTimeout.
type limitedTransport struct {
	*memberlist.NetTransport
	streams chan net.Conn
	stopped chan struct{}
}

func newLimitedTransport(mc *memberlist.Config, table *connlimit.Table) (*limitedTransport, error) {
	inner, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{mc.BindAddr}, BindPort: mc.BindPort, Logger: mc.Logger})
	if err != nil {
		return nil, fmt.Errorf("could not set up network transport: %w", err)
	}
	t := &limitedTransport{inner, make(chan net.Conn), make(chan struct{})}
	go t.pass(table)
	return t, nil
}

// pass hands the accepted connections on, until Shutdown.
func (t *limitedTransport) pass(table *connlimit.Table) {
	for {
		select {
		case <-t.stopped:
			return
		case nc := <-t.NetTransport.StreamCh():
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

// StreamCh implements memberlist.Transport.
func (t *limitedTransport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown implements memberlist.Transport. memberlist calls it once, and takes connections until
// it has returned.
func (t *limitedTransport) Shutdown() error {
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
