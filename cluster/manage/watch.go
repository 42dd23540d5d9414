package manage

import (
	"context"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// The cluster continues a drain, a recovery or the removal of a drive by itself. There are no jobs
// to keep track of: an Await operation derives the progress from the cluster's state. So any number
// of callers can watch, and can start again after an interruption.

// watchEvery bounds the load of a watcher: during a recovery the map changes all the time.
const watchEvery = 250 * time.Millisecond

// watch calls done with the current map and with later ones, until it returns true or an error. The
// maps may lack all VDIs.
func (m *Manager) watch(ctx context.Context, done func(*state.Map) (bool, error)) error {
	now, err := m.Cluster.Family(ctx, "")
	for ; err == nil; now, err = m.Cluster.FamilyAfter(ctx, "", now.Index) {
		if !now.Formatted() {
			return state.ErrUnformatted
		}
		if ok, err := done(now); ok || err != nil {
			return err
		}
		wait.Sleep(ctx, watchEvery) // the next request fails if ctx has ended
	}
	return err
}

// done proposes a command, and does not wait for a map that shows it: the command may have removed
// the caller, or the node that the caller is connected to.
func (m *Manager) done(ctx context.Context, cmd state.Command) (Done, error) {
	_, err := m.Do(ctx, cmd)
	return Done{OK: err == nil}, err
}
