package server

import (
	"fmt"
	"net"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// owner is a client, as far as the node can tell. A client has many connections, and the protocol
// does not tie them together.
type owner struct {
	Host    string `json:"host"`              // "local" on a unix socket
	Process int    `json:"process,omitempty"` // 0: unknown
}

func ownerOf(nc net.Conn) owner {
	if wrapped, ok := nc.(interface{ NetConn() net.Conn }); ok {
		nc = wrapped.NetConn()
	}
	o := owner{Host: "local", Process: nbd.ProcessBehind(nc)}
	if nc.LocalAddr().Network() != "unix" {
		o.Host = nc.RemoteAddr().String()
		if host, _, err := net.SplitHostPort(o.Host); err == nil {
			o.Host = host
		}
	}
	return o
}

// is says whether the two may be the same client.
func (o owner) is(p owner) bool {
	return o.Host == p.Host && (o.Process == p.Process || o.Process == 0 || p.Process == 0)
}

func (o owner) String() string {
	if o.Process != 0 {
		return fmt.Sprint("process ", o.Process)
	}
	return o.Host
}
