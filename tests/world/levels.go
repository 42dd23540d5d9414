package world

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// ClaimLevel has all nodes claim in gossip that they can do no more than this level, as those of an
// older release. A cluster that is formatted meanwhile begins at that level. 0 ends the claim.
func (w *World) ClaimLevel(level int) {
	w.hub.mu.Lock()
	defer w.hub.mu.Unlock()
	w.hub.level = level
}

// Raise raises the cluster to a level that may be below the newest, as `sheep cluster upgrade` of
// an older release does. It fails if a node restarts meanwhile.
func (w *World) Raise(level int) error {
	raise := &state.Raise{Level: level}
	for _, n := range w.Map().Nodes {
		if !n.Removed {
			raise.Members = append(raise.Members, state.Member{Node: n.ID, Inc: n.Inc})
		}
	}
	_, err := w.Try(20*time.Second, &state.Command{Raise: raise})
	return err
}
