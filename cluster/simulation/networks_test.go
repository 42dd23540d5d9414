package simulation

import "time"

// link breaks one of a machine's networks, and leaves the other alone. With a single network it
// cuts the machine off from nodes and clients.
func (d *driver) link() {
	m, other, net := d.machine(), d.machine(), d.w.Net
	iface := m.Host
	if d.w.has[twoNetworks] && d.r.IntN(3) > 0 {
		iface = m.PeerHost()
	}
	switch how := d.r.IntN(4); {
	case how == 0 && d.w.has[twoNetworks] && m != other:
		d.w.event("cut %s to %s on the peer network", m.Host, other.Host)
		net.Cut(m.PeerHost(), other.PeerHost())
		d.undo = append(d.undo, func() { net.Heal(m.PeerHost(), other.PeerHost()) })
	case how == 1:
		d.w.event("the link %s of %s flaps", iface, m.Host)
		for range 2 + d.r.IntN(4) {
			net.Unplug(iface)
			d.w.pass(time.Second)
			net.Plug(iface)
			d.w.pass(time.Second)
		}
	default:
		d.w.event("unplug %s of %s", iface, m.Host)
		net.Unplug(iface)
		d.undo = append(d.undo, func() { d.w.event("plug in %s", iface); net.Plug(iface) })
	}
}
