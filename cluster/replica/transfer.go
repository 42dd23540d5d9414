package replica

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// transfersMax bounds the groups that a node works on at once. Most of them wait for a sync or
	// for raft; copiersMax of them copy.
	transfersMax = 32

	transferPause = 2 * beat.Base // between two looks for work
	transferRetry = time.Second   // after an attempt that failed
	transferFull  = time.Minute   // after an attempt that found no room
)

// transferrer takes families to the pools that the map names for them (R25). It works on the old
// groups that this node leads. All progress is in the map, so the next primary goes on from there.
type transferrer struct {
	e       *Engine
	busy    sync.Map      // the GroupIDs that a goroutine works on
	workers chan struct{} // transfersMax
	copiers chan struct{} // copiersMax
	reports chan stepReport
	tries   atomic.Uint64
}

// stepReport is a step that waits for raft.
type stepReport struct {
	step    state.TransferStep
	decided chan struct{}
}

// transfer is the transferrer's goroutine.
func (e *Engine) transfer() {
	x := &transferrer{e: e, workers: make(chan struct{}, transfersMax), copiers: make(chan struct{}, copiersMax), reports: make(chan stepReport, transfersMax)}
	e.wg.Go(x.propose)
	for e.rest(beat.Until(transferPause)) {
		m := e.agreed()
		for _, t := range m.Transfers {
			for i, sg := range m.PoolGroups(t.From) {
				if sg.Primary == e.self() && !t.Freed.Has(i) {
					x.start(sg.ID)
				}
			}
		}
	}
}

// start has a goroutine work on a group, unless one does. It waits while there are too many.
func (x *transferrer) start(id state.GroupID) {
	if _, busy := x.busy.LoadOrStore(id, nil); busy {
		return
	}
	x.workers <- struct{}{}
	x.e.wg.Go(func() {
		defer x.busy.Delete(id)
		var err error
		for _, t := range x.e.agreed().Transfers {
			if l := x.e.group(id).served(); l != nil && t.From == id.Pool() {
				err = errors.Join(err, x.advance(l, t))
			}
		}
		<-x.workers
		if err == nil || x.e.ctx.Err() != nil {
			return
		}
		x.e.log.sparsely("retrying a change of the number of copies", x.e.self().Node, id, err)
		x.backOff(id, err)
	})
}

// backOff rests after a failure. Without room it rests long, unless a disk is deleted, a
// transfer turns back, or a new group gets other nodes meanwhile.
func (x *transferrer) backOff(id state.GroupID, err error) {
	was, end := x.e.agreed(), time.Now().Add(transferFull)
	for x.e.rest(transferRetry) {
		now := x.e.agreed()
		if !isNoSpace(err) || time.Now().After(end) || !sameVDIs(was.VDIs, now.VDIs) || redirected(was, now, id) {
			return
		}
	}
}

// redirected reports whether a group to which id transfers a family has other members than before.
func redirected(was, now *state.Map, id state.GroupID) bool {
	return slices.ContainsFunc(now.Transfers, func(t *state.Transfer) bool {
		to := state.NewGroupID(t.To, id.Index())
		a, b := was.Group(to), now.Group(to)
		return t.From == id.Pool() && a != nil && b != nil && !slices.Equal(a.InSync, b.InSync)
	})
}

// advance takes the steps of a transfer that are left for an old group.
func (x *transferrer) advance(l *leading, t *state.Transfer) error {
	i := l.id.Index()
	if err := x.copyAndSwitch(l, t); err != nil {
		return err
	}
	if now := current(x.e.agreed(), t); now == nil || !now.Switched.Has(i) || now.Freed.Has(i) {
		return nil
	}
	stillOld := func() bool { return current(x.e.agreed(), t) != nil }
	if err := l.dropFamily(x.e.ctx, t.Root, stillOld); err != nil {
		return err
	}
	if err := l.makeDurable(x.e.ctx); err != nil {
		return err
	}
	return x.report(state.TransferStep{Transfer: t.ID, Index: i, Freed: true})
}

// current is a transfer as m has it; nil if it has ended or turned back.
func current(m *state.Map, t *state.Transfer) *state.Transfer {
	if now := m.TransferOf(t.Root); now != nil && now.ID == t.ID {
		return now
	}
	return nil
}

// owed says that a client of the family may have writes to send again to a group (R17).
func owed(m *state.Map, root uint32, sg *state.Group) bool {
	return slices.ContainsFunc(m.Sessions, func(s *state.Session) bool {
		return !s.Read && sg.ResumedAt > s.Replayed && m.VDI(s.Vid).Root == root
	})
}

// report returns when raft has decided a step, and all groups here go by the outcome. It fails only
// when the engine ends.
func (x *transferrer) report(step state.TransferStep) error {
	r := stepReport{step, make(chan struct{})}
	select {
	case x.reports <- r:
	case <-x.e.ctx.Done():
	}
	select {
	case <-r.decided:
		return nil
	case <-x.e.ctx.Done():
		return x.e.ctx.Err()
	}
}

// propose puts all steps that wait into one command.
func (x *transferrer) propose() {
	for {
		var list []stepReport
		select {
		case r := <-x.reports:
			list = append(list, r)
		case <-x.e.ctx.Done():
			return
		}
		for len(x.reports) > 0 {
			list = append(list, <-x.reports)
		}
		cmd := &state.Command{ID: rand.Text(), Time: time.Now(), Transferred: &state.Transferred{}}
		for _, r := range list {
			cmd.Transferred.Steps = append(cmd.Transferred.Steps, r.step)
		}
		for !x.decide(cmd) {
			if !x.e.rest(tickInterval) {
				return
			}
		}
		for _, r := range list {
			close(r.decided)
		}
	}
}

// decide says whether the command is applied here.
func (x *transferrer) decide(cmd *state.Command) bool {
	ctx, cancel := context.WithTimeout(x.e.ctx, 5*time.Second)
	defer cancel()
	res, err := x.e.cfg.Propose(ctx, cmd)
	return err == nil && res.Err() == nil && x.e.waitApplied(ctx, res.Index) == nil
}
