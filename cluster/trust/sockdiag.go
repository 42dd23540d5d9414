package trust

import (
	"encoding/binary"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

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

const (
	tcpEstablished = 1
	diagCgroupID   = 21 // INET_DIAG_CGROUP_ID, an attribute since Linux 5.8
)

// socket is what the kernel reports of a TCP socket.
type socket struct {
	local, peer netip.AddrPort // as findSocket got them

	state  uint8
	uid    int
	inode  uint32 // 0: it is closed or not accepted yet, and uid means nothing
	cgroup uint64 // the id of its creator's cgroup in version 2; 0: not reported
}

// closed reports whether no process has the socket any more.
func (s socket) closed() bool {
	now, ok := findSocket(s.local, s.peer)
	return !ok || now.inode != s.inode
}

// connectedSocket finds the open socket of this machine at one address that is connected to peer.
func connectedSocket(at, peer net.Addr) (socket, bool) {
	here, ok1 := at.(*net.TCPAddr)
	there, ok2 := peer.(*net.TCPAddr)
	if !ok1 || !ok2 {
		return socket{}, false
	}
	s, ok := findSocket(here.AddrPort(), there.AddrPort())
	return s, ok && s.state == tcpEstablished && s.inode != 0
}

// findSocket asks the kernel for the TCP socket at local that is connected to peer. If there is
// none, the kernel reports the listener at local.
func findSocket(local, peer netip.AddrPort) (socket, bool) {
	q := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: ^uint32(0)}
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
		return socket{}, false
	}
	defer unix.Close(fd)
	b, _ := binary.Append(make([]byte, 0, 1024), binary.NativeEndian, &q)
	if _, err := unix.Write(fd, b); err != nil {
		return socket{}, false
	}
	n, err := unix.Read(fd, b[:cap(b)]) // the kernel has answered within the write
	if err != nil {
		return socket{}, false
	}
	var a diagAnswer
	size, err := binary.Decode(b[:n], binary.NativeEndian, &a)
	if err != nil || a.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return socket{}, false
	}
	return socket{local, peer, a.State, int(a.UID), a.Inode, cgroupAttribute(b[size:n])}, true
}

// cgroupAttribute finds the cgroup's id among netlink attributes. Each begins with its length and
// its type, and is padded to 4 bytes.
func cgroupAttribute(b []byte) uint64 {
	for len(b) >= unix.SizeofRtAttr+8 {
		size, kind := int(binary.NativeEndian.Uint16(b)), binary.NativeEndian.Uint16(b[2:])
		if kind == diagCgroupID {
			return binary.NativeEndian.Uint64(b[unix.SizeofRtAttr:])
		}
		b = b[min(len(b), max(unix.SizeofRtAttr, (size+3)&^3)):]
	}
	return 0
}
