package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// LocalNode is what the API needs of the node it speaks for.
type LocalNode interface {
	// ID is the node's number; state.NoNode before it has one.
	ID() state.NodeID
	// UUID is the node's identity, which it has from its first start on.
	UUID() string
	// Map is the agreed map as this node has applied it; never nil.
	Map() *state.Map
	// Cluster is the cluster that this node belongs to; "" if to none yet. A node that was just
	// started knows it before it has the map.
	Cluster() string
	// Wait returns nil once Map().Index is at least index.
	Wait(ctx context.Context, index uint64) error
	// Propose returns nil once the command's result is known.
	Propose(ctx context.Context, cmd *state.Command) (state.Result, error)
	// Format returns nil once the cluster is formatted and its nodes know.
	Format(ctx context.Context, r FormatRequest) error
	// Met are the nodes that gossip knows, this one among them: who a format would make a cluster
	// of.
	Met() []Peer
	// Leader is the raft leader's address, "" if unknown.
	Leader() string
	// Voters are the uuids of the nodes that vote in raft, as this node knows.
	Voters() []string
	// Self is what only this node knows; it must not take long.
	Self() Self
	// ResyncBytes is how much this node has copied to others since its start, to bring them up to
	// date.
	ResyncBytes() uint64
	// Usage is what VDIs hold on the groups that this node is primary of.
	Usage() Usage
	// Check compares the replicas of all groups (of those in only, if any) that this node is
	// primary of, and repairs what is bad. It returns nil when it came to the end, findings or not.
	Check(ctx context.Context, only []uint32, event func(CheckEvent)) error
	// AddDisk takes a directory in as another disk; nil once it is the node's.
	AddDisk(ctx context.Context, dir string) error
	// RemoveDisk begins to move a disk's groups to others; Self shows how far that is.
	RemoveDisk(disk string) error
	// Stop begins a clean stop of this node and returns at once.
	Stop()
}

// Peer is a node as gossip describes it.
type Peer struct {
	UUID, Addr, Zone string
	VNodes           int
	Cluster          string // that it belongs to; "": none
	Gone             bool   // it is remembered, and known not to run
}

const (
	mapWait       = 25 * time.Second // how long /v1/map?after waits at most
	proposeWait   = 30 * time.Second
	formatWait    = 60 * time.Second
	headerTimeout = 10 * time.Second
	// bodyBytesMax bounds a request, and a line of /v1/check: both may name every group, of several
	// pools with 65,536 each.
	bodyBytesMax = 16 << 20
)

// Server is the API of one node.
type Server struct {
	node LocalNode
	can  Features
	log  *slog.Logger
	http *http.Server
	gate *access.Gate
	dial func(addr string) *Client // to other nodes

	data      manage.DataMover
	page      Page
	overviews overviews
	checkups  checkups
	sessions  sessions
	traffic   *traffic.Table
	metrics   http.Handler
	samples   sampler
	drives    driveWatch
	mirrors   mirrorBoard
	latest    latest
	known     atomic.Pointer[diagnosis] // the newest look's; nil before the first
	hadNewest atomic.Bool               // see caughtUp
	sampling  context.Context
	cancel    context.CancelFunc

	mu    sync.Mutex // guards peers
	peers map[string]*Client
}

// Config is what a Server needs beside its node. Zero means the default.
type Config struct {
	Network  Network          // to other nodes; TCP
	Logger   *slog.Logger     // slog.Default
	Metrics  []Metrics        // more for /metrics
	Traffic  *traffic.Table   // where the node counts its clients' requests; an empty one
	Page     Page             // serves / and /page/; the list of routes
	Gate     *access.Gate     // checks rights; none, and everybody may do everything
	Data     manage.DataMover // preallocates, copies and shrinks VDIs; none, and these fail
	Features Features         // of the node; none
}

// NewServer returns the API of node; Serve it. What also collects is part of /metrics: Latencies,
// CertificateExpiry.
func NewServer(node LocalNode, log *slog.Logger, also ...Metrics) *Server {
	return New(node, Config{Logger: log, Metrics: also})
}

// NewServerOn is NewServer for a node that reaches the others by n.
func NewServerOn(n Network, node LocalNode, log *slog.Logger, also ...Metrics) *Server {
	return New(node, Config{Network: n, Logger: log, Metrics: also})
}

// New returns the API of node; Serve it.
func New(node LocalNode, cfg Config) *Server {
	log := cmp.Or(cfg.Logger, slog.Default())
	s := &Server{node: node, can: cfg.Features.withDefaults(node), log: log, gate: cfg.Gate, dial: NewClient, peers: map[string]*Client{}, data: cfg.Data, page: cfg.Page, traffic: cmp.Or(cfg.Traffic, new(traffic.Table))}
	if cfg.Network != nil {
		s.dial = func(addr string) *Client { return NewClientOn(cfg.Network, addr) }
	}
	s.latest.again = make(chan struct{}, 1)
	s.sampling, s.cancel = context.WithCancel(context.Background())
	s.metrics = metricsHandler(s, cfg.Metrics, log)
	s.http = &http.Server{
		Handler:           crashing(http.NewCrossOriginProtection().Handler(s.leadToHTTPS(s.mux()))),
		ConnContext:       s.withIdentity,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	return s
}

// Serve answers on l until Shutdown, or until l is closed. It returns nil after that. Closing l is
// its owner's affair.
func (s *Server) Serve(l net.Listener) error {
	go s.samples.run(s.sampling, s.node)
	go s.traffic.Run(s.sampling, s.node.Map)
	go s.tell(s.sampling)
	go s.assessRegularly(s.sampling)
	go s.watchDrives(s.sampling)
	go s.recordSpace(s.sampling)
	if err := s.http.Serve(newOwnListener(l)); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("serve the admin API on %s: %w", l.Addr(), err)
	}
	return nil
}

// Shutdown lets requests under way end, as long as ctx has time, then closes all.
func (s *Server) Shutdown(ctx context.Context) error {
	s.cancel()
	err := s.http.Shutdown(ctx)
	s.http.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.peers {
		c.Close()
	}
	return err
}

func (s *Server) getMap(_ http.ResponseWriter, r *http.Request) (any, error) {
	after := r.URL.Query().Get("after")
	if after != "" {
		index, err := strconv.ParseUint(after, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("after=%.20q is not a map index: %w", after, fs.ErrInvalid)
		}
		ctx, cancel := context.WithTimeout(r.Context(), mapWait)
		defer cancel()
		s.node.Wait(ctx, index+1) // late or not, the map as it is goes out
	}
	m := s.node.Map()
	if after == "" {
		var err error
		if m, err = s.newest(r.Context()); err != nil {
			return nil, err
		}
	}
	if q := r.URL.Query(); q.Has("vdi") {
		return visible(r.Context(), m.Family(q.Get("vdi"))), s.maySee(r.Context(), "getMap", q.Get("vdi"))
	}
	return visible(r.Context(), m), nil
}

// status is the cluster as this node sees it; where something is missing it asks all nodes.
func (s *Server) status(ctx context.Context) Status {
	return s.statusWith(ctx, (*health.View).Explained)
}

func (s *Server) statusWith(ctx context.Context, findings func(*health.View) []health.Finding) Status {
	m := s.node.Map()
	if !m.Formatted() && s.node.Cluster() == "" {
		return s.statusOf(m, nil, findings)
	}
	return s.statusOf(m, s.allNodes(ctx), findings)
}

// statusOf sums up the map and the nodes' answers. findings decides how much is said of each.
func (s *Server) statusOf(m *state.Map, nodes []Node, findings func(*health.View) []health.Finding) Status {
	st := Status{Cluster: state.BaseIdentity(m.Cluster), Created: m.Created, Index: m.Index, Epoch: m.Epoch, Epochs: epochsOf(m), Health: HealthOf(m), Settings: m.Settings,
		Leader: s.node.Leader()}
	for _, p := range m.LivePools() {
		st.Pools = append(st.Pools, Pool{ID: p.ID, Copies: p.Copies, MinCopies: p.MinCopies, Groups: p.PGs, Default: p.ID == m.DefaultPool, Class: p.Class, OnlyTrash: onlyTrash(m, p),
			Encoding: manage.EncodingOf(p.Code)})
	}
	st.Transfers, st.Mirrors = transfersOf(m), s.mirrors.describe(m)
	st.Maintenance = manage.MaintenanceOf(manage.Named(m, nodes))
	st.Security = s.Security()
	st.Rescue = s.rescueStatus(m)
	if st.Health.Full < st.Health.Groups {
		st.Moving = sum(s.samples.progress(time.Now(), m))
	}
	f := s.factsOf(m, s.thisNode())
	st.Names = manage.LabelsOf(nodes)
	f.nodes, f.asked, f.labels, f.mirrors, f.security = nodes, true, st.Names, st.Mirrors, st.Security
	if m.Formatted() {
		l := levelsOf(m, nodes)
		st.Levels = &l
		st.Waits = waitsOf(nodes)
		f.waits = st.Waits
		st.NoRoom = noRoomOf(nodes)
		st.Deleted, st.Trash = deletedOf(m, nodes), trashOf(m, nodes)
		for _, n := range nodes {
			if n.Self == nil {
				continue
			}
			f.slow, f.detours = union(f.slow, n.Self.SlowNodes), union(f.detours, n.Self.Detours)
			if st.Health.Full < st.Health.Groups {
				st.Moving.PerSec += n.Self.CopyPerSec
			}
			st.Disks = append(st.Disks, troubles(&n)...)
		}
		st.SlowDrives = slowDrivesOf(nodes...)
		f.slowDrives = st.SlowDrives
		if sum := f.shards(); sum != (manage.ShardStatus{}) {
			st.Shards = &sum
		}
	}
	if st.Metadata = metadataOf(nodes); !m.Formatted() {
		st.Metadata = s.ownMetadata()
	}
	st.Join = f.join
	d, view := f.assess()
	if st.Findings = withNames(findings(view), st.Names); !view.Stale {
		st.Health, st.Survives = Health(view.Groups), new(manage.SurvivalIn(view))
		st.Space = new(manage.SpaceIn(m, view.Space))
	}
	if len(view.Shortages) > 0 { // the speed so far says nothing of the rest
		st.Moving.Seconds = -1
	}
	st.State, st.Text, st.Is, st.Next = d.State(), d.text+st.Moving.Words(), d.Condition, d.next
	st.Placement = manage.PlacementOf(m)
	explainShortages(&st, view)
	return st
}

func (s *Server) getNode(_ http.ResponseWriter, r *http.Request) (any, error) {
	if below(r.Context(), access.Reader) != nil { // enough to choose a node
		return Node{ID: s.node.ID(), Self: &Self{Lease: s.node.Self().Lease}}, nil
	}
	return s.thisNode(), nil
}

// thisNode joins the map's words about this node with its own.
func (s *Server) thisNode() Node {
	self := s.self()
	n := Node{ID: s.node.ID(), UUID: s.node.UUID(), State: s.stateWithoutMap()}
	for _, known := range nodesOf(s.node.Map()) {
		if known.ID == n.ID {
			n = known
		}
	}
	n.Self = &self
	return n
}

func (s *Server) self() Self {
	self := s.node.Self()
	self.CopyPerSec = s.samples.perSec()
	self.Formatted, self.Formatting = s.can.Member(), s.can.Formatting()
	self.Clones = s.can.Clones()
	s.drives.describe(&self)
	self.Rescue, self.Fork = s.rescueStatus(s.node.Map()), s.can.Fork()
	return self
}

func (s *Server) getRecovery(_ http.ResponseWriter, r *http.Request) (any, error) {
	var reports []manage.ShardGroup
	if manage.HasCodes(s.node.Map()) {
		reports = manage.ShardGroupsOf(s.allNodes(r.Context()))
	}
	m := s.node.Map()
	progress := s.samples.progress(time.Now(), m, reports...)
	rows := []Recovery{}
	for _, n := range nodesOf(m) {
		if p, ok := progress[n.ID]; ok {
			rows = append(rows, Recovery{Node: n, Progress: p})
		}
	}
	return rows, nil
}

func (s *Server) getHealth(_ http.ResponseWriter, r *http.Request) (any, error) {
	d := s.known.Load()
	why := "it was just started"
	if below(r.Context(), access.Reader) != nil {
		d, why = nil, "`sheep cluster info` shows the reason"
	}
	if !s.node.Self().Lease {
		if d != nil && d.State() != "running" {
			why = d.text
		}
		return nil, fmt.Errorf("this node has no lease and is not serving (%s)", why)
	}
	if d == nil {
		return Done{OK: true}, nil
	}
	return Healthy{true, d.told()}, nil
}

// getCondition answers at once, however the cluster is.
func (s *Server) getCondition(http.ResponseWriter, *http.Request) (any, error) {
	if d := s.known.Load(); d != nil {
		return d.told(), nil
	}
	return Told{Is: Joining, Text: "this node was just started"}, nil
}

func (s *Server) getUsage(_ http.ResponseWriter, r *http.Request) (any, error) {
	return local{s}.Usage(r.Context(), r.URL.Query().Get("all") != "")
}

func (s *Server) postPropose(w http.ResponseWriter, r *http.Request) (any, error) {
	cmd := new(state.Command)
	if err := body(w, r, cmd); err != nil {
		return nil, err
	}
	if kind, _ := cmd.Kind(); !kind.HTTP {
		const why = "this is not an administrative command"
		if v := visitOf(r.Context()); v != nil {
			v.recorded = true
			s.gate.Record(v.caller, access.Describe(cmd), &access.Denial{Why: why})
		}
		return nil, fmt.Errorf("%s: %w", why, fs.ErrPermission)
	}
	return s.propose(r.Context(), cmd)
}

// agree returns nil once the command's result is known. It fills in a missing id and time.
func (s *Server) agree(request context.Context, cmd *state.Command) (state.Result, error) {
	cmd.ID = cmp.Or(cmd.ID, rand.Text())
	if cmd.Time.IsZero() {
		cmd.Time = time.Now()
	}
	if !s.node.Map().Formatted() && s.node.Cluster() == "" {
		return state.Result{}, s.errNoMap() // there is nobody to agree with
	}
	if d := s.known.Load(); d != nil && d.hopeless() {
		return state.Result{}, fmt.Errorf("nothing was changed: %s. Next step: %s", d.text, d.next)
	}
	sign(request, cmd)
	if err := s.caughtUp(request); err != nil { // Admit needs the real map
		return state.Result{}, err
	}
	manage.Normalize(cmd)
	m := s.node.Map()
	if no, ok := errors.AsType[*state.Error](cmp.Or(m.AdmitName(cmd), m.Admit(cmd))); ok {
		return state.Result{Code: no.Code, Error: no.Text}, nil
	}
	ctx, cancel := context.WithTimeoutCause(request, proposeWait, fmt.Errorf("%w: is a majority of the voters up?", ErrNoAnswer))
	defer cancel()
	result, err := s.node.Propose(ctx, cmd)
	if err != nil {
		if ctx.Err() != nil && request.Err() == nil {
			return state.Result{}, fmt.Errorf("commit the change: %w", context.Cause(ctx))
		}
		return state.Result{}, err
	}
	return result, nil
}

func (s *Server) postFormat(ctx context.Context, f FormatRequest) (any, error) {
	if err := cmp.Or(f.Validate(), s.refuseFormat()); err != nil {
		return nil, err
	}
	if clones := s.can.Clones(); len(clones) > 0 && !f.Few {
		return nil, refuse(fs.ErrInvalid, "%s; %s", clonedWords("this node", clones), health.ForClonedNode)
	}
	f.Few = f.Few || s.securityStep() != state.SecurityOff // the others join afterwards
	var zones []string
	for _, p := range s.node.Met() {
		if p.VNodes > 0 {
			zones = append(zones, p.Zone)
		}
	}
	l, _ := f.Layout()
	nodes := len(zones)
	f.Copies = l.Copies
	if faults := s.joinFaults(); !f.Few && len(faults) > 0 && f.Copies > nodes && nodes == 1 {
		return nil, manage.Refuse(fs.ErrInvalid, manage.JoinFails, "this node is alone, because it cannot join the others (%s)", joinWords(faults))
	}
	if err := l.CheckNodes(zones); err != nil && !f.Few {
		return nil, manage.Refuse(fs.ErrInvalid, manage.TooFewNodes, "%v", err)
	}
	if f.Copies > nodes && !f.Few {
		return nil, manage.Refuse(fs.ErrInvalid, manage.TooFewNodes, "number of copies (%d) is larger than number of nodes (%d)", f.Copies, nodes)
	}
	warnings := f.Warnings(metNodes(s.node.Met()))
	return manage.Formatted{OK: true, Warnings: warnings}, s.node.Format(ctx, f)
}

func (s *Server) postStop(http.ResponseWriter, *http.Request) (any, error) {
	s.node.Stop()
	return Done{OK: true}, nil
}

func (s *Server) postDiskAdd(ctx context.Context, d DiskRequest) (any, error) {
	note(ctx, d.Disk)
	return Done{OK: true}, s.node.AddDisk(ctx, d.Disk)
}

func (s *Server) postDiskDoubt(_ context.Context, d DiskRequest) (any, error) {
	var answer DiskDoubt
	if s.can.DiskDoubt != nil {
		answer.Doubt = s.can.DiskDoubt(d.Disk)
	}
	return answer, nil
}

func (s *Server) postDiskRemove(ctx context.Context, d DiskRequest) (any, error) {
	note(ctx, d.Disk)
	if err := s.refuseLostDrive(ctx, d.Disk); err != nil {
		return nil, err
	}
	name := d.Disk
	for _, drive := range s.node.Self().Disks {
		if drive.ID == d.Disk {
			name = drive.Path
		}
	}
	return Done{OK: true}, s.ordered(ctx, "removeDisk", "remove the drive "+name, s.node.RemoveDisk(d.Disk))
}

// troubles are the disks of a node that a person should look after.
func troubles(n *Node) (list []DiskTrouble) {
	for _, d := range n.Self.Disks {
		var state string
		switch {
		case d.State == "missing":
			state = d.State
		case d.Fault != "":
			state = "failed"
		case d.Full:
			state = "full"
		case d.Near:
			state = "near full"
		default:
			continue
		}
		list = append(list, DiskTrouble{Node: n.Addr(), Path: d.Path, State: state, Avail: d.Avail, Size: d.Size, Fault: d.Fault})
	}
	return list
}
