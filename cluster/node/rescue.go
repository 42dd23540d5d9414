package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/gossip"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// A node's part in a rescue (docs/design/rescue.md). Each state is saved in epoch/rescue.json, and
// each arrow marked * restarts the node, so a crash is no special case.
//
//	          a plan arrives           all survivors have it *
//	member ─────────────────▶ planned ─────────────────────────▶ waiting
//	  │                                                             │ all are waiting: one founds the
//	  │ it meets a rescued node, and has not served since *         │ cluster, the others follow it *
//	  ▼                      `sheep cluster rescue --join` *        ▼
//	superseded ────────────────────────────────────────────────▶ member of the rescued cluster
//
// A node that starts with a plan, or superseded, is parked: it takes no part in raft or gossip, and
// does not register. rescuewatch.go decides whether a node is superseded, and rescueundo.go returns
// a rescued node to the old cluster.

const (
	// rescuePoll is how often a survivor asks the others how far they are.
	rescuePoll = 200 * time.Millisecond
	// successorPoll is how often a node asks those out of service whether they were rescued.
	successorPoll = 2 * time.Second
)

// rescuer is this node's part in a rescue.
type rescuer struct {
	n      *Node
	dir    *dir
	cfg    *Config
	log    *slog.Logger
	parked bool // fixed at the start
	wake   chan struct{}

	mu      sync.Mutex // held while the file is written
	file    atomic.Pointer[rescueFile]
	applied *applied

	served atomic.Pointer[time.Time]    // when this process was last seen in service; nil: never
	split  atomic.Pointer[rescue.Split] // as of the last search for the other side
}

// openRescuer runs before anything reads the directory's identity, which it may change.
func openRescuer(n *Node, d *dir) (*rescuer, error) {
	r := &rescuer{n: n, dir: d, cfg: &n.cfg, log: n.log, wake: make(chan struct{}, 1)}
	if err := r.load(); err != nil {
		return nil, err
	}
	if err := r.completeSwitch(); err != nil {
		return nil, fmt.Errorf("complete the rescue: %w", err)
	}
	r.applied = openApplied(d, r.log)
	if r.parked = r.file.Load().pending(); r.parked {
		r.log.Info("this node stays out of raft and gossip because of a rescue: see `sheep status`")
	}
	return r, nil
}

// raftCluster is the identity that raft's connections show. A parked node has none, so that it
// neither votes nor takes entries (N4).
func (r *rescuer) raftCluster() string {
	if r.parked {
		return ""
	}
	return r.n.Cluster()
}

// noGossip is the Finder of a parked node. Blank nodes must not join the cluster that it has left.
type noGossip struct{}

func (noGossip) Met() []gossip.Meta            { return nil }
func (noGossip) Addr(string) string            { return "" }
func (noGossip) Update(gossip.Meta)            {}
func (noGossip) UseKey([]byte, []string) error { return nil }
func (noGossip) Clones() []string              { return nil }
func (noGossip) Targets() []gossip.Target      { return nil }
func (noGossip) Close()                        {}

// run moves the node through the states above.
func (r *rescuer) run() {
	ctx, said := r.n.life.ctx, ""
	for r.n.Err() == nil {
		var err error
		pause := successorPoll
		switch f := r.file.Load(); {
		case f.Plan != nil:
			pause, err = rescuePoll, r.advance(ctx, f.Plan)
		case f.Successor != nil:
			err = r.followOwnSide(ctx, f.Successor)
		case r.n.Cluster() != "":
			err = errors.Join(r.rewindKeys(), r.watch(ctx), r.endDivergence())
		}
		if err != nil && ctx.Err() == nil && err.Error() != said {
			said = err.Error()
			r.log.Error("the rescue cannot continue yet", "err", err, "next", "see `sheep status`")
		}
		select {
		case <-beat.After(pause):
		case <-r.wake:
			wait.Sleep(ctx, rescuePoll) // lets the answer to the plan's sender leave first
		case <-ctx.Done():
			return
		}
	}
}

// restart ends the node's service at once, and has it start again.
func (r *rescuer) restart(why string) {
	r.n.service.fail(fmt.Errorf("%s: %w", why, ErrRestart))
}

// advance takes a survivor's next step.
func (r *rescuer) advance(ctx context.Context, plan *rescue.Plan) error {
	if r.n.Leased() {
		r.log.Info("the cluster has a quorum again: the rescue is cancelled")
		return r.cancel()
	}
	reports, err := r.collect(ctx, plan.Survivors, 0)
	if err != nil {
		return err
	}
	if rep, record := r.successor(reports); record != nil {
		if r.parked && slices.ContainsFunc(plan.Survivors, func(p rescue.Peer) bool {
			return p.UUID == r.n.UUID() && slices.Contains(record.Survivors, p.ID)
		}) {
			return r.switchTo(&raftSwitch{Cluster: rep.Cluster}, r.n.cons.End().After(record.End), plan)
		}
		return r.supersede(rep, record)
	}
	switch {
	case !r.allHave(plan, reports, false):
	case !r.parked:
		r.applied.save(r.n.Map())
		r.restart("leaving raft for a rescue")
	case r.allHave(plan, reports, true) && rescue.Founder(reports).UUID == r.n.UUID():
		return r.found(ctx, plan)
	}
	return nil
}

// allHave reports whether every survivor has saved the plan and, if left is set, has left raft.
func (r *rescuer) allHave(plan *rescue.Plan, reports []rescue.Report, left bool) bool {
	return len(reports) == len(plan.Survivors) && !slices.ContainsFunc(reports, func(rep rescue.Report) bool {
		return rep.Cluster != r.n.Cluster() || !plan.Equal(rep.Plan) || left && !rep.Left
	})
}

// found computes the rescued map from this node's log. The rescue has happened once that is saved.
func (r *rescuer) found(ctx context.Context, plan *rescue.Plan) error {
	stored, err := r.n.cons.Read()
	if err != nil {
		return fmt.Errorf("replay raft's log: %w", err)
	}
	reports, err := r.collect(ctx, plan.Survivors, stored.Index)
	if err != nil || !r.allHave(plan, reports, true) || rescue.Founder(reports).UUID != r.n.UUID() {
		return err
	}
	survey := surveyOf(stored, reports)
	if !plan.Equal(survey.Plan()) {
		return errors.New("a survivor is no longer in the cluster map: run `sheep cluster rescue --cancel` and begin again")
	}
	record := survey.Record(time.Now())
	m, err := stored.Map.Rescued(record, strings.ToLower(rand.Text()[:12]))
	if err != nil {
		return err
	}
	encoded, err := state.EncodeMap(m)
	if err != nil {
		return err
	}
	r.log.Warn("starting the rescued cluster", "cluster", m.Cluster, "survivors", plan.Addrs(), "log index", record.End.Index,
		"committed", record.Sure, "unknown layers", len(record.Layers), "next", "see `sheep status`")
	end := state.LogEnd{Term: max(stored.CurrentTerm, stored.Term) + 1, Index: m.Index}
	return r.switchTo(&raftSwitch{Cluster: m.Cluster, Map: encoded, End: end}, false, plan)
}

// switchTo decides that this node moves to another cluster. It does nothing if the node's plan
// is no longer the given one, which is nil for a node without a plan.
func (r *rescuer) switchTo(next *raftSwitch, diverged bool, plan *rescue.Plan) error {
	err := r.change(func(f *rescueFile) error {
		if f.Plan != plan || f.Switch != nil {
			return rescue.Refuse(state.Stale, "the rescue has changed meanwhile: see `sheep status`")
		}
		f.Pending, f.Switch = rescue.Pending{}, next
		if next.Back != nil {
			f.Rewind = next.Back
			f.outlive(next.Outlived)
		} else if f.Outlived = nil; f.Rewind != nil { // for a drive that is still missing
			f.Rewind = &rewind{Floor: f.Rewind.Floor}
		}
		if diverged {
			f.Diverged, f.Unmarked = true, nil
			for _, k := range r.dir.get().Disks {
				f.Unmarked = append(f.Unmarked, k.UUID)
			}
		}
		return nil
	})
	if err == nil {
		recordSwitch(r.dir.events, next, diverged)
		r.restart("moving to cluster " + next.Cluster)
	}
	return err
}

// savePlan takes a plan for the cluster with this identity.
func (r *rescuer) savePlan(cluster string, plan *rescue.Plan) error {
	r.applied.save(r.n.Map())
	err := r.change(func(f *rescueFile) error {
		switch {
		case plan == nil || !plan.Has(r.n.UUID()):
			return rescue.Refuse(state.Invalid, "the plan does not name node %s", r.n.addr)
		case cluster != r.n.Cluster() || f.Successor != nil || f.Switch != nil:
			return rescue.Refuse(state.Stale, "node %s has seen another rescue meanwhile: see `sheep status`", r.n.addr)
		case r.n.Leased():
			return r.refuseInService()
		case f.Plan == nil:
			r.log.Warn("a rescue has begun", "survivors", plan.Addrs(), "next", "see `sheep status`")
			f.Plan = plan
		case !f.Plan.Equal(plan):
			return rescue.Refuse(state.Busy, "node %s takes part in a rescue with %s: wait for it, or run `sheep cluster rescue --cancel`",
				r.n.addr, f.Plan.Addrs())
		}
		return nil
	})
	select {
	case r.wake <- struct{}{}:
	default:
	}
	return err
}

// cancel returns this node to the cluster that it belonged to.
func (r *rescuer) cancel() error {
	err := r.change(func(f *rescueFile) error {
		if f.Switch != nil {
			return rescue.Refuse(state.Stale, "node %s has joined the rescued cluster already", r.n.addr)
		}
		if f.Successor != nil {
			f.outlive(f.Successor.Time)
		}
		f.Pending = rescue.Pending{}
		return nil
	})
	if err == nil && r.parked {
		r.n.life.spawn(func() {
			wait.Sleep(r.n.life.ctx, rescuePoll) // lets the answer leave first
			r.restart("the rescue was cancelled")
		})
	}
	return err
}
