package world

import (
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Direct is an Options.Wire that lets no connection lead through a third node, for tests in which
// two nodes do not reach each other at all.
func Direct(_ string, n wire.Network) wire.Network { return direct{n} }

type direct struct{ wire.Network }

func (d direct) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	nc, err := d.Network.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	return &directConn{Conn: nc}, nil
}

type directConn struct {
	net.Conn
	begun bool
}

func (c *directConn) Write(b []byte) (int, error) {
	if !c.begun && strings.HasPrefix(string(b[:min(len(b), 4)]), wire.PrefaceThrough) {
		return 0, syscall.ECONNRESET
	}
	c.begun = true
	return c.Conn.Write(b)
}
