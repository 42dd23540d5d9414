package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/direct"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/portal"
)

// The client uses these optional interfaces of its Config.Local.
var _ interface {
	wire.OwnReader
	wire.Finder
} = (*replica.Engine)(nil)

// A client that comes while the node takes its place in the cluster waits for so long.
const openWaitMax = 15 * time.Second

// gateway is a node's NBD backend. NBD clients may connect before the node belongs to a cluster:
// they find no exports then. Once the node has its number in the map, a cluster client of it serves
// them; until then clients of a cluster that is there wait.
type gateway struct {
	node    *node.Node
	options *Options
	log     *slog.Logger
	traffic traffic.Table
	claims  *claim.Keeper
	store   *claim.Dir     // of the claims; nil: the node has no socket
	portal  *portal.Portal // nil: the node serves no NVMe
	direct  *direct.Server // nil: it takes no connections from sheep-nbd
	linked  sync.Map       // has the *client.Client of each sheep-nbd that passes them
	ready   atomic.Pointer[served]
	opened  chan struct{} // closed when ready is set
}

// served is what there is once the node is part of a cluster.
type served struct {
	client  *client.Client
	backend *vdi.Backend
}

func newGateway(n *node.Node, o *Options, log *slog.Logger) *gateway {
	g := &gateway{node: n, options: o, log: log, opened: make(chan struct{})}
	g.traffic.Limited = g.limited
	g.claims = claim.New(claim.Config{Host: claim.Processes{}, Logger: log})
	if o.NVMe != "" {
		g.portal = g.newPortal()
	}
	return g
}

// keepClaims takes up the claims of guests from before a restart. They lie beside the first socket.
func (g *gateway) keepClaims(listeners []net.Listener) {
	for _, l := range listeners {
		if at := l.Addr(); at.Network() == "unix" && !strings.HasPrefix(at.String(), "@") {
			var err error
			if g.store, err = claim.Beside(at.String()); err == nil {
				g.claims.Keep(g.store)
			} else {
				g.log.Warn("cannot keep claims: after a restart, running guests would count as new ones", "err", err, "next", "let this node use that directory")
			}
			return
		}
	}
}

func (g *gateway) clientConfig() client.Config {
	return client.Config{Maps: nodeMaps{g.node}, Net: g.node.Net(), Propose: g.node.Propose, Latest: g.node.Latest, Local: g.node.Engine(), LocalNode: g.node.Self().Node,
		Owner: g.node.Addr(), RetainBytesMax: g.options.RetainBytesMax, Logger: g.log}
}

// open makes the client, once the node has a number. first gets it before any NBD client does.
func (g *gateway) open(first func(*client.Client, *vdi.Backend)) {
	cfg := g.clientConfig()
	c, err := client.New(cfg)
	if err == nil && g.portal != nil {
		err = g.portal.Start(cfg)
	}
	if err != nil {
		g.log.Error("cannot serve NBD clients", "err", err, "next", "restart this node")
		return
	}
	b := vdi.NewBackend(c, vdi.BackendOptions{Keys: g.options.Keys, Gate: g.node.Gate(), AccessFile: g.options.Security.HasAccessFile()})
	g.node.WatchActivity(func() bool { return !g.resting() })
	first(c, b)
	g.claims.Connect(claim.Cluster{Client: c, Maps: cfg.Maps, Propose: cfg.Propose, Latest: cfg.Latest, Backend: b, Keys: g.options.Keys})
	g.ready.Store(&served{c, b})
	close(g.opened)
}

// close flushes the VDIs of guests that will be back, for as long as ctx allows.
func (g *gateway) close(ctx context.Context) {
	if s := g.ready.Load(); s != nil {
		// The client closes when the time has run out, or else after the flush.
		flushing, flushed := context.WithCancel(ctx)
		closed := make(chan struct{})
		context.AfterFunc(flushing, func() {
			s.client.Close()
			close(closed)
		})
		defer func() {
			flushed()
			<-closed
		}()
	}
	if err := g.claims.Close(ctx); err != nil && ctx.Err() == nil {
		g.log.Warn("cannot close the VDIs of this node's guests", "err", err, "next", "see `sheep status`")
	}
	if g.store != nil {
		g.store.Close()
	}
}

// limited is how long requests have waited for their disks' limits, by disk.
func (g *gateway) limited() map[string]time.Duration {
	all := map[string]time.Duration{}
	for _, c := range g.clients() {
		for name, waited := range c.Limited() {
			all[name] += waited
		}
	}
	return all
}

// clients are those of NBD, of NVMe and of sheep-nbd --direct, as far as they exist.
func (g *gateway) clients() []*client.Client {
	s := g.ready.Load()
	if s == nil {
		return nil
	}
	list := []*client.Client{s.client}
	if g.portal != nil {
		list = append(list, g.portal.Client())
	}
	for c := range g.linked.Range {
		list = append(list, c.(*client.Client))
	}
	return list
}

// waiting reports that a request of some client has been waiting for long.
func (g *gateway) waiting() bool {
	return slices.ContainsFunc(g.clients(), func(c *client.Client) bool { return len(c.Waits()) > 0 })
}

// resting reports that no client has had a request under way for a while.
func (g *gateway) resting() bool {
	return !slices.ContainsFunc(g.clients(), func(c *client.Client) bool { return !c.Resting() })
}

// observe counts the requests to an export with those of its VDI.
func (g *gateway) observe(export string) nbd.Observer {
	name, _ := vdi.SplitName(export)
	v := g.node.Map().Working(name)
	if v == nil {
		return nil // only its snapshots are left
	}
	return vdi.CountIn(g.traffic.Counter(v))
}

// List implements nbd.Backend.
func (g *gateway) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	if s := g.ready.Load(); s != nil {
		return s.backend.List(ctx)
	}
	return nil, nil
}

// Info implements nbd.Backend.
func (g *gateway) Info(ctx context.Context, name string) (nbd.ExportInfo, error) {
	if err := g.admits(ctx, name); err != nil {
		return nbd.ExportInfo{}, err
	}
	return g.claims.Info(ctx, name)
}

// Open implements nbd.Backend.
func (g *gateway) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	if err := g.admits(ctx, name); err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	return g.claims.Open(ctx, name)
}

// admits waits for the cluster, unless the client is a guest from before a restart (G4).
func (g *gateway) admits(ctx context.Context, name string) error {
	if g.ready.Load() == nil && g.claims.Knows(ctx, name) {
		return nil
	}
	_, err := g.formatted(ctx, name)
	return err
}

// formatted waits until there is something to serve, if there will be.
func (g *gateway) formatted(ctx context.Context, name string) (*served, error) {
	if g.node.Outdated() {
		return nil, fmt.Errorf("open %s: %w", name, state.ErrOutdated)
	}
	if g.node.Cluster() != "" || g.node.Member() {
		wait, cancel := context.WithTimeout(ctx, openWaitMax)
		defer cancel()
		select {
		case <-g.opened:
		case <-wait.Done():
			return nil, fmt.Errorf("open %s: this node has not rejoined its cluster yet: a majority of the nodes must be up", name)
		}
	}
	if s := g.ready.Load(); s != nil && g.node.Map().Formatted() {
		return s, nil
	}
	return nil, fmt.Errorf("open %s: %w", name, state.ErrUnformatted)
}

// nodeMaps lets a cluster client follow the node's own map.
type nodeMaps struct{ *node.Node }

func (m nodeMaps) Subscribe() (<-chan struct{}, func()) {
	sub := m.Node.Subscribe()
	return sub.C, sub.Cancel
}

// requestCounters count NBD requests by kind; nil where there is no such kind.
type requestCounters []*admin.Latency

func newRequestCounters() requestCounters {
	c := make(requestCounters, 16)
	for _, op := range []nbd.Op{nbd.OpRead, nbd.OpWrite, nbd.OpFlush, nbd.OpTrim, nbd.OpWriteZeroes, nbd.OpCache, nbd.OpBlockStatus} {
		c[op] = admin.NewLatency(op.String())
	}
	return c
}

func (c requestCounters) all() admin.Latencies {
	return slices.DeleteFunc(admin.Latencies(slices.Clone(c)), func(l *admin.Latency) bool { return l == nil })
}

func (c requestCounters) observe(op nbd.Op, length uint64, took time.Duration, code uint32) {
	if int(op) < len(c) && c[op] != nil {
		c[op].Observe(length, took, code != 0)
	}
}
