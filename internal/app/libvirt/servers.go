package libvirt

import (
	"cmp"
	"net"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A disk that has neither a unit nor a node's socket may be another server's, whatever its export
// is called. The hook tells that without connecting to the server, and without the cluster.

func (d disk) port() string { return cmp.Or(d.Port, "10809") }

// listener matches a program in the output of ss.
var listener = regexp.MustCompile(`\("([^"]*)",`)

// mayBeOurs matches our servers, and the proxies that may lead to one.
var mayBeOurs = regexp.MustCompile(`sheep|proxy|socat|stunnel|systemd`)

// isForeign says that another server of this host listens at a disk's address.
func (s *step) isForeign(d disk) (foreign bool) {
	args := []string{"-Hlnpx", "src", d.Path}
	if d.Path == "" {
		args = []string{"-Hlnpt", "sport", "=", ":" + d.port()}
	}
	listeners, _ := s.Run(s.ctx, "ss", args...)
	for _, match := range listener.FindAllStringSubmatch(listeners, -1) {
		server := match[1]
		if server == "systemd" {
			server = s.activated(d)
		}
		if mayBeOurs.MatchString(server) {
			return false
		}
		foreign = foreign || server != ""
	}
	return foreign
}

// activated returns the command that systemd starts for a disk's socket, or "".
func (s *step) activated(d disk) (command string) {
	for line := range strings.Lines(s.systemctl("list-sockets", "--no-legend", "--full")) {
		// The columns are the address, the socket's unit and the service.
		if f := strings.Fields(line); len(f) > 2 && (f[0] == d.Path || d.Path == "" && strings.HasSuffix(f[0], ":"+d.port())) {
			command += s.systemctl("show", "--value", "-p", "ExecStart", f[2])
		}
	}
	return command
}

// addresses resolves a host's name, as QEMU is about to.
func (s *step) addresses(host string) []string {
	list, _ := net.DefaultResolver.LookupHost(s.ctx, host)
	return append(list, host)
}

// isRemote says that a disk's server is on another machine. No handover to this host concerns it.
func (s *step) isRemote(d disk) bool {
	return d.Path == "" && d.Host != "" && !slices.ContainsFunc(s.addresses(d.Host), func(address string) bool {
		ip, err := netip.ParseAddr(address)
		if err != nil || ip.IsLoopback() {
			return err == nil
		}
		route, _ := s.Run(s.ctx, "ip", "route", "get", address)
		return strings.HasPrefix(route, "local")
	})
}

// mayServe says that a remote disk can be this VDI: its address is that of a node, or the VDI's
// last server was a sheep-nbd whose client came over TCP.
func (s *step) mayServe(d disk, m *state.Map, v *state.VDI) bool {
	// Our commands put their name into a client's ID, and a node does not.
	last, unidentified := path.Base(v.SessFor), v.SessFor != "" && v.Tenure.Guest == ""
	if unidentified && strings.HasPrefix(last, "sheep-nbd-") {
		return true
	}
	addresses := s.addresses(d.Host)
	return slices.ContainsFunc(m.Nodes, func(n *state.Node) bool {
		host, port, _ := net.SplitHostPort(n.NBD)
		if host != "" && !net.ParseIP(host).IsUnspecified() {
			return port == d.port() && slices.Contains(addresses, host)
		}
		// The map has only one address of a node that listens on all of them.
		host, _, _ = net.SplitHostPort(n.Addr)
		return port == d.port() && (slices.Contains(addresses, host) || unidentified && !strings.HasPrefix(last, "sheep-"))
	})
}
