package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// nvmeFault is aimed at a host and at a portal, mostly the holder. It repairs what it broke.
type nvmeFault struct {
	name   string
	weight int
	cause  func(f *fabric, h *nvmeHost, m *world.Machine)
}

// One of nvmeFaults comes twice as often, because it needs luck to break NV4.
var nvmeFaults = []nvmeFault{
	{"a link is silent", 1, (*fabric).silence},
	{"a queue stalls", 1, (*fabric).stallQueue},
	{"old bytes arrive late", 1, (*fabric).holdPath},
	{"bytes are held during a move and back", 2, (*fabric).holdAcrossMoves},
	{"the hosts reach different portals", 1, (*fabric).split},
	{"connections are reset", 1, func(f *fabric, h *nvmeHost, m *world.Machine) { f.Net.Reset(h.Name, m.Host) }},
	{"a node ends", 1, (*fabric).endNode},
	{"a node is paused", 1, func(f *fabric, _ *nvmeHost, m *world.Machine) { m.Pause(); f.linger(); m.Resume() }},
	{"a node is cut off", 1, func(f *fabric, _ *nvmeHost, m *world.Machine) { m.Isolate(); f.linger(); f.Net.HealAll() }},
	{"a node cannot reach another", 1, (*fabric).cutPeer},
	{"all nodes lose power", 1, func(f *fabric, _ *nvmeHost, _ *world.Machine) { f.Blackout() }},
	{"an operator acts", 1, (*fabric).operate},
	{"a host is fenced", 1, (*fabric).fence},
}

func (f *fabric) fault() {
	fault, r := f.faults.Draw()
	f.r = r
	h := f.hosts[f.r.IntN(len(f.hosts))]
	m, other := f.Holder(exportName), f.anyPortal()
	if f.r.IntN(5) == 0 || m == nil {
		m = other
	}
	f.event("%s: %s, %s", fault.name, h.Name, m.Host)
	fault.cause(f, h, m)
	f.intrude()
}

func (f *fabric) anyPortal() *world.Machine {
	addr := world.Portals(f.export)[f.r.IntN(len(f.export.Portals))]
	return f.Machines()[slices.IndexFunc(f.Machines(), func(m *world.Machine) bool { return m.Portal() == addr })]
}

// linger lets up to 12 s pass, which is around the times of leases and keep-alives.
func (f *fabric) linger() { f.Pass(time.Duration(f.r.IntN(12_000)) * time.Millisecond) }

func (f *fabric) silence(h *nvmeHost, m *world.Machine) {
	way := f.r.IntN(3)
	if way != 0 {
		f.Net.Cut(h.Name, m.Host)
	}
	if way != 1 {
		f.Net.Cut(m.Host, h.Name)
	}
	f.linger()
	f.Net.HealAll()
}

func (f *fabric) hold(conns []*link, during func()) {
	for _, c := range conns {
		c.hold()
	}
	during()
	for _, i := range f.r.Perm(len(conns)) {
		conns[i].release(time.Duration(f.r.IntN(2)) * 8 * time.Second)
		f.Pass(time.Duration(f.r.IntN(50)) * time.Millisecond)
	}
}

func (f *fabric) stallQueue(h *nvmeHost, m *world.Machine) {
	if conns := h.links.open(m.Portal()); len(conns) > 0 {
		f.hold(conns[f.r.IntN(len(conns)):][:1], func() {
			for range 1 + f.r.IntN(5) {
				f.linger()
			}
		})
	}
}

func (f *fabric) holdPath(h *nvmeHost, m *world.Machine) { f.hold(h.links.open(m.Portal()), f.linger) }

// holdAcrossMoves gives a turn to a controller that the host may have given up, with writes in its
// buffers.
func (f *fabric) holdAcrossMoves(h *nvmeHost, m *world.Machine) {
	f.Net.Refuse(h.Name, m.Host, 10) // a newer controller would get the turn
	defer f.Net.HealAll()
	f.hold(h.links.open(m.Portal()), func() {
		f.Pass(300 * time.Millisecond)
		for _, other := range f.Others(m) {
			f.move(other)
		}
		f.Pass(time.Duration(1500+f.r.IntN(1000)) * time.Millisecond)
		f.move(m)
		f.Pass(200 * time.Millisecond)
	})
}

// try proposes a command that the cluster may refuse, or not answer.
func (f *fabric) try(cmd state.Command) error {
	_, err := f.Try(3*time.Second, &cmd)
	return err
}

func (f *fabric) move(to *world.Machine) {
	f.try(state.Command{MoveExport: &state.MoveExport{Name: exportName, Node: to.Node().Self().Node}})
}

// split leaves each host one portal, and checks that the export then stays where it is (NV8).
func (f *fabric) split(*nvmeHost, *world.Machine) {
	f.settle()
	for _, h := range f.hosts {
		for _, m := range f.Others(f.anyPortal()) {
			f.Net.Cut(h.Name, m.Host)
		}
	}
	f.Pass(15 * time.Second)
	sessions := f.Map().NextSess
	if f.Pass(10 * time.Second); f.Map().NextSess > sessions+1 { // one move may still be due
		f.t.Error("NV8: the export moves to and fro between two hosts")
	}
	f.Net.HealAll()
}

func (f *fabric) endNode(_ *nvmeHost, m *world.Machine) {
	if how := f.r.IntN(4); how < 3 {
		f.Kill(world.Way(how), m)
	} else {
		m.Stop()
	}
	f.linger()
	m.Start()
}

func (f *fabric) cutPeer(_ *nvmeHost, m *world.Machine) {
	others := f.Others(m)
	f.Net.Cut(m.Host, others[f.r.IntN(len(others))].Host)
	f.Pass(300 * time.Millisecond)
	if f.r.IntN(2) == 0 { // its writes are on their way while the session ends
		f.try(state.Command{Unlock: &state.Unlock{Name: exportName}})
	}
	f.linger()
	f.Net.HealAll()
}

func (f *fabric) operate(_ *nvmeHost, m *world.Machine) {
	id := m.Node().Self().Node
	all := []state.Command{
		{MoveExport: &state.MoveExport{Name: exportName, Node: f.anyPortal().Node().Self().Node}},
		{StartMaintenance: &state.StartMaintenance{Node: id, For: 5 * time.Second, Force: true}},
		{Unlock: &state.Unlock{Name: exportName}},
		{CloseVDI: &state.CloseVDI{Name: exportName}},
		{ResizeVDI: &state.ResizeVDI{Name: exportName, Size: f.Map().Working(exportName).Size + 1<<20}},
	}
	for _, i := range f.r.Perm(len(all)) {
		f.try(all[i])
		f.Pass(time.Duration(f.r.IntN(1000)) * time.Millisecond)
	}
	f.try(state.Command{EndMaintenance: &state.EndMaintenance{Node: id}})
}

// fence revokes a host while its writes are slow, and then grants it again (NV9). The host
// may be cut off from one portal meanwhile, and so keep its device and its requests (NV10).
func (f *fabric) fence(h *nvmeHost, m *world.Machine) {
	f.settle()
	keepsDevice := f.r.IntN(2) == 0
	if keepsDevice {
		f.Net.Cut(h.Name, m.Host)
	}
	f.Net.Slow(m.Host, 200<<10)
	f.Pass(300 * time.Millisecond)
	h.fenced.Store(true)
	func() {
		defer close(h.revoked)
		ctx, cancel := context.WithTimeout(f.Ctx, nvmePatience)
		defer cancel()
		_, err := f.Others(m)[0].Admin().RevokeHost(ctx, manage.RevokeHostRequest{Name: exportName, Host: h.NQN})
		if h.revokedAt = f.clock.Add(1); err != nil {
			f.t.Fatalf("revoke %s: %v", h.Name, err)
		}
	}()
	f.linger()
	if f.Net.HealAll(); keepsDevice {
		f.Net.Cut(h.Name, m.Host)
	}
	f.Until(nvmePatience, "the cluster is whole", func() bool { return f.WholeNow() && f.AllServe() })
	if keepsDevice {
		h.regranted.Store(true)
		h.Grant(exportName, "")
		f.Net.HealAll()
		f.Pass(20 * time.Second)
	}
	h.end()
	i := slices.Index(f.hosts, h)
	f.hosts[i] = f.startHost(i + 1)
}

// intrude tries what a grant must exclude, also between two sessions (NV7).
func (f *fabric) intrude() {
	for _, cmd := range []state.Command{
		{OpenSess: &state.OpenSess{Name: exportName, Client: fmt.Sprint("intruder", f.clock.Add(1)), Holder: state.Member{Node: state.NoNode}}},
		{Rollback: &state.Rollback{Name: exportName, Snap: "empty"}},
	} {
		if err := f.try(cmd); !errors.Is(err, syscall.EBUSY) && !errors.Is(err, world.ErrUnknown) {
			kind, _ := cmd.Kind()
			f.t.Fatalf("NV7: %s of an exported VDI: %v", kind.Name, err)
		}
	}
}
