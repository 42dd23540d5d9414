package monitor

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// Node is what the monitor needs of its node. admin.LocalNode describes the methods.
type Node interface {
	ID() state.NodeID
	UUID() string
	Map() *state.Map
	Cluster() string
	Met() []Peer
	Leader() string
	Voters() []string
	Self() manage.Self
	ResyncBytes() uint64
}

// Peer is a node as gossip describes it.
type Peer struct {
	UUID, Addr, Zone string
	VNodes           int
	Cluster          string // that it belongs to; "": none
	Gone             bool   // it is remembered, and known not to run
}

// Config connects a Monitor to the rest of its node. admin.Features describes the fields from
// Resting on. Only the last four may be nil.
type Config struct {
	Log     *slog.Logger
	Client  func(addr string) *manage.Client // of another node
	Propose func(context.Context, *state.Command) (state.Result, error)
	// Measure returns what VDIs hold in the whole cluster. It fails if a primary does not answer.
	Measure func(context.Context, *state.Map) (manage.Usage, manage.Footprints, error)
	Traffic *traffic.Table
	// TokensInUse is access.Gate.TokensInUse. It may be nil.
	TokensInUse func() []string

	Resting, Member, Replacing, Formatting func() bool
	Clones                                 func() []string
	RescuePending                          func() rescue.Pending
	RescueSplit                            func() *rescue.Split
	Fork                                   func() *rescue.Fork
	Events                                 *events.Log

	LastLevel   func(uuid string) int
	JoinTargets func() []manage.JoinTarget
	Drives      func() []DriveMeter
	Trust       *trust.Member
}

// Monitor watches the cluster for one node.
type Monitor struct {
	node Node
	cfg  Config

	started func() time.Time // of the node

	samples sampler
	drives  driveWatch
	mirrors mirrorBoard
	latest  latest
	told    atomic.Pointer[manage.Told] // by the newest look
}

// New returns a monitor that answers questions. Start has it keep watch.
func New(node Node, cfg Config) *Monitor {
	started := sync.OnceValue(func() time.Time { return node.Self().Started })
	return &Monitor{node: node, cfg: cfg, started: started, latest: latest{again: make(chan struct{}, 1)}}
}

// Start starts the loops, which run until ctx ends.
func (s *Monitor) Start(ctx context.Context) {
	go s.samples.run(ctx, s.node)
	go s.tell(ctx)
	go s.assessRegularly(ctx)
	go s.watchDrives(ctx)
	go s.recordSpace(ctx)
	go s.measureTenants(ctx)
}

// Condition is the result of the newest look, which is about a second old; nil before the first.
func (s *Monitor) Condition() *manage.Told { return s.told.Load() }

// Latest returns nil if there is no current assessment.
func (s *Monitor) Latest() *Assessment { return s.latest.get() }
