package trust

import (
	"context"
	"crypto"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/procfs"
)

// claimName names an abstract unix socket. A process listens on it to say that a key is its own.
// The kernel tells the node which user listens, and no relay of TCP can make such a socket.
func claimName(pub crypto.PublicKey) string { return "@sheepdog/" + Fingerprint(pub) }

// claimedByRoot says whether root, or this process's user, claims a key from outside a container.
// Both can read the node's keys anyway. pid is the process that has made the claim.
func claimedByRoot(pub crypto.PublicKey) (pid int, ok bool) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return 0, false
	}
	defer unix.Close(fd)
	if unix.Connect(fd, &unix.SockaddrUnix{Name: claimName(pub)}) != nil {
		return 0, false
	}
	cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, false
	}
	return int(cred.Pid), rootOrUs(int(cred.Uid)) && OnHost(int(cred.Pid))
}

// asksAsRoot says whether the other end of an exchange may have root's certificate. The claim rules
// out a relay. It names its process only by an id, which another process may have by now, so the
// connection must be root's too, if the kernel reports that.
func asksAsRoot(x *exchange) bool {
	pid, claimed := claimedByRoot(x.peer.PublicKey)
	if !claimed {
		return false
	}
	tcp, ok := beneath[*net.TCPConn](x.TLSConn)
	return !ok || privilegedAs(tcp, pid) || privileged(tcp) || !KernelNamesOwners(tcp.LocalAddr().String())
}

// privilegedAs is privileged for a peer that is likely to be the process pid. It needs no search.
func privilegedAs(tcp *net.TCPConn, pid int) bool {
	s, ok := connectedSocket(tcp.RemoteAddr(), tcp.LocalAddr())
	return ok && rootOrUs(s.uid) && procfs.Holds(pid, fmt.Sprint(s.inode)) && OnHost(pid)
}

func rootOrUs(uid int) bool { return uid == 0 || uid == os.Geteuid() }

// Privileged says whether the TCP socket at peer, which is connected to local on this machine,
// belongs to root or to this process's user, and not to a container. That is a weak identity: a
// proxy, or QEMU's user network, opens such sockets for strangers.
//
// It searches /proc, so call it once for a connection, while the peer waits for an answer.
func Privileged(peer, local net.Addr) bool {
	s, ok := connectedSocket(peer, local)
	return ok && rootOrUs(s.uid) && s.onHost()
}

// Owner returns the user of the TCP socket at peer, which is connected to local on this machine.
func Owner(peer, local net.Addr) (uid int, ok bool) {
	s, ok := connectedSocket(peer, local)
	return s.uid, ok
}

// privileged is Privileged for the other end of a connection.
func privileged(nc net.Conn) bool {
	tcp, ok := beneath[*net.TCPConn](nc)
	return ok && Privileged(tcp.RemoteAddr(), tcp.LocalAddr())
}

// KernelNamesOwners connects to this node's own port, and says whether the kernel tells who did. It
// also says yes if that cannot be tried.
func KernelNamesOwners(addr string) bool {
	nc, err := net.DialTimeout("tcp", addr, askTimeout)
	if err != nil {
		return true
	}
	defer nc.Close()
	_, ok := Owner(nc.LocalAddr(), nc.RemoteAddr())
	return ok
}

// beneath finds a T among a connection and those that it wraps.
func beneath[T any](nc net.Conn) (T, bool) {
	for {
		found, ok := nc.(T)
		wrapper, wraps := nc.(interface{ NetConn() net.Conn })
		if ok || !wraps {
			return found, ok
		}
		nc = wrapper.NetConn()
	}
}

// OnThisMachine returns addr (host:port) with an IP address for its host, if that address is this
// machine's own.
func OnThisMachine(ctx context.Context, addr string) (string, bool) {
	host, port, _ := net.SplitHostPort(addr)
	ips, err := wire.Resolve(ctx, host)
	if err != nil {
		return "", false
	}
	i := slices.IndexFunc(ips, func(ip netip.Addr) bool {
		return ip.IsLoopback() || ip.IsUnspecified() || slices.Contains(OwnAddresses(), ip.String())
	})
	return net.JoinHostPort(ips[max(i, 0)].String(), port), i >= 0
}

// OwnAddresses are the IP addresses of this machine's interfaces.
func OwnAddresses() (list []string) {
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
			list = append(list, n.IP.String())
		}
	}
	return list
}
