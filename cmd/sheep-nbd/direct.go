package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/direct"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// checkDirect refuses the flags that --direct cannot keep.
func checkDirect(c *cli.Context, o *options) error {
	o.direct, o.plain = c.Bool("direct"), c.String("plain-socket")
	_, o.unasked = c.App.Metadata[byDefault]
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

// localNode is the node on this machine, as a direct.Cluster.
type localNode struct {
	keeper *claim.Keeper
	log    *slog.Logger
	place  *client.Place
	links  int
	tasks  sync.WaitGroup // freeze agents of links

	connected atomic.Bool // what follows is set
	*vdi.Backend
	d *disks
	o *options
}

// routing is --direct at work. A nil one passes nothing.
type routing struct {
	*direct.Router
	node *localNode
}

// newRouting returns nil without --direct.
func newRouting(k *claim.Keeper, o *options, log *slog.Logger) *routing {
	if !o.direct {
		return nil
	}
	n := &localNode{keeper: k, log: log, place: client.ThisMachine(o.reads.zone)}
	if o.unasked {
		log = slog.New(slog.DiscardHandler)
	}
	return &routing{direct.NewRouter(n, direct.ReturnAfter, log), n}
}

// connect lets connections be passed, now that the cluster is known.
func (r *routing) connect(d *disks, b *vdi.Backend, o *options) {
	if r != nil {
		r.node.d, r.node.Backend, r.node.o = d, b, o
		r.node.connected.Store(true)
	}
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
	ctx, cancel := context.WithCancel(context.Background())
	wg.Go(func() { r.Run(ctx, server) })
	return func() {
		r.node.keeper.Stop()
		cancel()
		wg.Wait()
		r.node.tasks.Wait()
		r.node.awaitLinks()
	}
}

// vdi is what is served, if it still exists.
func (n *localNode) vdi(m *state.Map) (*state.VDI, error) {
	return m.Lookup(vdi.SplitName(n.Current()))
}

// Choose implements direct.Cluster.
func (n *localNode) Choose() (direct.Node, error) {
	if !n.connected.Load() {
		return direct.Node{}, fmt.Errorf("the cluster has not been found yet: %w", fs.ErrNotExist)
	}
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
	return n.keeper.Lendable()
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
		offer.Identity, offer.Ticket = n.d.vdi.Identity(), o.device.ticket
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

// Lend implements direct.Cluster.
func (n *localNode) Lend(c net.Conn) (direct.Loan, error) {
	return n.keeper.Lend(c, fmt.Sprint(n.linkPrefix(), n.links))
}

// awaitLinks waits until the sessions of this process's links have ended.
func (n *localNode) awaitLinks() {
	if n.links == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	client.WaitFor(ctx, n.d.watcher, func(m *state.Map) bool { return !slices.ContainsFunc(m.Sessions, n.ofLink) })
}
