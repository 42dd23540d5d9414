package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Config is what an Engine stands on.
type Config struct {
	Self func() state.Member // this node and its incarnation
	Net  wire.Network
	// Store is the group's home disk; nil on a gateway. It is asked when a group is first needed,
	// and again when the disk it was on has failed and the group is to be brought up to date
	// elsewhere.
	Store func(state.GroupID) *objstore.Store
	// Drives are the working drives that may keep a group, and SetStore has Store answer with one
	// of them from now on. If they are nil, a resync goes to the group's home or nowhere.
	Drives   func(state.GroupID) []*objstore.Store
	SetStore func(state.GroupID, *objstore.Store)
	// Stores returns a new list of all open drives of the node. If it is nil, the node can hold no
	// shards.
	Stores func() []*objstore.Store
	// LostDisk says that this node once had a disk that it does not have any more, or has one in
	// doubt: of a group that it has nothing of, it cannot know whether it held something.
	LostDisk func() bool
	Leased   func() bool // this node's lease holds now (R12, R13)
	Propose  func(ctx context.Context, cmd *state.Command) (state.Result, error)
	// ReportClosed tells the leader that groups hold no unfinished write to a vid that is being
	// frozen (R22).
	ReportClosed func(r ClosedReport)
	// TransferFrame takes the messages of KindTransfer. It must not wait.
	TransferFrame func(*wire.Conn, *wire.Frame)
	// NewCoder is called when a tenure begins in a pool with a code. The group's lock is held.
	NewCoder func(*Tenure, state.Coding) Coder
	// Query asks another node for the room on its drives: see Engine.AnswerQuery.
	Query func(context.Context, state.NodeID, stall.Query) ([]int64, error)
	// GiveWay has another node lead the cluster, if this one does: it is too slow. nil: nobody
	// leads.
	GiveWay func()
	// SharesNetwork reports that replication has fallen back to the clients' network. Resyncs keep
	// to their floor then. It may be nil.
	SharesNetwork func() bool
	// Detours lists the addresses of the nodes that are reached through others. It may be nil.
	Detours func() []string
	// Doubt is called for a silent node that owes an answer: see wire.Paths.Doubt. It may be nil.
	Doubt func(addr string)
	// Pulse knows when this process had no processor (R36). It may be nil.
	Pulse *beat.Pulse
	// LinkBytes counts what the node's machine has received and sent. It may be nil.
	LinkBytes func() (in, out uint64)
	// Resting reports that the node keeps failing, and should for now stay out of the sets that
	// have copies enough (R38). It may be nil.
	Resting func() bool
	// ScrubPeriod is how often tables are compared, as objstore.Config.ScrubPeriod.
	ScrubPeriod time.Duration
	// BacklogBytesMax bounds the messages that wait for tables on this node's secondaries (R29).
	// Beyond it, connections are not read. Default 64 MiB.
	// The encoder takes about as much memory again.
	BacklogBytesMax int64
	// PartBlocksMax, if not 0, lowers the number of blocks that one message describes. Tests set it
	// so that small objects are copied and compared in parts, as those with many layers are.
	PartBlocksMax int
	Logger        *slog.Logger
	// Events counts the copies and shards that the node destroys (H6). It may be nil.
	Events *events.Log
}

// ClosedReport says that these groups, at these terms, have made all writes to Vid durable and park
// new ones.
type ClosedReport struct {
	Vid     uint32            `json:"vid"`
	Closing uint64            `json:"closing"`
	Groups  []state.GroupTerm `json:"groups"`
}

const (
	tickInterval = 50 * time.Millisecond
	seldomTicks  = 10  // every so many ticks groups at rest are looked at too
	idleTicks    = 100 // the same while the whole engine rests
	// A replica that owes an answer and says nothing this long is taken out of the in-sync sets
	// (R8). A machine that falls silent is replaced as primary within 5 s; as a secondary it should
	// cost less.
	replicaSilenceMax = 2 * time.Second
	// A flush may take this long on a slow disk before its node is dropped.
	syncSilenceMax = 8 * time.Second
	readersMax     = 64   // goroutines that wait for cold blocks of one drive
	parkedMax      = 4096 // requests waiting in one group
	tailMax        = 4096 // numbered and uncommitted entries of one group
)

// Engine keeps all groups of one node.
type Engine struct {
	cfg    Config
	log    logger
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	start  time.Time // see now

	inUse   inUse
	groups  table
	peers   peers
	lanes   wire.Lanes
	clients clients
	disks   disks

	backlogRoom *semaphore.Weighted // bytes

	due      due
	proposer proposer
	resyncer resyncer
	closings closings
	rot      rotFindings
	ownLoad  ownLoad
	pace     pace
	fair     fairness
	slow     slowness
	trash    trashWatch
	wants    wants
	wanted   wanted
	board    *stall.Board
	damage   damage
	holder   *holder.Holder
	codes    codes

	offering  offering      // of our outdated copies
	examiners chan struct{} // one for each offer for which we read a whole group
	comparers chan struct{} // the same for disputed groups, which serve nothing meanwhile

	Stats Stats
}

// Stats counts what happened since the start.
type Stats struct {
	Reads, Writes, Flushes    atomic.Int64
	ReadBytes, WriteBytes     atomic.Int64
	DirectReads               atomic.Int64 // that bypassed the page cache
	OwnReads, OwnReadBytes    atomic.Int64 // the part of Reads and ReadBytes that secondaries answered
	PrimaryReadBytes          atomic.Int64 // the rest of ReadBytes
	OwnRefused                atomic.Int64 // reads that secondaries left to their primaries
	Takeovers, Shrinks, Joins atomic.Int64
	Holds                     atomic.Int64 // of a group's writes, for a drive that does not keep up
	// changes of shared VDIs that came again and were answered without doing them again
	DoneBefore   atomic.Int64
	ResyncBytes  atomic.Int64
	ResyncBlocks atomic.Int64
	// of all jobs that share the pace: resyncs, moves, rebuilds and encoding
	BackgroundBytes atomic.Int64
	// blocks and objects that were written anew by us as the primary, for reads and scrubs of any
	// replica
	Repaired atomic.Int64
	// blocks that scrubs of our disks found: repaired, and with no good copy anywhere
	RotRepaired, RotLeft atomic.Int64
	// objects whose tables were compared on all replicas, and those that were not equal
	Compared, Differ atomic.Int64
	ResyncAllowed    atomic.Int64 // bytes a second that may be copied now
	// data of deleted VDIs that waits to be collected, in groups that we are primary of
	CollectBytes atomic.Int64
	Orphans      atomic.Int64 // layers that were freed as such (cluster/collect)

	// as a primary: shards that were stored again or on a successor, and those that were deleted
	ShardsRebuilt, ShardBytesRebuilt, ShardsSwept atomic.Int64
	// as a holder: shards that were compared with their records, and those found corrupt in any way
	ShardsVerified, ShardsCorrupt atomic.Int64

	EncodedBytes          atomic.Int64 // of blocks that were put into stripes
	Stripes, StripesFreed atomic.Int64
	Repacked              atomic.Int64 // blocks that moved from one stripe to another
	// runs of encoded blocks that were read, and ranges that had to be decoded from other shards
	EncodedReads, DegradedReads atomic.Int64
}

// New makes an engine; MapChanged gives it its groups.
func New(cfg Config) *Engine {
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.BacklogBytesMax <= 0 {
		cfg.BacklogBytesMax = defaultBacklogBytes
	}
	e := &Engine{cfg: cfg, log: logger{Logger: cfg.Logger}}
	e.start = time.Now().Add(-time.Minute)
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.backlogRoom = semaphore.NewWeighted(cfg.BacklogBytesMax)
	e.lanes = wire.MachineLanes()
	e.groups.init()
	e.inUse.init()
	e.rot.found, e.rot.waiting = make(chan rotFinding, rotQueueMax), map[rotFinding]bool{}
	e.offering.wake, e.examiners = make(chan struct{}, 1), make(chan struct{}, copiersMax)
	e.comparers = make(chan struct{}, copiersMax)
	e.wants.from = map[state.NodeID]wantsOfNode{}
	e.board = stall.New(stall.Config{Self: e.self, Map: e.agreed, Ask: e.query})
	e.proposer.init(e)
	e.resyncer.init(e)
	e.closings.init(e)
	e.due.looked.Store(int64(e.now()))
	e.due.ticker = beat.NewTicker(tickInterval)
	e.due.next.Store(int64(e.now() + tickInterval))
	e.startHolder()
	e.wg.Go(e.tick)
	e.wg.Go(e.proposer.run)
	e.wg.Go(e.resyncer.run)
	e.wg.Go(e.repairRot)
	e.wg.Go(e.checkTables)
	e.wg.Go(e.offerOutdated)
	e.wg.Go(func() { e.board.Run(e.ctx) })
	return e
}

// Close stops everything. Requests under way are answered as by a node that is not the primary.
func (e *Engine) Close() {
	e.cancel()
	for _, p := range e.peers.all() {
		p.close()
	}
	var b wire.Batch
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		g.idle(&b)
		g.mu.Unlock()
	})
	b.End()
	e.wg.Wait()
}

// now is the time since start, which fits an atomic. It is at least a minute, so a zero that was
// never set means long ago.
func (e *Engine) now() time.Duration { return time.Since(e.start) }

func (e *Engine) self() state.Member { return e.cfg.Self() }

// agreed is the map in use.
func (e *Engine) agreed() *state.Map { return e.inUse.view().m }

// group returns the group's state, made at first use.
func (e *Engine) group(id state.GroupID) *group {
	return e.groups.get(e, id)
}

func (e *Engine) eachGroup(f func(*group)) {
	for _, g := range e.groups.all() {
		f(g)
	}
}

// Board has the stalls of all background jobs of this node (H5).
func (e *Engine) Board() *stall.Board { return e.board }

// Stuck says for how long the engine has not got round to its groups: a disk that hangs under one
// of them holds it. A node that is stuck should not renew its lease, so that others take over.
func (e *Engine) Stuck() time.Duration {
	if d := e.now() - time.Duration(e.due.next.Load()); d > tickInterval {
		return d
	}
	return 0
}

// Submit takes a request of a client in this process.
func (e *Engine) Submit(r *wire.Request, b *wire.Batch) {
	e.due.ticker.Rouse()
	if r.Kind == wire.KindVacant {
		e.vacant(r, b)
		return
	}
	if e.hasTurn(r) {
		e.group(state.GroupID(r.Group)).submit(r, b)
	}
}

// Frame takes what arrives on a connection that a client or a primary opened to this node.
func (e *Engine) Frame(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	if f.Kind != wire.KindPing || f.Flags != 0 || len(f.Data) > 0 { // idle clients send empty pings
		e.due.ticker.Rouse()
	}
	if f.Kind != wire.KindPing {
		e.slow.exchange()
	}
	switch f.Kind {
	case wire.KindHello:
		e.hello(c, f, b)
	case wire.KindRead, wire.KindWrite, wire.KindZero, wire.KindTrim, wire.KindFlush, wire.KindExtents:
		e.clientRequest(c, f, b)
	case wire.KindVacant:
		e.vacantFrame(c, f, b)
	case wire.KindRelay:
		e.relay(c, f, b)
	case wire.KindTransfer:
		e.cfg.TransferFrame(c, f)
	case wire.KindPreload:
		e.announced(f)
	case wire.KindRotten:
		e.rotten(c, f, b)
	case wire.KindOffer:
		e.offered(c, f, b)
	case wire.KindShardRead, wire.KindShardPut, wire.KindShardList, wire.KindShardDelete, wire.KindShardVerify, wire.KindShardNotice:
		e.shardFrame(c, f, b)
	case wire.KindPing:
		e.pinged(c, f, b)
	default:
		e.fromPrimary(c, f, b)
	}
}

// Closed is told that such a connection ended.
func (e *Engine) Closed(c *wire.Conn, err error) {}

// answer sends a simple answer to f.
func (e *Engine) answer(c *wire.Conn, f *wire.Frame, s wire.Status, meta []byte, b *wire.Batch) {
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, Status: s, ID: f.ID, Group: f.Group, Term: f.Term}
	c.Send(&h, meta, nil, nil)
	b.Flush(c)
}

// alive answers a sign of life with one that is as large.
func (e *Engine) alive(c *wire.Conn, f *wire.Frame, meta []byte, b *wire.Batch) {
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}
	c.Send(&h, meta, wire.LifeFor(f), nil)
	b.Flush(c)
}

// refuse answers f with an error as a sentence.
func (e *Engine) refuse(c *wire.Conn, f *wire.Frame, s wire.Status, err error, b *wire.Batch) {
	e.answer(c, f, s, []byte(err.Error()), b)
}

// tick does what has to happen without anybody asking.
func (e *Engine) tick() {
	t := e.due.ticker
	var said time.Time // of requests that wait
	for n := 0; ; n++ {
		select {
		case <-e.ctx.Done():
			return
		case <-t.C:
		}
		e.due.looked.Store(int64(e.now()))
		sweep := seldomTicks
		if t.Resting() { // this tick stands for all up to the next seldom one
			n, sweep = (n+seldomTicks-1)/seldomTicks*seldomTicks, idleTicks
		}
		e.due.next.Store(int64(e.now() + t.Next()))
		var b wire.Batch
		for _, l := range e.due.takeCommitted() {
			l.tellCommit(&b)
		}
		now, peers := time.Now(), e.peers.all()
		for _, p := range peers {
			for _, lane := range p.lanes {
				lane.expire(now)
			}
		}
		if n%slowTicks == 0 {
			e.lookForSlow(peers, now, &b)
		}
		if n%paceTicks == 0 {
			e.lookAtPace()
		}
		if n%flushedTicks == 0 {
			e.tellFlushed(&b)
		}
		if n%waitsTicks == 0 {
			said = e.sayWaits(said, now)
		}
		if n%sweep == 0 {
			e.forgetDeparted()
			for _, g := range e.groups.all() {
				g.tick(now, true, &b)
			}
		} else {
			for _, g := range e.due.takeStirred() {
				g.tick(now, false, &b)
			}
		}
		b.End()
	}
}

// diskFailed is called when a store of ours refuses everything for good (store rule 8).
func (e *Engine) diskFailed(err error) {
	if err != nil && !errors.Is(err, objstore.ErrClosed) {
		// the store has said so, and the node does: this is once for each group
		e.log.Debug("drive failed", "error", err)
	}
}

// Resign hands every group this node is primary of to another in-sync member, as far as there is
// one, and returns when that is agreed. It keeps a group that comes back: nodes that resign at the
// same time would pass it around without end.
func (e *Engine) Resign(ctx context.Context) error {
	given := map[state.GroupID]uint64{} // the grant that is given up
	for {
		left := 0
		m := e.agreed()
		self := e.self()
		e.eachGroup(func(g *group) {
			g.mu.Lock()
			if l := g.leading; l.serves() && (given[g.id] == 0 || given[g.id] == l.granted) {
				if to := l.otherMember(m); to != state.NoNode {
					l.handTo, given[g.id] = to, l.granted
					l.wantSet()
					left++
				}
			}
			g.mu.Unlock()
		})
		if left == 0 {
			return nil
		}
		if err := wait.Sleep(ctx, 5*time.Millisecond); err != nil {
			return fmt.Errorf("resign %d groups of node %d: %w", left, self.Node, err)
		}
	}
}
