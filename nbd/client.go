package nbd

import (
	"fmt"
	"net"
	"sync"
)

// Client names the client of a connection, as far as it can be seen. It is made for people to read,
// too. Unless [Peer.Process] is known, several programs may have the same name.
//
// On this machine a client is a process: the one that connected, even if it has passed the
// connection on and ended (nbd-client does, to the kernel). Elsewhere it is an address, and the
// name in a verified certificate. It is also an address, or "local", where the system does not
// tell the process.
//
// Call it while the client waits for an answer: later, the process behind TCP may be another.
func (p Peer) Client() string {
	if pid := p.Process(); pid > 0 {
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

// Process is [ProcessBehind] for the client's connection. It is looked up once, since that may take
// a search of all processes.
func (p Peer) Process() int {
	if p.process == nil {
		return processBehind(p.conn)
	}
	p.process.once.Do(func() { p.process.pid = processBehind(p.conn) })
	return p.process.pid
}

// foundProcess keeps the result of Peer.Process.
type foundProcess struct {
	once sync.Once
	pid  int
}

// ProcessBehind is the process on this machine that made a connection, or 0 if that is unknown.
func ProcessBehind(nc net.Conn) int { return processBehind(nc) }
