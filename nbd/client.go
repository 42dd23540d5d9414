package nbd

import (
	"fmt"
	"net"
)

// Client tells a server's clients apart: two connections with the same Client come from the same
// one, as far as can be seen. It is made for people to read, too.
//
// On this machine a client is a process: the one that connected, even if it has passed the
// connection on and ended (nbd-client does, to the kernel). Elsewhere it is an address, and the
// name in a verified certificate. It is also an address, or "local", where the system does not
// tell the process.
//
// Call it while the client waits for an answer: later, the process behind TCP may be another.
func (p Peer) Client() string {
	if pid := processBehind(p.conn); pid > 0 {
		return fmt.Sprint("process ", pid)
	}
	at := addrString(p.Addr)
	if host, _, err := net.SplitHostPort(at); err == nil {
		at = host
	}
	if name := p.CommonName(); name != "" {
		return fmt.Sprintf("%s at %s", clip(name), at)
	}
	return at
}

// ProcessBehind is the process on this machine that made a connection, or 0 if that is unknown.
func ProcessBehind(nc net.Conn) int { return processBehind(nc) }
