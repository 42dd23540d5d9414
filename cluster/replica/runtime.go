package replica

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Runtime is what background jobs get from the engine, beside their tenures: the cluster map, a
// lifetime, and the node's connections. Jobs need no Close, since the engine's ends them.
type Runtime struct {
	Ctx   context.Context // ends when the engine is closed
	Log   *slog.Logger
	Stats *Stats
	// Holder has this node's shards.
	Holder *holder.Holder
	// Board is where each attempt ends (H5).
	Board *stall.Board
	// MemoryBytes is about how much a job may use for data under way.
	MemoryBytes int64

	e *Engine
}

// Runtime returns the engine's.
func (e *Engine) Runtime() *Runtime {
	return &Runtime{Ctx: e.ctx, Log: e.log.Logger, Stats: &e.Stats, Holder: e.holder, Board: e.board,
		MemoryBytes: e.cfg.BacklogBytesMax, e: e}
}

// Tenure returns this node's tenure of a group, or nil unless it serves the group as its primary.
func (rt *Runtime) Tenure(id state.GroupID) *Tenure {
	if l := rt.e.group(id).served(); l != nil {
		return l.tenure
	}
	return nil
}

// Self is this node's present incarnation.
func (rt *Runtime) Self() state.Member { return rt.e.self() }

// Leased reports whether this node may serve now (R12).
func (rt *Runtime) Leased() bool { return rt.e.cfg.Leased() }

// Map is the cluster map in use.
func (rt *Runtime) Map() *state.Map { return rt.e.agreed() }

// WaitApplied waits until all groups go by a map of at least this index.
func (rt *Runtime) WaitApplied(ctx context.Context, index uint64) error {
	return rt.e.waitApplied(ctx, index)
}

// Propose has raft decide a command, and waits until all groups go by the outcome. applied is false
// if the time was too short for that. A command gets its ID at the first call, so proposing it
// again does not apply it twice.
func (rt *Runtime) Propose(cmd *state.Command, timeout time.Duration) (res state.Result, applied bool, err error) {
	if cmd.ID == "" {
		cmd.ID, cmd.Time = rand.Text(), time.Now()
	}
	ctx, cancel := context.WithTimeout(rt.Ctx, timeout)
	defer cancel()
	if res, err = rt.e.cfg.Propose(ctx, cmd); err != nil {
		return res, false, err
	}
	return res, rt.WaitApplied(ctx, res.Index) == nil, nil
}

// Go starts a goroutine for which the engine's Close waits.
func (rt *Runtime) Go(f func()) { rt.e.wg.Go(f) }

// Sleep returns false, and at once, when the engine is closed.
func (rt *Runtime) Sleep(d time.Duration) bool { return rt.e.rest(d) }

// Pay waits until the node may copy n more bytes. Jobs share the speed limit of resyncs.
func (rt *Runtime) Pay(ctx context.Context, n int) error { return rt.e.payCopy(ctx, n) }

// Contended reports whether clients are busy enough to lower that limit.
func (rt *Runtime) Contended() bool { return rt.e.pace.Share() < 1 }

// ScrubDue reports whether a group's turn in the scrub came between two times.
func (rt *Runtime) ScrubDue(id state.GroupID, since, now time.Time) bool {
	return hadTurn(int(id), len(rt.Map().Groups), rt.e.ScrubPeriod(), since, now)
}

// ScrubSpeed is how many bytes a second the scrub may read now, on all drives of this node.
func (rt *Runtime) ScrubSpeed() int64 {
	return rt.e.ScrubSpeed() * int64(max(1, len(rt.e.workingStores())))
}

// QueueRepair has a bad block repaired in the background, as if the scrub had found it.
func (rt *Runtime) QueueRepair(bad *objstore.BlockError) { rt.e.Rotten(bad) }

// Summarize logs one line for what has happened to many groups at about the same time.
func (rt *Runtime) Summarize(level slog.Level, what string) { rt.e.log.summed(level, what) }

// Warn logs what has happened to a group. More of the same within a few seconds is only counted.
func (rt *Runtime) Warn(what string, group state.GroupID, err error) {
	rt.e.log.sparsely(what, rt.Self().Node, group, err)
}

// CallTimeout is how long Call waits for an answer.
const CallTimeout = callLimit

// Call sends a request about a group to another node, and waits for the answer. A status other than
// OK is an error too. bulk chooses the connection for large messages.
func (rt *Runtime) Call(ctx context.Context, node state.NodeID, bulk bool, h wire.Header, meta, data []byte) (wire.Frame, error) {
	rt.e.due.ticker.Rouse() // the ticks end calls that take too long
	p := rt.e.peer(node).lane(state.GroupID(h.Group), bulk)
	if err := p.connect(ctx); err != nil {
		return wire.Frame{}, err
	}
	var b wire.Batch
	q := p.ask(h, meta, data, nil, &b)
	b.End()
	return q.answer(ctx)
}

// Answer answers another node's Call with the status and the text of an error, which may be nil.
func (rt *Runtime) Answer(c *wire.Conn, f *wire.Frame, err error, b *wire.Batch) {
	if err != nil {
		rt.e.refuse(c, f, statusOf(err), err, b)
		return
	}
	rt.e.answer(c, f, wire.StatusOK, nil, b)
}

// Drive is one of this node's drives, with the groups that it holds in any role.
type Drive struct {
	Store  *objstore.Store
	groups []*group
}

// Stores is Drives without the visit to every group.
func (rt *Runtime) Stores() []*objstore.Store { return rt.e.workingStores() }

// Drives lists those that work.
func (rt *Runtime) Drives() (list []Drive) {
	groups := map[*objstore.Store][]*group{}
	rt.e.eachGroup(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.local.data != nil {
			groups[g.local.store] = append(groups[g.local.store], g)
		}
	})
	for _, store := range rt.e.workingStores() {
		list = append(list, Drive{store, groups[store]})
	}
	return list
}

// Layers calls f, under a group's lock, with what each vid holds in each of the drive's groups.
func (d Drive) Layers(f func(state.GroupID, objstore.Vid, objstore.Usage)) {
	for _, g := range d.groups {
		g.mu.Lock()
		if g.local.data != nil {
			for vid, u := range g.local.data.UsedAll {
				f(g.id, vid, u)
			}
		}
		g.mu.Unlock()
	}
}
