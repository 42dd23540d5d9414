package client

import (
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// After a rescue a client may continue only if the rescued history includes every map that it has
// used (state.Map.Continues). Otherwise its guests have seen data or snapshots that no longer
// exist, and to continue would hide that from them.
//
// The rescue may have been a mistake, though. So the client gives up only when no node of its own
// history is left that serves or waits for a quorum (N6).

// leftBehind is the reason why a Watcher cannot follow a rescued cluster.
type leftBehind struct{ error }

var errRestored = errors.New("the cluster lacks changes that this program has seen, as after a restore of its nodes from old images")

// crossTo decides whether the Watcher may move from its map to one that a node has sent.
func (w *Watcher) crossTo(old, m *state.Map) error {
	if m.Cluster == old.Cluster {
		if !m.History().Conflicts(old.History()) {
			return nil
		}
		// It cannot wait for its own history to return: restored primaries use the same terms, and
		// would answer its requests with old data.
		w.abandon(errRestored)
		return errRestored
	}
	r := state.RescueFrom(m.Rescues, old.Cluster)
	if r == nil {
		return fmt.Errorf("it belongs to cluster %q, not to %s", m.Cluster, old.Cluster)
	}
	if m.Continues(old) {
		w.log.Warn("the cluster was rescued: continuing with the surviving nodes", "cluster", m.Cluster, "next", "see `sheep status`")
		return nil
	}
	return leftBehind{fmt.Errorf("the cluster was rescued at %s from a state that lacks what this program has seen (map %d, here %d)",
		r.Time.Local().Format(time.DateTime), r.Sure, old.Index)}
}

// abandon ends the Watcher, whose history no longer exists.
func (w *Watcher) abandon(why error) {
	err := fmt.Errorf("%w: restart this program and its guests: %w", why, syscall.EIO)
	if w.abandoned.CompareAndSwap(nil, &err) {
		w.log.Error("all requests fail from now on", "why", err, "next", "restart this program, and check its guests' file systems")
		w.closed.Do(func() { close(w.ended) })
		w.notify()
	}
}

// Abandoned is an error once the Watcher has stopped because the cluster gave up the history that
// it followed. A Client on this Watcher then fails all requests with that error.
func (w *Watcher) Abandoned() error {
	if err := w.abandoned.Load(); err != nil {
		return *err
	}
	return nil
}

// endIfAbandoned runs in the tender, for which closeWith waits. It is no option of Config, because
// a program that forgot the option would keep running on an abandoned history.
func (c *Client) endIfAbandoned() {
	if w, ok := c.cfg.Maps.(*Watcher); ok && w.Abandoned() != nil {
		go c.closeWith(w.Abandoned())
	}
}
