package simulation

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// With NVMe, some of a volume's clients are hosts. Each is granted the VDI before it connects, and
// revoked before the next client gets it. TestNVMeHosts has the faults that aim at hosts.

// hostsMax is how many hosts a world has addresses for.
const hostsMax = 250

// host starts an NVMe host, or returns nil if there can be none.
func (w *sim) host() *process {
	if !w.has[nvmeHosts] {
		return nil
	}
	n := w.hosts.Add(1)
	if n > hostsMax {
		return nil
	}
	h := w.NVMeHost(int(n))
	return &process{w: w, host: h.Name, nvme: h}
}

// connect grants a VDI to the process's host, and connects that to the portals.
func (p *process) connect(name string) (*hostDisk, error) {
	w := p.w
	uuid := fmt.Sprintf("%08x-0000-4000-8000-000000000000", w.seq.Add(1))
	if _, err := w.try(&state.Command{GrantHost: &state.GrantHost{Name: name, Host: p.nvme.NQN, NoAuth: true, UUID: uuid}}); err != nil {
		return nil, err
	}
	nqn, portals := w.portalsOf(name, p.nvme.NQN)
	if len(portals) == 0 {
		return nil, errors.New("no portal")
	}
	cfg := p.nvme.Config(manage.Export{NQN: nqn})
	cfg.Reconnect = time.Second
	d := &hostDisk{w: w, paths: initiator.Open(cfg, portals...)}
	w.wg.Go(func() {
		// The host asks no discovery controller, so it is replaced when the export has moved on.
		for !p.dead.Load() && w.Ctx.Err() == nil {
			time.Sleep(100 * time.Millisecond)
			if now, list := w.portalsOf(name, p.nvme.NQN); now != nqn || !slices.Equal(list, portals) {
				p.kill()
			}
		}
		d.Close()
	})
	return d, nil
}

// portalsOf returns the subsystem and the addresses at which a host has a VDI, if it has.
func (w *sim) portalsOf(name, host string) (nqn string, addrs []string) {
	m := w.Map()
	x := m.ExportOf(m.Working(name))
	if x == nil || x.Host(host) == nil {
		return "", nil
	}
	for _, id := range x.Portals {
		if id != state.NoNode && m.Node(id).Portal != "" {
			addrs = append(addrs, m.Node(id).Portal)
		}
	}
	return x.NQNFor(x.Host(host)), addrs
}

// revokeHosts ends the grants of a VDI, also one that had an unknown outcome or that a rescue has
// brought back. It reports whether none is left.
func (w *sim) revokeHosts(name string) bool {
	m := w.Map()
	x := m.ExportOf(m.Working(name))
	if x == nil {
		return true
	}
	for _, h := range x.Hosts {
		if !h.Revoked {
			w.try(&state.Command{RevokeHost: &state.RevokeHost{Name: name, Host: h.NQN}})
		}
	}
	return false
}

// withoutHosts revokes the hosts of a VDI, which cannot be deleted or replaced while it has one. It
// reports whether they were gone in time.
func (w *sim) withoutHosts(name string, within time.Duration) bool {
	for end := time.Now().Add(within); !w.revokeHosts(name); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) || w.stranded.Load() {
			return false
		}
	}
	return true
}

// hostDisk is a namespace as a disk of the simulation.
type hostDisk struct {
	w     *sim
	paths *initiator.Disk
}

func (d *hostDisk) Close() error { return d.paths.Close() }

func (d *hostDisk) Do(op *client.Op) (err error) {
	switch ctx := d.w.Ctx; op.Kind {
	case wire.KindRead:
		err = d.paths.Read(ctx, op.Data, op.Off)
	case wire.KindWrite:
		err = d.paths.Write(ctx, op.Data, op.Off)
	case wire.KindZero:
		err = d.paths.Zero(ctx, op.Off, op.Len)
	case wire.KindTrim:
		err = d.paths.Trim(ctx, op.Off, op.Len)
	default:
		err = d.paths.Flush(ctx)
	}
	if errors.Is(err, net.ErrClosed) {
		return world.ErrDisconnected
	} else if err == nil {
		d.w.seen.add(nvmeHosts)
	}
	return err
}
