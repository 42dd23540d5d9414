package gossip

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

const (
	streamTimeout = 2 * time.Second
	updateTimeout = time.Second
	leaveTimeout  = 300 * time.Millisecond
)

// Meta is what a node says of itself.
type Meta struct {
	UUID    string `json:"u"`
	Addr    string `json:"a"`
	Cluster string `json:"c,omitempty"` // "": none yet
	Node    uint32 `json:"n,omitempty"`
	Inc     uint64 `json:"i,omitempty"`
	Zone    string `json:"z,omitempty"`
	VNodes  int    `json:"w,omitempty"`
	// highest that its program can do; 0: the first release, which is 1
	Level int `json:"l,omitempty"`
	// Gone is set by a finder that still lists a node after it has ended. Gossip drops such nodes.
	Gone bool `json:"-"`
}

// Config is what Start needs.
type Config struct {
	Host    string   // IP address to listen on; "": all of this machine
	Known   string   // host to be known by; "": Host
	Port    int      // TCP and UDP
	Join    []string // host or host:port
	Self    Meta
	Key     []byte // of AES, until UseKey; nil: gossip is plain
	Changed func() // somebody came, left or changed; must not block. May be nil
	// a node of another cluster answered where we were to join. May be nil
	Refused func(addr, cluster string)
	Logger  *slog.Logger
	// Connections limits the TCP connections to Port, which must then not be 0. May be nil
	Connections *connlimit.Table
	// Door keeps other users' programs out. It needs Connections. May be nil
	Door *door.Door
}

// Gossip is this node's part.
type Gossip struct {
	cfg  Config
	ml   *memberlist.Memberlist
	keys *memberlist.Keyring
	log  *slog.Logger

	mu       sync.Mutex // guards what follows
	self     Meta
	refused  map[string]bool   // clusters that were complained about
	faults   map[string]string // by entry of Config.Join: see Target
	conflict time.Time         // when one was last told of
	suspects map[netip.AddrPort]suspect
	foreign  Meta // the last node that was refused
	// by memberlist's name: memberlist changes its own nodes while one looks at them
	met     map[string]peer
	left    int      // how many have left
	members []string // see UseKey

	ctx    context.Context // ended by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
	once   sync.Once
}

// peer is a node that was met.
type peer struct {
	meta Meta
	at   netip.AddrPort // its gossip address
}

// Start listens and begins to look for others.
func Start(cfg Config) (*Gossip, error) {
	if cfg.Host != "" && net.ParseIP(cfg.Host) == nil { // memberlist would listen everywhere
		return nil, fmt.Errorf("gossip cannot listen on %q: use an IP address without a zone", cfg.Host)
	}
	g := &Gossip{cfg: cfg, log: cfg.Logger, self: cfg.Self, refused: map[string]bool{}, met: map[string]peer{},
		suspects: map[netip.AddrPort]suspect{}}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	known, err := g.known()
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	if g.keys, err = memberlist.NewKeyring(nil, cfg.Key); err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	mc := memberlist.DefaultLANConfig()
	mc.Keyring = g.keys
	mc.Name = cfg.Self.UUID
	mc.BindAddr, mc.BindPort = cfg.Host, cfg.Port
	mc.AdvertiseAddr, mc.AdvertisePort = known, cfg.Port
	mc.Label = label
	mc.TCPTimeout = streamTimeout
	mc.PushPullInterval = 10 * time.Second
	mc.DeadNodeReclaimTime = time.Second // a node that moved to another address is the same node
	mc.Delegate, mc.Events, mc.Alive, mc.Merge, mc.Conflict = delegate{g}, delegate{g}, delegate{g}, delegate{g}, delegate{g}
	mc.Logger = log.New(logWriter{cfg.Logger}, "", 0)
	mc.GossipInterval = 2 * beat.Base
	listed := make(chan struct{})
	if cfg.Connections != nil {
		if mc.Transport, err = newLimitedTransport(mc, g, listed); err != nil {
			return nil, fmt.Errorf("gossip on %s port %d: %w", cfg.Host, cfg.Port, err)
		}
	}
	<-beat.After(beat.Base) // memberlist's tickers keep the phase in which they start
	ml, err := memberlist.Create(mc)
	if err != nil {
		return nil, fmt.Errorf("gossip on %s port %d: %w", cfg.Host, cfg.Port, err)
	}
	g.ml = ml
	close(listed)
	g.wg.Go(g.join)
	return g, nil
}

// Close leaves. It may be called more than once.
func (g *Gossip) Close() {
	g.once.Do(func() {
		g.cancel()
		g.wg.Wait()
		if err := g.ml.Leave(leaveTimeout); err != nil {
			g.log.Debug("gossip: leave", "err", err)
		}
		g.ml.Shutdown()
	})
}

// Update tells the others what this node is now.
func (g *Gossip) Update(m Meta) {
	g.mu.Lock()
	same := g.self == m
	g.self = m
	g.mu.Unlock()
	if same {
		return
	}
	if err := g.ml.UpdateNode(updateTimeout); err != nil {
		g.log.Debug("gossip: update", "err", err)
	}
}

// Met is everybody who seems to be there, but this node.
func (g *Gossip) Met() []Meta {
	g.mu.Lock()
	list := make([]Meta, 0, len(g.met))
	for _, p := range g.met {
		if p.meta.UUID != g.cfg.Self.UUID {
			list = append(list, p.meta)
		}
	}
	g.mu.Unlock()
	slices.SortFunc(list, func(a, b Meta) int { return strings.Compare(a.UUID, b.UUID) })
	return list
}

// Addr is where a node seems to be; "": not met.
func (g *Gossip) Addr(uuid string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.met[uuid].meta.Addr
}

// hasMet reports whether a node that was met has its gossip at an address.
func (g *Gossip) hasMet(at netip.AddrPort) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.met {
		if p.at == at {
			return true
		}
	}
	return false
}

func parseMeta(b []byte) (m Meta, err error) {
	if err = json.Unmarshal(b, &m); err == nil && (m.UUID == "" || m.Addr == "") {
		err = fmt.Errorf("gossip: a node sent no identity and no address: %.60q", b)
	}
	return m, err
}

// delegate is what memberlist calls.
type delegate struct{ g *Gossip }

func (d delegate) NodeMeta(limit int) []byte {
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	b, err := json.Marshal(d.g.self)
	if err != nil || len(b) > limit {
		d.g.log.Error("this node's description is too long for gossip", "bytes", len(b), "limit", limit,
			"next", "shorten --zone or --advertise")
		return nil
	}
	return b
}

func (delegate) NotifyMsg([]byte)                {}
func (delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (delegate) LocalState(bool) []byte          { return nil }
func (delegate) MergeRemoteState([]byte, bool)   {}

func (d delegate) changed() {
	if d.g.cfg.Changed != nil {
		d.g.cfg.Changed()
	}
}

func (d delegate) NotifyJoin(n *memberlist.Node)   { d.note(n) }
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.note(n) }

func (d delegate) NotifyLeave(n *memberlist.Node) {
	d.g.mu.Lock()
	delete(d.g.met, n.Name)
	d.g.left++
	d.g.mu.Unlock()
	d.changed()
}

// note keeps what a node says of itself. A node whose name is not what it says it is, is nobody.
func (d delegate) note(n *memberlist.Node) {
	m, err := parseMeta(n.Meta)
	d.g.mu.Lock()
	if err == nil && m.UUID == n.Name {
		d.g.met[n.Name] = peer{m, addrPort(n)}
	} else {
		delete(d.g.met, n.Name)
	}
	d.g.mu.Unlock()
	d.changed()
}

// NotifyAlive refuses nodes of another cluster.
func (d delegate) NotifyAlive(n *memberlist.Node) error { return d.g.judge(n) }

// NotifyMerge refuses to mix with another cluster.
func (d delegate) NotifyMerge(peers []*memberlist.Node) error {
	for _, n := range peers {
		if err := d.g.judge(n); err != nil {
			return err
		}
	}
	return nil
}

// judge says whether n may be met.
func (g *Gossip) judge(n *memberlist.Node) error {
	if len(n.Meta) == 0 {
		return nil // left, or not heard of yet
	}
	m, err := parseMeta(n.Meta)
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.Cluster == "" || g.self.Cluster == "" || m.Cluster == g.self.Cluster {
		return nil
	}
	g.foreign = m
	// The two sides of a rescue are no mistake in --join. Package node reports them.
	if !state.Related(m.Cluster, g.self.Cluster) && !g.refused[m.Cluster] && len(g.refused) < 64 {
		g.refused[m.Cluster] = true
		g.log.Warn("refused a node of another cluster", "node", m.Addr, "cluster", m.Cluster, "ours", g.self.Cluster,
			"next", "correct --join here or there")
	}
	return fmt.Errorf("node %s belongs to cluster %s", m.Addr, m.Cluster)
}

// logWriter passes memberlist's log on: its "[WARN] memberlist: …" is our debug.
type logWriter struct{ l *slog.Logger }

func (w logWriter) Write(b []byte) (int, error) {
	w.l.Debug("gossip: " + strings.TrimSpace(string(b)))
	return len(b), nil
}

var _ io.Writer = logWriter{}
