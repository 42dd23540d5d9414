package portal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
)

// farewellTimeout is how long a portal that stops waits for its last report.
const farewellTimeout = time.Second

// Node is what a portal needs of its node.
type Node interface {
	client.Maps
	// Self is the node's current incarnation.
	Self() state.Member
	// Leased reports whether the node may serve now. It must not block.
	Leased() bool
	// Propose returns nil once the command's result is known.
	Propose(context.Context, *state.Command) (state.Result, error)
}

// Config configures a Portal. Only Keys may be nil.
type Config struct {
	Node Node
	Keys client.Keys // of encrypted VDIs
	// HostKeys derives the keys of a host that must authenticate.
	HostKeys func(from state.HostSecret, nqn string) (host, controller []byte, err error)
	Traffic  *traffic.Table    // counts the requests of each VDI
	Record   func(audit.Entry) // is told of connections and refusals
	Target   nvme.Config       // its Logger is the portal's too; New sets Observe and Refused
}

// Portal is a node's NVMe/TCP target.
type Portal struct {
	cfg    Config
	log    *slog.Logger
	server *nvme.Server
	client atomic.Pointer[client.Client] // nil before Start

	ctx  context.Context // ends with Close
	end  context.CancelFunc
	wg   sync.WaitGroup
	wake chan struct{}

	counters sync.Map // NQN of a subsystem → *traffic.Counter
	secrets  sync.Map // secretName → nvme.Secrets

	mu      sync.Mutex         // guards what follows, and all exports, sessions and attachments
	exports map[string]*export // by UUID: those with controllers, a session, a report or a key
	// reporting is the report that is under way, by UUID; nil: none is.
	reporting map[string]state.PathReport
}

// New makes a portal. It tells hosts to try again until Start is called.
func New(cfg Config) *Portal {
	p := &Portal{cfg: cfg, log: cfg.Target.Logger, wake: make(chan struct{}, 1), exports: map[string]*export{}}
	p.ctx, p.end = context.WithCancel(context.Background())
	cfg.Target.Observe, cfg.Target.Refused = p.observe, p.refused
	p.server = nvme.NewServer(backend{p}, cfg.Target)
	return p
}

// Serve accepts hosts until Shutdown, and then returns nil.
func (p *Portal) Serve(l net.Listener) error {
	if err := p.server.Serve(l); !errors.Is(err, nvme.ErrServerClosed) {
		return fmt.Errorf("serve NVMe/TCP: %w", err)
	}
	return nil
}

// Start gives the portal a client of its own, so that NBD clients cannot join its sessions (NV7).
// cfg is that of the node's other client.
func (p *Portal) Start(cfg client.Config) error {
	cfg.Portal, cfg.Owner = true, state.PortalOwner+cfg.Owner
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	p.client.Store(c)
	p.wg.Go(p.run)
	return nil
}

// Client is what the portal does its I/O with; nil before Start.
func (p *Portal) Client() *client.Client { return p.client.Load() }

// Stats counts the portal's connections and controllers.
func (p *Portal) Stats() nvme.Stats { return p.server.Stats() }

// Shutdown ends all controllers and reports that, so that other portals take over at once. Then it
// ends the portal. If ctx has ended, nothing is reported, as after a kill.
func (p *Portal) Shutdown(ctx context.Context) {
	if p.server.Shutdown(ctx) == nil && ctx.Err() == nil && p.cfg.Node.Leased() {
		ctx, cancel := context.WithTimeout(ctx, farewellTimeout)
		defer cancel()
		client.WaitFor(ctx, p.cfg.Node, func(m *state.Map) bool { return !hasPaths(m, p.cfg.Node.Self().Node) })
	}
	p.end()
	if c := p.Client(); c != nil {
		c.Close() // fails the requests that are left
	}
	p.wg.Wait()
}

func hasPaths(m *state.Map, id state.NodeID) bool {
	for _, x := range m.Exports {
		if len(reported(x, id).Hosts) > 0 {
			return true
		}
	}
	return false
}

// poke has reconcile run soon.
func (p *Portal) poke() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// run follows the map. While the node has controllers or sessions it also watches the lease.
func (p *Portal) run() {
	changed, cancel := p.cfg.Node.Subscribe()
	defer cancel()
	var last moment
	var tick <-chan time.Time
	for {
		now, busy, resized := p.reconcile()
		if resized || now.serves != last.serves || !sameForHosts(last.m, now.m) {
			p.server.Refresh()
			p.forgetSecrets(now.m)
		}
		if last = now; busy && tick == nil {
			tick = beat.After(beat.Base)
		}
		select {
		case <-changed:
		case <-p.wake:
		case <-tick:
			tick = nil
		case <-p.ctx.Done():
			return
		}
	}
}

// sameForHosts reports whether Lookup and Discover answer alike by two maps. Most changes, such as
// those of sessions and paths, need no look at every controller. a may be nil.
func sameForHosts(a, b *state.Map) bool {
	sameHost := func(g, h state.ExportHost) bool {
		return g.NQN == h.NQN && g.NoAuth == h.NoAuth && g.Revoked == h.Revoked && g.Inc == h.Inc
	}
	sameExport := func(x, y *state.Export) bool {
		return a.VDI(x.Vid).Size == b.VDI(y.Vid).Size && (x == y || x.UUID == y.UUID && x.Portals == y.Portals && slices.EqualFunc(x.Hosts, y.Hosts, sameHost))
	}
	return a == b || a != nil && a.Trust == b.Trust && maps.Equal(a.HostSerials, b.HostSerials) && slices.Equal(a.Nodes, b.Nodes) &&
		slices.EqualFunc(a.Exports, b.Exports, sameExport)
}

// moment is what one pass of reconcile decides by.
type moment struct {
	m       *state.Map
	self    state.Member
	serves  bool // the node is in service and has its lease
	holders map[uint32]state.NodeID
	time    time.Time
}

// serves reports whether the node may serve, and so has a current map (NV6).
func (p *Portal) serves(m *state.Map) bool {
	return p.cfg.Node.Leased() && m.InService(p.cfg.Node.Self())
}

// reconcile brings sessions, turns and reports in line with the map and the controllers.
func (p *Portal) reconcile() (now moment, busy, resized bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := p.cfg.Node.Map() // under the lock: it has every session that is ready
	now = moment{m, p.cfg.Node.Self(), p.serves(m), m.Holders(), time.Now()}
	for _, x := range m.Exports {
		if x.Slot(now.self.Node) >= 0 && m.VDI(x.Vid).Encryption != nil {
			p.export(x.UUID).unlock(m.VDI(x.Vid))
		}
	}
	var reports []state.PathReport
	for uuid, e := range p.exports {
		x := m.Export(uuid)
		if x != nil && x.Slot(now.self.Node) < 0 {
			x = nil
		}
		e.steer(&now, x)
		e.dropOldNews(&now, x)
		resized = e.followSize() || resized
		r, due := e.report(&now, x)
		if due {
			reports = append(reports, r)
		}
		_, underWay := p.reporting[uuid]
		inUse := due || underWay || len(e.attached) > 0 || e.session != nil || len(e.ends)+len(e.twins) > 0
		if busy = busy || inUse; !inUse && (x == nil || m.VDI(x.Vid).Encryption == nil) {
			e.forget()
		}
	}
	if len(reports) > 0 && p.reporting == nil && now.serves {
		p.report(now.self, reports)
	}
	return now, busy, resized
}
