package connlimit

import "golang.org/x/sys/unix"

// hasReceived reports whether any data has arrived on a TCP socket.
func hasReceived(fd uintptr) bool {
	info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && info.Bytes_received > 0
}
