package daemon

import (
	"net"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// limitConnections gives a node on a real network the table of its connections.
func (o *Options) limitConnections() {
	if o.Node.Connections == nil && o.Node.Net == nil {
		o.Node.Connections = connlimit.New(connectionLimits(openFilesLimit(), o.MemoryBytes), o.Node.Logger)
	}
}

// admitNBD is nbd.Config.Admit.
func (g *gateway) admitNBD(nc net.Conn, p nbd.Peer) error {
	entry := g.options.Node.Connections.Find(nc)
	if entry == nil {
		return nil
	}
	var user connlimit.User
	if gate := g.node.Gate(); p.TLS != nil {
		user, _ = gate.CountAs(gate.NBDCaller(p.Addr, p.LocalAddr(), p.TLS, g.options.Security.HasAccessFile()))
	}
	return entry.Admit(connlimit.NBD, user)
}

// admitNVMe is nvme.Config.Admit. The connections to a tenant's VDI count for that tenant.
func (g *gateway) admitNVMe(nc net.Conn, subsystem, host string) error {
	var user connlimit.User
	m := g.node.Map()
	if x, grant := m.GrantOf(subsystem, host); x != nil {
		if err := g.admitExempt(nc, grant); err != nil {
			return err
		}
		if t := m.Tenant(state.TenantOf(m.VDI(x.Vid).Name)); t != nil {
			user = connlimit.Tenant(t.Name)
		}
	}
	return g.options.Node.Connections.Find(nc).Admit(connlimit.NVMe, user)
}
