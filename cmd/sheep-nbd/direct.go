package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/direct"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// checkDirect refuses the flags that --direct cannot keep.
func checkDirect(c *cli.Context, o *options) error {
	o.direct, o.plain = c.Bool("direct"), c.String("plain-socket")
	if c.IsSet("plain-socket") && (!o.direct || o.socket.Path == "" || o.plain == "" || o.plain == o.socket.Path) {
		return usageError{errors.New("--plain-socket requires --direct, -k PATH, and a path of its own")}
	}
	if !o.direct {
		return nil
	}
	if err := exclude(c, "--direct", "shared", "offline", "primary-reads"); err != nil {
		return err
	}
	if !o.device.wanted && (o.socket.Path == "" || !o.stay) {
		return usageError{errors.New("--direct requires -t and -k PATH, or -c DEVICE, and a client that reconnects")}
	}
	return nil
}

// localNode is the node on this machine, as a direct.Cluster. It is also the backend for the
// connections that this process serves.
type localNode struct {
	*vdi.Backend
	d     *disks
	o     *options
	log   *slog.Logger
	place *client.Place
	ctx   context.Context // ends when routing stops
	stop  context.CancelFunc
	links int
	tasks sync.WaitGroup // freeze agents of links, and hold

	holding atomic.Pointer[holding] // nil: the VDI is not held for absent clients
}

// routing is --direct at work. A nil one passes nothing.
type routing struct {
	*direct.Router
	node *localNode
}

// route returns the backend to serve, and with --direct its routing.
func (d *disks) route(b *vdi.Backend, o *options, log *slog.Logger) (nbd.Backend, *routing) {
	if !o.direct {
		return b, nil
	}
	n := &localNode{Backend: b, d: d, o: o, log: log, place: client.ThisMachine(o.reads.zone)}
	n.ctx, n.stop = context.WithCancel(context.Background())
	return n, &routing{direct.NewRouter(n, direct.ReturnAfter, log), n}
}

// configure completes the configuration of the server that gets the other connections.
func (r *routing) configure(cfg nbd.Config) nbd.Config {
	if r != nil {
		cfg.Closed = r.Closed
	}
	return cfg
}

// start moves the clients of a server until stop is called. That waits until the node has flushed.
func (r *routing) start(server *nbd.Server) (stop func()) {
	if r == nil {
		return func() {}
	}
	var wg sync.WaitGroup
	wg.Go(func() { r.Run(r.node.ctx, server) })
	return func() {
		r.node.stop()
		wg.Wait()
		r.node.tasks.Wait()
		r.node.awaitLinks(context.Background(), stopTimeout)
	}
}

// vdi is what is served, if it still exists.
func (n *localNode) vdi(m *state.Map) (*state.VDI, error) {
	return m.Lookup(vdi.SplitName(n.Current()))
}

// Choose implements direct.Cluster.
func (n *localNode) Choose() (direct.Node, error) {
	m := n.d.client.Map()
	v, err := n.vdi(m)
	switch {
	case err != nil:
		return direct.Node{}, err
	case v.Encryption != nil:
		return direct.Node{}, errors.New("the VDI is encrypted")
	case v.Shared:
		return direct.Node{}, errors.New("the VDI is shared")
	case v.State == state.Frozen && m.ViewerTenant() != "": // the node would not apply its ceilings
		return direct.Node{}, errors.New("a tenant reads a snapshot")
	case n.holding.Load() != nil:
		return direct.Node{}, errors.New("it is taking them back from the node")
	case v.Handover != nil:
		return direct.Node{}, errors.New("the guest is migrating")
	case slices.ContainsFunc(m.FillsUnder(v), func(f *state.VDI) bool { return f.Fill.Lost.Count() < f.Fill.Pending.Count() }):
		// A move holds all requests until one that waits for the source is answered.
		return direct.Node{}, errors.New("the VDI is still being restored or imported")
	}
	err = errors.New("this machine has no node")
	for _, node := range n.place.Nodes(m) {
		self := m.Current(node.ID)
		behind := func(g *state.Group) bool {
			return slices.Contains(g.Target, node.ID) && !slices.Contains(g.InSync, self)
		}
		chosen := direct.Node{UUID: node.UUID, Inc: node.Inc}
		if err = n.Serves(chosen); err == nil && slices.ContainsFunc(m.GroupsOf(v), behind) {
			err = errors.New("the local node is not in sync")
		}
		if err == nil {
			return chosen, nil
		}
	}
	return direct.Node{}, err
}

// Serves implements direct.Cluster. A node whose only drive hangs still sends heartbeats, but loses
// its lease or its copies.
func (n *localNode) Serves(chosen direct.Node) error {
	m := n.d.client.Map()
	n.follow(m)
	node := m.NodeEverOf(chosen.UUID)
	if node == nil || !m.InService(state.Member{Node: node.ID, Inc: chosen.Inc}) {
		return errors.New("the local node is out of service")
	}
	holds := func(g *state.Group) bool { return slices.Contains(g.InSync, m.Current(node.ID)) }
	if v, err := n.vdi(m); err == nil && !slices.ContainsFunc(m.GroupsOf(v), holds) {
		return errors.New("the local node has no copy of the VDI")
	}
	return nil
}

// follow notes which working VDI the node has opened. It may have been recreated since this process
// began. If it is renamed too, its clients must not come back to another VDI that has its old name.
func (n *localNode) follow(m *state.Map) {
	if _, snap := vdi.SplitName(n.o.target); snap != "" {
		return
	}
	for _, s := range m.Sessions {
		if !n.ofLink(s) {
			continue
		}
		if v := m.VDI(s.Vid); v != nil && v == m.Working(v.Name) {
			n.Follow(m, v)
		}
	}
}

// Offer implements direct.Cluster.
func (n *localNode) Offer(chosen direct.Node) (direct.Offer, func()) {
	n.links++
	o := n.o
	offer := direct.Offer{Client: fmt.Sprint(n.linkPrefix(), n.links), Owner: n.d.owner, Target: n.Current(), Export: cmp.Or(o.export, o.target),
		Description: o.describe, ReadOnly: o.readOnly, Device: o.device.wanted, Handshake: o.shaking}
	if o.device.wanted {
		offer.Identity = n.d.vdi.Identity()
	}
	if o.token != nil {
		offer.User, offer.Key = o.token.User, o.token.Fingerprint()
	}
	if node := n.d.client.Map().NodeEverOf(chosen.UUID); node != nil {
		n.d.watcher.Avoid(node.Addr) // when it hangs, the VDI must be opened through another
	}
	ctx, ended := context.WithCancel(context.Background())
	if o.freezeHook != "" {
		n.tasks.Go(func() { n.d.freezeAgent(offer.Client, o, n.log).Run(ctx) })
	}
	return offer, ended
}

func (n *localNode) linkPrefix() string { return n.d.client.ID() + "+" }

func (n *localNode) ofLink(s *state.Session) bool { return strings.HasPrefix(s.Client, n.linkPrefix()) }

// awaitLinks waits until the sessions of this process's links have ended.
func (n *localNode) awaitLinks(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_, err := client.WaitFor(ctx, n.d.watcher, func(m *state.Map) bool { return !slices.ContainsFunc(m.Sessions, n.ofLink) })
	return err
}

// flushWait is the time that a node gets to flush and end its session, after it has lost its link.
const flushWait = time.Second

// Open implements nbd.Backend. It does not refuse a client because the node still has the VDI,
// since QEMU would wait for a second or more before its next attempt.
func (n *localNode) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	if err := n.endLinks(ctx); err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	d, info, err := n.Backend.Open(ctx, name)
	if peer, _ := nbd.PeerFromContext(ctx); err == nil {
		if h := n.holding.Load(); h != nil && slices.Contains(h.clients, peer.Client()) {
			h.release()
		}
	}
	return d, info, err
}

func (n *localNode) endLinks(ctx context.Context) error {
	if n.awaitLinks(ctx, flushWait) == nil {
		return nil
	}
	return n.d.endSessions(ctx, n.ofLink)
}

// holding keeps the VDI open for clients that were disconnected (DC6).
type holding struct {
	clients []string // as nbd.Peer.Client names them
	release context.CancelFunc
}

// Expect implements direct.Cluster.
func (n *localNode) Expect(pids []int) {
	n.follow(n.d.client.Map())
	name, snap := vdi.SplitName(n.Current())
	if n.o.readOnly || snap != "" {
		return
	}
	ctx, release := context.WithCancel(n.ctx)
	h := &holding{release: release}
	var processes []*os.Process
	for _, pid := range pids {
		if p, err := os.FindProcess(pid); pid > 0 && err == nil {
			processes, h.clients = append(processes, p), append(h.clients, fmt.Sprint("process ", pid))
		}
	}
	n.reserve(ctx, name, h.clients)
	if last := n.holding.Swap(h); last != nil {
		last.release()
	}
	n.tasks.Go(func() {
		defer release()
		lives := func(p *os.Process) bool { return !errors.Is(p.Signal(syscall.Signal(0)), os.ErrProcessDone) }
		for slices.ContainsFunc(processes, lives) && wait.Sleep(ctx, time.Second/4) == nil {
		}
	})
	n.tasks.Go(func() {
		defer n.holding.CompareAndSwap(h, nil)
		if err := n.hold(ctx.Done(), name); err != nil && n.ctx.Err() == nil {
			n.log.Warn("cannot keep the VDI locked for a disconnected client", "err", err, "next", "see `sheep vdi lock list`")
		}
		release()
	})
}

// reserve refuses other writers until ctx ends, as if the disconnected client were still there. Of
// several clients, only the node knew which one writes.
func (n *localNode) reserve(ctx context.Context, name string, clients []string) {
	v := n.d.client.Map().Working(name)
	if v == nil || len(clients) == 0 || slices.Min(clients) != slices.Max(clients) {
		return
	}
	if r := n.Reserve(v.Identity(), clients[0]); r.Take() == nil {
		context.AfterFunc(ctx, r.End)
	} else {
		r.End()
	}
}

// hold keeps the VDI open until it is released. First it makes durable what the node has left
// unflushed, even if the clients are back by then.
func (n *localNode) hold(released <-chan struct{}, name string) error {
	ctx := n.ctx
	if err := n.endLinks(ctx); err != nil {
		return err
	}
	d, err := n.d.client.Open(ctx, name, "", client.OpenOptions{})
	if err != nil {
		return err
	}
	defer d.Close(context.Background())
	if err := d.Barrier(ctx); err != nil {
		return err
	}
	<-released
	return nil
}
