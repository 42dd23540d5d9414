package trust

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
)

// OwnNode is the node in a machine's configuration. While it is down, every local user can listen
// on its port. A client accepts a listener there if it shows a key from the node's private files,
// and else only if it belongs to root, to the client's user or to the node's, outside a container.
type OwnNode struct {
	Port string
	// User returns the user that the node runs as, and whether the node exists at all. It is called
	// only when another user listens, so it may read the node's drive.
	User func() (uid int, exists bool)
}

// check refuses a connection to a stranger on the node's port. n may be nil.
func (n *OwnNode) check(nc net.Conn) error {
	if n == nil {
		return nil
	}
	there, ok := nc.RemoteAddr().(*net.TCPAddr)
	if !ok || strconv.Itoa(there.Port) != n.Port {
		return nil
	}
	here := nc.LocalAddr().(*net.TCPAddr)
	if !there.IP.IsLoopback() && !there.IP.Equal(here.IP) {
		return nil
	}
	s, found := serverSocket(there.AddrPort(), here.AddrPort())
	if !found {
		if _, reported := Owner(here, there); !reported {
			return nil // the kernel reports no sockets, or the connection has ended
		}
		return &net.OpError{Op: "dial", Net: "tcp", Addr: there, Err: net.ErrClosed}
	}
	hosted := s.onHost()
	if hosted && rootOrUs(s.uid) {
		return nil
	}
	if uid, exists := n.User(); !exists || hosted && s.uid == uid {
		return nil
	}
	who := fmt.Sprintf("user %d", s.uid)
	if !hosted {
		who += " in a container"
	}
	return &net.OpError{Op: "dial", Net: "tcp", Addr: there, Err: &strangerError{who, n.Port}}
}

// Listener returns the user who listens at the other end of a connection that this process has made
// to its own machine, and whether that is root or this process's user outside a container.
func Listener(nc net.Conn) (uid int, privileged, found bool) {
	there, ok1 := nc.RemoteAddr().(*net.TCPAddr)
	here, ok2 := nc.LocalAddr().(*net.TCPAddr)
	if !ok1 || !ok2 {
		return 0, false, false
	}
	s, found := serverSocket(there.AddrPort(), here.AddrPort())
	return s.uid, found && rootOrUs(s.uid) && s.onHost(), found
}

// serverSocket finds the listener of a connection. It is among a node's first files, whereas the
// accepted end may be any of a hundred thousand. That end counts if the listener has gone, or has
// been replaced by one of another user or cgroup.
func serverSocket(server, client netip.AddrPort) (socket, bool) {
	listener, listens := findSocket(server, netip.AddrPortFrom(client.Addr(), 0))
	end, ok := findSocket(server, client)
	sameOwner := listens && end.uid == listener.uid && end.cgroup == listener.cgroup
	if ok && end.inode != 0 && !sameOwner {
		return end, true
	}
	return listener, listens
}

// strangerError is no refusal by the cluster, so clients go on to other nodes.
type strangerError struct{ who, port string }

func (e *strangerError) Error() string {
	return fmt.Sprintf("a program of %s listens there, not this machine's node: %s", e.who, e.Advice())
}

// Advice implements client.Adviser.
func (e *strangerError) Advice() string {
	return fmt.Sprintf("find it with `ss -ltnp sport = :%s`, stop it or give it another port, and start the node", e.port)
}
