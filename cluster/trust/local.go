package trust

import (
	"context"
	"crypto"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// claimName names an abstract unix socket. A process listens on it to say that a key is its own.
// The kernel tells the node which user listens, and no relay of TCP can make such a socket.
func claimName(pub crypto.PublicKey) string { return "@sheepdog/" + Fingerprint(pub) }

// claimedByRoot says whether root, or this process's user, claims a key. Both can read the node's
// keys anyway.
func claimedByRoot(pub crypto.PublicKey) bool {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	if unix.Connect(fd, &unix.SockaddrUnix{Name: claimName(pub)}) != nil {
		return false
	}
	cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	return err == nil && rootOrUs(int(cred.Uid))
}

func rootOrUs(uid int) bool { return uid == 0 || uid == os.Geteuid() }

// privileged says whether the other end of a connection is a socket on this machine that belongs to
// root or to this process's user. That is a weak identity: a proxy, or QEMU's user network, opens
// such sockets for strangers.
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
	_, ok := socketOwner(nc.LocalAddr().(*net.TCPAddr).AddrPort(), nc.RemoteAddr().(*net.TCPAddr).AddrPort())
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

// The structures of sock_diag(7).
type (
	diagSocket struct {
		Port, PeerPort [2]byte
		Addr, PeerAddr [16]byte
		Interface      uint32
		Cookie         uint64
	}
	diagRequest struct {
		Header           unix.NlMsghdr
		Family, Protocol uint8
		_                [2]uint8
		States           uint32
		Socket           diagSocket
	}
	diagAnswer struct {
		Header        unix.NlMsghdr
		Family, State uint8
		_             [2]uint8
		Socket        diagSocket
		_             [3]uint32
		UID, Inode    uint32
	}
)

const tcpEstablished = 1

// socketOwner asks the kernel which user has the TCP socket at local that is connected to peer.
func socketOwner(local, peer netip.AddrPort) (uid int, ok bool) {
	q := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: 1 << tcpEstablished}
	q.Header = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if local.Addr().Unmap().Is4() {
		q.Family = unix.AF_INET
	}
	q.Socket.Cookie = ^uint64(0) // any
	binary.BigEndian.PutUint16(q.Socket.Port[:], local.Port())
	binary.BigEndian.PutUint16(q.Socket.PeerPort[:], peer.Port())
	copy(q.Socket.Addr[:], local.Addr().Unmap().AsSlice())
	copy(q.Socket.PeerAddr[:], peer.Addr().Unmap().AsSlice())
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, false
	}
	defer unix.Close(fd)
	b, _ := binary.Append(make([]byte, 0, 1024), binary.NativeEndian, &q)
	if _, err := unix.Write(fd, b); err != nil {
		return 0, false
	}
	n, err := unix.Read(fd, b[:cap(b)]) // the kernel has answered within the write
	if err != nil {
		return 0, false
	}
	var a diagAnswer
	_, err = binary.Decode(b[:n], binary.NativeEndian, &a)
	// The kernel reports user 0 for a closed socket, and a listener if no connection fits.
	return int(a.UID), err == nil && a.Header.Type == unix.SOCK_DIAG_BY_FAMILY && a.State == tcpEstablished && a.Inode != 0
}

// OnThisMachine returns addr (host:port) with an IP address for its host, if that address is this
// machine's own.
func OnThisMachine(ctx context.Context, addr string) (string, bool) {
	host, port, _ := net.SplitHostPort(addr)
	ips, err := wire.Resolve(ctx, host)
	if err != nil {
		return "", false
	}
	ip := ips[0]
	return net.JoinHostPort(ip.String(), port), ip.IsLoopback() || ip.IsUnspecified() || slices.Contains(OwnAddresses(), ip.String())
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

// Privileged says whether the TCP socket at peer, which is connected to local on this machine,
// belongs to root or to this process's user.
func Privileged(peer, local net.Addr) bool {
	there, ok1 := peer.(*net.TCPAddr)
	here, ok2 := local.(*net.TCPAddr)
	if !ok1 || !ok2 {
		return false
	}
	uid, ok := socketOwner(there.AddrPort(), here.AddrPort())
	return ok && rootOrUs(uid)
}
