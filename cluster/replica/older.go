package replica

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// oldMax is how many older copies go at once. The disk says afterwards whether that was enough.
const oldMax = 16

// DeleteOld makes room on a disk that is nearly full: some of the older copies that this node keeps
// there (state.Group.Old) go, of groups that have enough others.
func (e *Engine) DeleteOld(ctx context.Context, s *objstore.Store) {
	self, m := e.self(), e.agreed()
	change := &state.SyncChange{By: self}
	for _, id := range e.GroupsOn(s) {
		g := m.Group(id)
		if g == nil || !g.KeepsOld(self.Node) || isTarget(g.Target, self.Node) || !m.Spares(g) {
			continue
		}
		change.Changes = append(change.Changes, state.SetChange{Group: id, Term: g.Term, To: state.NoNode, NoOld: true})
		if len(change.Changes) == oldMax {
			break
		}
	}
	if len(change.Changes) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	res, err := e.cfg.Propose(ctx, &state.Command{ID: rand.Text(), Time: time.Now(), Sync: change})
	if err == nil {
		err = res.Err()
	}
	if err == nil {
		err = e.waitApplied(ctx, res.Index)
	}
	if err != nil {
		e.log.Debug("free space on a drive that is nearly full", "error", err)
		return
	}
	for range change.Changes {
		e.log.summed(slog.LevelInfo, "deleting outdated copies, because their drive is nearly full")
	}
}
