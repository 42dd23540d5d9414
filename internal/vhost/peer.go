package vhost

import (
	"context"
	"net"
)

// Peer is the hypervisor at the other end of a connection.
type Peer struct{ c *conn }

type peerKey struct{}

// PeerFromContext tells a Backend for whom it opens the disk.
func PeerFromContext(ctx context.Context) Peer {
	p, _ := ctx.Value(peerKey{}).(Peer)
	return p
}

// Conn is the connection. It must not be read, written or closed.
func (p Peer) Conn() net.Conn { return p.c.nc }

// Parted says that the hypervisor has stopped the device and hung up, as it does when the device is
// unplugged. After any other end it may connect again. It is valid when the Disk is closed.
func (p Peer) Parted() bool { return p.c.parted }
