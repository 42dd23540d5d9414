package lead

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/lease"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	stepPeriod     = 50 * time.Millisecond
	proposeTimeout = 5 * time.Second
)

// Leader does the leader's work while this node leads.
type Leader struct {
	keeper *lease.Keeper
	self   string
	log    *slog.Logger
	wakes  chan struct{}
	// started is when this process started, not when it began to lead.
	started time.Time

	mu       sync.Mutex // guards what follows
	cons     *consensus.Consensus
	tasks    map[string]struct{}
	closings map[uint64]*closing // by VDI.Closing
	programs programs
	ownSess  uint64 // the first session that this leader grants
	lost     map[state.GroupID]time.Time
	handed   map[uint64]time.Time // when each handover was first seen, by Handover.Began
	down     map[state.NodeID]time.Time
	raftNext time.Time
	demote   string     // uuid of a silent voter that is in the way of a removal
	seen     *state.Map // the last one looked at, and what there was to do by it
	waits    bool       // groups that lost their primary, or missed a member's return
	closes   bool       // snapshots being taken
	hands    bool       // VDIs being handed over
	ruled    []*state.VDI
	ruleNext time.Time
	ruleLast map[workingVDI]time.Time // when a rule's snapshot was begun
	minutes  minutes

	temporaries   []*state.VDI
	temporaryNext time.Time

	quiescing []*state.VDI              // those with a request for a quiesced snapshot
	hooked    map[quiesceStep]time.Time // when each step was first seen

	trashed    bool // the trash is not empty
	trashTimer trashTimer

	timers  maintenanceTimers
	counted time.Time // when the nodes' write counts were last compared with the map

	blocking []state.NodeID // down, and writes wait for them
	pools    idlePools

	wg sync.WaitGroup // tasks
}

// New makes a Leader for the node with that uuid.
func New(clock lease.Clock, self string, log *slog.Logger) *Leader {
	l := &Leader{self: self, log: log, wakes: make(chan struct{}, 1), started: time.Now()}
	l.keeper = lease.NewKeeper(clock, self, l.wake)
	return l
}

// Keeper grants the leases.
func (l *Leader) Keeper() *lease.Keeper { return l.keeper }

func (l *Leader) wake() {
	select {
	case l.wakes <- struct{}{}:
	default:
	}
}

// Begin starts a leadership, once its barrier is applied.
func (l *Leader) Begin(c *consensus.Consensus, term uint64) {
	l.mu.Lock()
	l.cons = c
	l.tasks = map[string]struct{}{}
	l.closings = map[uint64]*closing{}
	l.programs, l.ownSess = newPrograms(), c.Map().NextSess
	l.lost = map[state.GroupID]time.Time{}
	l.handed = map[uint64]time.Time{}
	l.down = map[state.NodeID]time.Time{}
	l.raftNext, l.ruleNext, l.demote = time.Time{}, time.Time{}, ""
	l.ruleLast, l.minutes = map[workingVDI]time.Time{}, minutes{}
	l.hooked = map[quiesceStep]time.Time{}
	l.seen, l.trashTimer = nil, trashTimer{}
	l.timers, l.counted = maintenanceTimers{}, time.Now()
	l.pools = idlePools{}
	l.mu.Unlock()
	l.keeper.Begin(c, term, c.Map())
}

// Run leads until ctx ends.
func (l *Leader) Run(ctx context.Context, c *consensus.Consensus, term uint64) {
	defer l.wg.Wait()
	defer l.keeper.End(term)
	sub := c.Subscribe()
	defer sub.Cancel()
	tick := beat.NewTicker(stepPeriod)
	for {
		m := c.Map()
		l.keeper.MapChanged(m)
		l.step(ctx, m)
		if l.waits || l.closes || l.hands || !l.keeper.Fresh() {
			tick.Rouse()
		}
		select {
		case <-ctx.Done():
			return
		case <-sub.C:
			tick.Rouse()
		case <-l.wakes:
			tick.Rouse()
		case <-tick.C:
			tick.Next()
		}
	}
}

// step looks once and starts what is to be done.
func (l *Leader) step(ctx context.Context, m *state.Map) {
	if m.Outdated() {
		l.cons.GiveWayToOlder()
		return
	}
	l.endLapsed(ctx)
	l.endSilent(ctx)
	l.bringIn(ctx)
	if m.Formatted() {
		l.look(m)
		if l.waits {
			l.resume(ctx, m)
		}
		if l.closes {
			l.snapshots(ctx, m)
		}
		if l.hands {
			l.handovers(ctx, m)
		}
		if len(l.quiescing)+len(l.hooked) > 0 {
			l.quiesces(ctx, m)
		}
		l.byRules(ctx, m)
		l.purgeTemporaries(ctx, m)
		l.ageTrash(ctx, m)
		l.countWrites(ctx, m)
		l.maintenance(ctx, m)
		l.giveUpNodes(ctx, m)
		l.rebuildUrgently(ctx, m)
		l.removePools(ctx)
		l.sessions(ctx, m)
	}
	l.members(ctx, m)
	l.giveWay()
}

// unheardMax is how long a leader may go on without hearing a majority of the voters. Its own
// connections to the others carry raft, and may work when theirs to it do not.
const unheardMax = 2 * lease.Length

// giveWay has another node lead if this one reaches the others, and they do not reach it.
func (l *Leader) giveWay() {
	d := l.keeper.Unheard()
	if d < l.keeper.Patience(unheardMax) {
		return
	}
	if l.cons.GiveWay() {
		l.log.Warn("a majority of the nodes cannot reach this leader; transferring leadership", "for", d.Round(time.Millisecond),
			"next", "check this node's network and load")
	}
}

// look goes through each map once, so that a step costs nothing if the map is the same. Only Run
// calls it.
func (l *Leader) look(m *state.Map) {
	if m == l.seen {
		return
	}
	l.seen = m
	l.waits = slices.ContainsFunc(m.Groups, func(g *state.Group) bool {
		return g.Primary.Node == state.NoNode || m.MissedReturn(g)
	})
	l.closes, l.hands, l.trashed, l.quiescing = false, false, false, nil
	for _, v := range m.VDIs {
		if v.Quiesce != nil {
			l.quiescing = append(l.quiescing, v)
		}
		l.closes = l.closes || v.State == state.Closing
		l.hands = l.hands || v.Handover != nil
		l.trashed = l.trashed || v.Trash != nil
	}
	l.ruled, l.temporaries, l.blocking = ruled(m), temporaries(m), m.BlockingNodes()
	l.pools.look(m)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.waits {
		clear(l.lost)
	}
	if !l.closes {
		maps.DeleteFunc(l.closings, func(id uint64, _ *closing) bool { return id <= m.Index })
	}
	if !l.hands {
		clear(l.handed)
	}
}

// task runs f in a goroutine, unless one of that name is still under way. f says whether it has
// changed something. Then there may be more to do, and the next step comes at once.
func (l *Leader) task(ctx context.Context, name string, f func(context.Context) bool) {
	l.mu.Lock()
	_, busy := l.tasks[name]
	if !busy {
		l.tasks[name] = struct{}{}
	}
	tasks := l.tasks
	l.mu.Unlock()
	if busy || ctx.Err() != nil {
		return
	}
	l.wg.Add(1)
	go func() {
		defer l.wg.Done()
		ctx, cancel := context.WithTimeout(ctx, l.cons.Allow(proposeTimeout))
		defer cancel()
		done := f(ctx)
		l.mu.Lock()
		delete(tasks, name)
		l.mu.Unlock()
		if done {
			l.wake()
		}
	}()
}

// propose puts one command into the log, from here. If that fails, a later step proposes it again.
func (l *Leader) propose(ctx context.Context, what string, cmd *state.Command) bool {
	cmd.ID, cmd.Time = consensus.NewID(), time.Now()
	res, err := l.cons.ProposeHere(ctx, cmd)
	switch {
	case err != nil:
		l.log.Debug("propose "+what, "err", err)
		return false
	case res.Code != state.OK:
		l.log.Debug("propose "+what, "refused", res.Error)
		return false
	}
	return true
}
