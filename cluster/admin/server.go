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
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin/doctor"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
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
	Format(ctx context.Context, r manage.FormatRequest) error
	// Met are the nodes that gossip knows, this one among them: who a format would make a cluster
	// of.
	Met() []monitor.Peer
	// Leader is the raft leader's address, "" if unknown.
	Leader() string
	// Voters are the uuids of the nodes that vote in raft, as this node knows.
	Voters() []string
	// Self is what only this node knows; it must not take long.
	Self() manage.Self
	// ResyncBytes is how much this node has copied to others since its start, to bring them up to
	// date.
	ResyncBytes() uint64
	// Usage is what VDIs hold on the groups that this node is primary of.
	Usage() manage.Usage
	// Check compares the replicas of all groups (of those in only, if any) that this node is
	// primary of, and repairs what is bad. It returns nil when it came to the end, findings or not.
	Check(ctx context.Context, only []uint32, event func(manage.CheckEvent)) error
	// AddDisk takes a directory in as another disk; nil once it is the node's.
	AddDisk(ctx context.Context, dir string) error
	// RemoveDisk begins to move a disk's groups to others; Self shows how far that is.
	RemoveDisk(disk string) error
	// Stop begins a clean stop of this node and returns at once.
	Stop()
}

const (
	mapWait       = 25 * time.Second // how long /v1/map?after waits at most
	proposeWait   = 30 * time.Second
	formatWait    = 4 * time.Minute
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
	door Door
	dial func(addr string) *manage.Client // to other nodes

	connections *connlimit.Table

	data      manage.DataMover
	page      Page
	overviews overviews
	doctor    *doctor.Doctor
	sessions  sessions
	traffic   *traffic.Table
	metrics   http.Handler
	monitor   *monitor.Monitor
	hadNewest atomic.Bool // see caughtUp
	sampling  context.Context
	cancel    context.CancelFunc

	tenantReads sync.Mutex // all tenants together read the event log's files once at a time

	mu    sync.Mutex // guards peers
	peers map[string]*manage.Client
}

// Config is what a Server needs beside its node. Zero means the default.
type Config struct {
	Network  manage.Network   // to other nodes; TCP
	Logger   *slog.Logger     // slog.Default
	Metrics  []Metrics        // more for /metrics
	Traffic  *traffic.Table   // where the node counts its clients' requests; an empty one
	Page     Page             // serves / and /page/; the list of routes
	Gate     *access.Gate     // checks rights; none, and everybody may do everything
	Door     Door             // refuses strangers in an open cluster; none. It needs Gate
	Data     manage.DataMover // preallocates, copies and shrinks VDIs; none, and these fail
	Features Features         // of the node; none

	Connections *connlimit.Table // has the connections that Serve accepts; none, and no limits apply
}

// New returns the API of node; Serve it.
func New(node LocalNode, cfg Config) *Server {
	log := cmp.Or(cfg.Logger, slog.Default())
	s := &Server{node: node, can: cfg.Features.withDefaults(), log: log, gate: cfg.Gate, dial: manage.NewClient, peers: map[string]*manage.Client{}, data: cfg.Data, page: cfg.Page, traffic: cmp.Or(cfg.Traffic, new(traffic.Table))}
	if cfg.Network != nil {
		s.dial = func(addr string) *manage.Client { return manage.NewClientOn(cfg.Network, addr) }
	}
	s.connections, s.door = cfg.Connections, cfg.Door
	s.monitor = monitor.New(node, s.can.forMonitor(monitor.Config{Log: log, Client: s.peer, Propose: s.agree, Measure: s.measure, Traffic: s.traffic,
		TokensInUse: s.gate.TokensInUse}))
	s.doctor = newDoctor(s)
	s.sampling, s.cancel = context.WithCancel(context.Background())
	s.metrics = metricsHandler(s, cfg.Metrics, log)
	s.http = &http.Server{
		Handler:           crashing(s.behindDoor(s.withinLimits(http.NewCrossOriginProtection().Handler(s.leadToHTTPS(s.mux()))))),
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
	s.monitor.Start(s.sampling)
	go s.traffic.Run(s.sampling, s.node.Map)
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
	q := r.URL.Query()
	if q.Has("vdi") {
		m = m.Family(q.Get("vdi"))
	}
	m = visible(r.Context(), m)
	if q.Get("brief") == "1" {
		m = m.Brief()
	}
	return m, s.maySee(r.Context(), "getMap", q.Get("vdi"))
}

func (s *Server) getNode(_ http.ResponseWriter, r *http.Request) (any, error) {
	if below(r.Context(), access.Reader) != nil { // enough to choose a node
		return manage.Node{ID: s.node.ID(), Self: &manage.Self{Lease: s.node.Self().Lease}}, nil
	}
	return s.monitor.ThisNode(), nil
}

func (s *Server) getRecovery(_ http.ResponseWriter, r *http.Request) (any, error) {
	var reports []manage.ShardGroup
	if manage.HasCodes(s.node.Map()) {
		reports = manage.ShardGroupsOf(s.monitor.Nodes(r.Context()))
	}
	m := s.node.Map()
	progress := s.monitor.Progress(m, reports...)
	rows := []manage.Recovery{}
	for _, n := range monitor.NodesOf(m) {
		if p, ok := progress[n.ID]; ok {
			rows = append(rows, manage.Recovery{Node: n, Progress: p})
		}
	}
	return rows, nil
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
	if d := s.monitor.Condition(); d != nil && hopeless(d.Is) {
		return state.Result{}, fmt.Errorf("nothing was changed: %s. Next step: %s", d.Text, d.Next)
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
	ctx, cancel := context.WithTimeoutCause(request, proposeWait, fmt.Errorf("%w: is a majority of the voters up?", manage.ErrNoAnswer))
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

func (s *Server) postFormat(ctx context.Context, f manage.FormatRequest) (any, error) {
	if err := cmp.Or(f.Validate(), s.refuseFormat()); err != nil {
		return nil, err
	}
	if clones := s.can.Clones(); len(clones) > 0 && !f.Few {
		return nil, refuse(fs.ErrInvalid, "%s; %s", health.Cloned("this node", clones), health.ForClonedNode)
	}
	f.Few = f.Few || s.monitor.SecurityStep() != state.SecurityOff // the others join afterwards
	var zones []string
	for _, p := range s.node.Met() {
		if p.VNodes > 0 {
			zones = append(zones, p.Zone)
		}
	}
	l, _ := f.Layout()
	nodes := len(zones)
	f.Copies = l.Copies
	if faults := s.monitor.JoinFaults(); !f.Few && len(faults) > 0 && f.Copies > nodes && nodes == 1 {
		return nil, manage.Refuse(fs.ErrInvalid, manage.JoinFails, "this node is alone, because it cannot join the others (%s)", joinWords(faults))
	}
	if err := l.CheckNodes(zones); err != nil && !f.Few {
		return nil, manage.Refuse(fs.ErrInvalid, manage.TooFewNodes, "%v", err)
	}
	if f.Copies > nodes && !f.Few {
		return nil, manage.Refuse(fs.ErrInvalid, manage.TooFewNodes, "number of copies (%d) is larger than number of nodes (%d)", f.Copies, nodes)
	}
	warnings := f.Warnings(monitor.MetNodes(s.node.Met()))
	return manage.Formatted{OK: true, Warnings: warnings}, s.node.Format(ctx, f)
}

func (s *Server) postStop(http.ResponseWriter, *http.Request) (any, error) {
	s.node.Stop()
	return manage.Done{OK: true}, nil
}

func (s *Server) putVNodes(ctx context.Context, r manage.VNodesRequest) (any, error) {
	if s.can.SetVNodes == nil {
		return nil, errors.ErrUnsupported
	}
	note(ctx, fmt.Sprint(r.VNodes))
	return manage.Done{OK: true}, s.can.SetVNodes(ctx, r.VNodes)
}

func (s *Server) postDiskAdd(ctx context.Context, d manage.DiskRequest) (any, error) {
	note(ctx, d.Disk)
	return manage.Done{OK: true}, s.node.AddDisk(ctx, d.Disk)
}

func (s *Server) postDiskDoubt(_ context.Context, d manage.DiskRequest) (any, error) {
	var answer manage.DiskDoubt
	if s.can.DiskDoubt != nil {
		answer.Doubt = s.can.DiskDoubt(d.Disk)
	}
	return answer, nil
}

func (s *Server) postDiskRemove(ctx context.Context, d manage.DiskRequest) (any, error) {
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
	return manage.Done{OK: true}, s.ordered(ctx, "removeDisk", "remove the drive "+name, s.node.RemoveDisk(d.Disk))
}

func joinWords(faults []manage.JoinTarget) string {
	var words []string
	for _, t := range faults {
		words = append(words, t.Addr+": "+t.Fault)
	}
	return strings.Join(words, "; ")
}
