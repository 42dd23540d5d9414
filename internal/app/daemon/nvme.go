package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/bind"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/version"
	"github.com/sheepdog-go/sheepdog/vdi/portal"
)

// ErrNVMeExposed refuses a port for NVMe/TCP beyond loopback without Options.NVMeInsecure.
var ErrNVMeExposed = errors.New("NVMe/TCP carries data in plaintext, and other machines can reach this address: " +
	"add --nvme-insecure if you trust that network")

// nvmePort is where a node serves NVMe/TCP. The zero value is nowhere.
type nvmePort struct {
	listener net.Listener
	addr     string // that hosts are told: IP:port
}

// listenNVMe opens the port for NVMe hosts. If that is every address of the machine, hosts are told
// the node's advertised one.
func (o *Options) listenNVMe(ctx context.Context) (port nvmePort, err error) {
	if o.NVMe == "" {
		return port, nil
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("listen for NVMe hosts on %s: %w", o.NVMe, rootCause(err))
		}
	}()
	listen, err := bind.Address(ctx, o.NVMe, o.Node.Logger)
	if err != nil {
		return port, err
	}
	host, number, _ := net.SplitHostPort(listen)
	if !net.ParseIP(host).IsLoopback() && !o.NVMeInsecure {
		return port, ErrNVMeExposed
	}
	told := listen
	if host == "" || net.ParseIP(host).IsUnspecified() {
		if told, err = bind.Address(ctx, net.JoinHostPort(o.Node.Advertise, number), o.Node.Logger); err != nil {
			return port, err
		}
	}
	addr, err := netip.ParseAddrPort(told)
	if addr = netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()); err != nil || addr.Port() == 0 || !state.UsablePeerAddr(addr.Addr()) {
		return port, fmt.Errorf("hosts cannot be sent to %s: use an address that is not link-local", told)
	}
	l, err := o.network().Listen(listen)
	return nvmePort{l, addr.String()}, err
}

// guardNVMe puts the port behind a private node's door: in an open cluster, hosts prove nothing.
func (n *Node) guardNVMe(l net.Listener) net.Listener {
	if n.options.NVMeInsecure {
		return l
	}
	return n.Door().Listener(l)
}

// admitExempt treats a host that need not authenticate as an NBD client on loopback: every local
// user can claim its name. All grants from before a cluster was secured are exempt.
func (g *gateway) admitExempt(nc net.Conn, grant *state.ExportHost) error {
	if !grant.NoAuth || g.options.NVMeInsecure || g.options.Node.Net != nil {
		return nil
	}
	gate := g.node.Gate()
	caller := gate.NBDCaller(nc.RemoteAddr(), nc.LocalAddr(), nil, false)
	caller.Via = "nvme"
	if _, err := gate.Rights(g.node.Map(), caller); err == nil {
		return nil
	}
	err := &access.Denial{Why: "this host does not authenticate, so on loopback it must be root or a user of --allow-user"}
	gate.Record(caller, audit.Entry{Action: "connect"}, err)
	return err
}

func (p nvmePort) close() {
	if p.listener != nil {
		p.listener.Close()
	}
}

// newPortal makes the node's NVMe/TCP target.
func (g *gateway) newPortal() *portal.Portal {
	gate := g.node.Gate()
	return portal.New(portal.Config{Node: nodeMaps{g.node}, Keys: g.options.Keys, HostKeys: g.node.Trust().HostKeys, Traffic: &g.traffic,
		Target: nvme.Config{Logger: g.log, Firmware: fmt.Sprintf("%.8s", version.String()), MaxBytes: g.options.nvmeBytesMax,
			Admit: g.admitNVMe, MaxConns: 2 * g.options.Node.Connections.Max()},
		Record: func(e audit.Entry) {
			if gate.Security() != state.SecurityOff {
				gate.Audit.Record(e)
			}
		}})
}

// stopPortal ends the node's NVMe/TCP target, if it has one.
func (g *gateway) stopPortal(ctx context.Context) {
	if g.portal != nil {
		g.portal.Shutdown(ctx)
	}
}

// portalMetrics are those that only a node with a portal has.
func (g *gateway) portalMetrics() []admin.Metrics {
	if g.portal == nil {
		return nil
	}
	return []admin.Metrics{admin.PortalMetrics(g.node.Map, func() admin.PortalStats {
		s := g.portal.Stats()
		return admin.PortalStats{Node: g.node.Self().Node, Connections: s.Conns, Controllers: s.Controllers}
	})}
}

// hostSecrets is admin.Features.HostSecrets.
func hostSecrets(n *node.Node) func(*state.Map, string) (manage.HostSecrets, error) {
	return func(m *state.Map, nqn string) (manage.HostSecrets, error) {
		host, controller, err := n.Trust().HostKeys(m.SecretOf(nqn), nqn)
		if err != nil {
			return manage.HostSecrets{}, err
		}
		return manage.HostSecrets{Host: nqn, HostSecret: nvme.Secret(host).Text(), ControllerSecret: nvme.Secret(controller).Text()}, nil
	}
}
