package wire

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// This file asks the kernel for the addresses and routes of this machine.

// machineAddr is an address of one of this machine's interfaces.
type machineAddr struct {
	netip.Prefix
	link  uint32 // the interface's index
	flags uint8  // IFA_F_*
	added uint32 // in hundredths of a second since the boot
}

// OwnAddress returns this machine's address in a subnet. If there are several, it calls registered
// for the addresses (host:port) under which the cluster knows this machine, and prefers those.
func OwnAddress(subnet netip.Prefix, registered func() []string) (_ netip.Addr, found bool) {
	return chooseAddress(machineAddrs(), subnet, registered)
}

func chooseAddress(addrs []machineAddr, subnet netip.Prefix, registered func() []string) (_ netip.Addr, found bool) {
	addrs = slices.DeleteFunc(addrs, func(a machineAddr) bool { return !subnet.Contains(a.Addr()) })
	if len(addrs) == 0 {
		return netip.Addr{}, false
	}
	if len(addrs) > 1 {
		for _, text := range registered() {
			known, _ := netip.ParseAddrPort(text)
			if slices.ContainsFunc(addrs, func(a machineAddr) bool { return a.Addr() == known.Addr() }) {
				return known.Addr(), true
			}
		}
	}
	// A floating address is added after the machine's own.
	return slices.MinFunc(addrs, func(a, b machineAddr) int {
		return cmp.Or(cmp.Compare(a.transience(), b.transience()), cmp.Compare(a.added, b.added))
	}).Addr(), true
}

// transience is higher for an address that is more likely to leave the machine.
func (a machineAddr) transience() int {
	switch {
	case a.flags&(unix.IFA_F_TEMPORARY|unix.IFA_F_DEPRECATED|unix.IFA_F_DADFAILED) != 0: // or secondary, for IPv4
		return 2
	case a.IsSingleIP(): // as keepalived and kube-vip add theirs
		return 1
	}
	return 0
}

// machineAddrs lists the machine's addresses; none if the kernel does not answer.
func machineAddrs() (list []machineAddr) {
	dump, _ := syscall.NetlinkRIB(unix.RTM_GETADDR, unix.AF_UNSPEC)
	answers, _ := syscall.ParseNetlinkMessage(dump)
	for _, m := range answers {
		attrs := attributes(&m)
		raw := attrs[unix.IFA_LOCAL]
		if raw == nil { // otherwise IFA_ADDRESS may be the other end of a link
			raw = attrs[unix.IFA_ADDRESS]
		}
		ip, ok := netip.AddrFromSlice(raw)
		if !ok {
			continue
		}
		a := machineAddr{Prefix: netip.PrefixFrom(ip, int(m.Data[1])), flags: m.Data[2], link: binary.NativeEndian.Uint32(m.Data[4:])}
		if times := attrs[unix.IFA_CACHEINFO]; len(times) >= unix.SizeofIfaCacheinfo {
			a.added = binary.NativeEndian.Uint32(times[8:])
		}
		list = append(list, a)
	}
	return list
}

// Routed reports whether this machine's routes are meant to connect one of its addresses with
// another address. That is not so if the way there leads over some other interface, as a default
// route does.
func Routed(own, to netip.Addr) bool {
	kind, attrs := lookUpRoute(own, to)
	if kind != unix.RTN_UNICAST || len(attrs[unix.RTA_OIF]) != 4 {
		return kind == unix.RTN_LOCAL
	}
	// An address on the loopback interface is announced by a routing daemon, over any interface.
	const loopback = 1
	out := binary.NativeEndian.Uint32(attrs[unix.RTA_OIF])
	if slices.ContainsFunc(machineAddrs(), func(a machineAddr) bool { return a.Addr() == own && (a.link == out || a.link == loopback) }) {
		return true
	}
	_, attrs = lookUpRoute(netip.Addr{}, to)
	return slices.Equal(attrs[unix.RTA_PREFSRC], own.AsSlice())
}

// lookUpRoute returns the type (RTN_*) and attributes of the route that a packet would take; zero
// values if there is none. from may be the zero address.
func lookUpRoute(from, to netip.Addr) (kind byte, attrs map[uint16][]byte) {
	family := byte(unix.AF_INET)
	if to.Is6() {
		family = unix.AF_INET6
	}
	body, _ := binary.Append(nil, binary.NativeEndian, unix.RtMsg{Family: family, Dst_len: byte(to.BitLen()), Src_len: byte(from.BitLen())})
	add := func(kind uint16, ip []byte) {
		body, _ = binary.Append(body, binary.NativeEndian, unix.RtAttr{Len: uint16(unix.SizeofRtAttr + len(ip)), Type: kind})
		body = append(body, ip...)
	}
	if add(unix.RTA_DST, to.AsSlice()); from.IsValid() {
		add(unix.RTA_SRC, from.AsSlice())
	}
	head, _ := binary.Append(nil, binary.NativeEndian, unix.NlMsghdr{Len: uint32(unix.SizeofNlMsghdr + len(body)), Type: unix.RTM_GETROUTE, Flags: unix.NLM_F_REQUEST})

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return 0, nil
	}
	defer unix.Close(fd)
	answer := make([]byte, 4096)
	unix.Write(fd, append(head, body...)) // the kernel has answered when this returns
	n, _ := unix.Read(fd, answer)
	if list, _ := syscall.ParseNetlinkMessage(answer[:max(n, 0)]); len(list) > 0 && list[0].Header.Type == unix.RTM_NEWROUTE {
		return list[0].Data[7], attributes(&list[0])
	}
	return 0, nil
}

// attributes decodes those of an address or a route. Other messages have none.
func attributes(m *syscall.NetlinkMessage) map[uint16][]byte {
	list, _ := syscall.ParseNetlinkRouteAttr(m)
	attrs := map[uint16][]byte{}
	for _, a := range list {
		attrs[a.Attr.Type] = a.Value
	}
	return attrs
}
