package world

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
)

func (m *Machine) portalHost() string { return fmt.Sprintf("10.2.0.%d", m.index+1) }

// Portal is where the machine serves NVMe/TCP, on a network of its own.
func (m *Machine) Portal() string { return m.portalHost() + ":4420" }

func (m *Machine) attachPortal() string {
	m.w.Net.Attach(m.Host, m.portalHost())
	return m.Portal()
}

// NVMeHost is a machine with an initiator.
type NVMeHost struct {
	Name string // in World.Net
	NQN  string
	w    *World
}

// NVMeHost connects host number n, from 1 to 250, to the network of the portals.
func (w *World) NVMeHost(n int) *NVMeHost {
	h := &NVMeHost{Name: fmt.Sprint("h", n), NQN: fmt.Sprint("nqn.2026-12.test:h", n), w: w}
	w.Net.Attach(h.Name, fmt.Sprint("10.2.1.", n))
	return h
}

// Grant lets the host use a VDI beside others, once all nodes have announced their portals.
func (h *NVMeHost) Grant(name, snapshot string) manage.Export {
	w := h.w
	w.T.Helper()
	w.Until(time.Minute, "all nodes are portals", func() bool {
		return !slices.ContainsFunc(w.Map().Nodes, func(n *state.Node) bool { return n.Portal == "" && !n.Removed })
	})
	x, err := w.Machine(0).Admin().GrantHost(w.Ctx, manage.GrantHostRequest{Name: name, Snapshot: snapshot, Host: h.NQN, Also: true})
	if err != nil {
		w.T.Fatalf("grant %s to %s: %v", name, h.Name, err)
	}
	return x
}

// Config is how the host reaches an export.
func (h *NVMeHost) Config(x manage.Export) initiator.Config {
	return initiator.Config{Host: h.NQN, Subsystem: x.NQN, Dial: func(_ context.Context, addr string) (net.Conn, error) {
		return h.w.Net.Host(h.Name).Dial(addr, 3*time.Second)
	}}
}

// Portals are the addresses of an export's portals.
func Portals(x manage.Export) (addrs []string) {
	for _, p := range x.Portals {
		addrs = append(addrs, fmt.Sprintf("%s:%d", p.Address, p.Port))
	}
	return addrs
}

// Holder is the machine that has the session of an exported VDI; nil if none has.
func (w *World) Holder(name string) *Machine {
	m := w.Map()
	if x := m.ExportOf(m.Working(name)); x != nil && m.HolderOf(x) != state.NoNode {
		all := w.Machines()
		return all[slices.IndexFunc(all, func(o *Machine) bool { return o.Host+Port == m.Node(m.HolderOf(x)).Addr })]
	}
	return nil
}
