package nbd

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/procfs"
)

// processBehind is the process that made the other end of a socket, if it is on this machine. It is
// 0 where the system does not say: the process may be out of sight, in another container, or
// another user's.
func processBehind(nc net.Conn) int {
	switch s := nc.(type) {
	case *net.UnixConn:
		return connector(s)
	case *net.TCPConn:
		server, err1 := netip.ParseAddrPort(s.LocalAddr().String())
		client, err2 := netip.ParseAddrPort(s.RemoteAddr().String())
		if err1 != nil || err2 != nil || client.Addr() != server.Addr() && !client.Addr().IsLoopback() {
			return 0
		}
		if inode, user := socketInode(client, server); inode != "" {
			skip := 0
			if user != strconv.Itoa(os.Geteuid()) { // it may be out of sight: do not search our files in vain
				skip = os.Getpid()
			}
			return procfs.Holder(inode, skip)
		}
	}
	return 0
}

// connector is the process that connected a unix socket.
func connector(s *net.UnixConn) (pid int) {
	rc, err := s.SyscallConn()
	if err != nil {
		return 0
	}
	_ = rc.Control(func(fd uintptr) {
		if c, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			pid = int(c.Pid)
		}
	})
	return pid
}

// socketInode finds the TCP socket that is local at one address and connected to the other, in the
// kernel's tables (proc_net_tcp.txt in its documentation):
//
//	sl local_address rem_address st tx_queue:rx_queue tr:tm->when retrnsmt uid timeout inode …
func socketInode(local, remote netip.AddrPort) (inode, user string) {
	for _, table := range []string{"tcp", "tcp6"} {
		v6 := table == "tcp6"
		b, err := os.ReadFile("/proc/thread-self/net/" + table)
		if err != nil {
			continue
		}
		pair := " " + procAddr(local, v6) + " " + procAddr(remote, v6) + " "
		for line := range strings.Lines(string(b)) {
			if !strings.Contains(line, pair) {
				continue
			}
			if f := strings.Fields(line); len(f) > 9 {
				return f[9], f[7]
			}
		}
	}
	return "", ""
}

// procAddr writes an address as the kernel's tables have it: words of 32 bits, each in the byte
// order of the processor.
func procAddr(a netip.AddrPort, v6 bool) string {
	ip := a.Addr().Unmap().AsSlice()
	if v6 {
		wide := a.Addr().As16()
		ip = wide[:]
	}
	var s strings.Builder
	for ; len(ip) > 0; ip = ip[4:] {
		fmt.Fprintf(&s, "%08X", binary.NativeEndian.Uint32(ip))
	}
	fmt.Fprintf(&s, ":%04X", a.Port())
	return s.String()
}
