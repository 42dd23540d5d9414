package claim

import (
	"fmt"
	"net"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
)

// UseOf implements Host.
func (Processes) UseOf(p Process, address, export string) platform.Use {
	if p.PID == 0 {
		return platform.Use{}
	}
	return platform.Machine("").UseOf(p.PID, address, export)
}

// addressOf returns where a client has connected to, or "".
func addressOf(c net.Conn) string {
	if c == nil || c.LocalAddr() == nil {
		return ""
	}
	return c.LocalAddr().String()
}

// Stays says that --direct must not pass a connection to the node (DC7). The node does not know
// what the guest's platform has said. promised says that an operator has chosen --direct, and so
// vouches that the clients reconnect.
func (k *Keeper) Stays(conn net.Conn, promised bool) bool {
	g, _ := k.cfg.Host.Behind(conn)
	use := k.cfg.Host.UseOf(g.Process, addressOf(conn), "")
	return use.ReadOnly && !k.cfg.ReadOnly || use.Copying || !promised && !use.Reconnects
}

var errSelfCopy = fmt.Errorf("a migration copies storage onto a VDI that is in use: %w", syscall.EPERM)

// copiesOntoItself says that a connection's changes are not its guest's, but a migration's copy of
// the very same VDI (G13). That copy begins with zeros.
func (d *device) copiesOntoItself() bool {
	k, c := d.k, d.c
	k.mu.Lock()
	terms, cl := c.Terms, k.cluster
	k.mu.Unlock()
	if !terms.heir() && !terms.Shared || cl != nil && !terms.writtenElsewhere(cl.Maps.Map(), c.Guest) ||
		!k.cfg.Host.UseOf(c.Guest.Process, addressOf(d.peer.Conn()), c.Export).Copying {
		return false
	}
	k.cfg.Logger.Warn("refusing a migration that would copy a VDI onto itself", "vdi", terms.Name, "guest", c.Guest.Label,
		"next", "name only the guest's local disks with `virsh migrate --migrate-disks`, and copy those only into new VDIs")
	return true
}

// writtenElsewhere says that another server has the VDI, or had it when its handover began. That
// server may have been down then, so it is enough that a guest on another host had the VDI last.
func (t Terms) writtenElsewhere(m *state.Map, g Guest) bool {
	other := func(s *state.Session) bool { return !slices.Contains(t.Clients, s.Client) }
	v := t.Find(m)
	if v == nil {
		return false
	}
	last := Guest{Label: v.LastWriter()}
	moves := last.program().IsQEMU() && last.host() != g.host()
	return v.Handover != nil && (v.Handover.From != "" || moves) || slices.ContainsFunc(m.SessionsOf(v.Vid), other)
}
