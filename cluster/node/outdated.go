package node

import (
	"context"
	"fmt"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// In a cluster below state.OldestLevel, a node takes part in raft and answers the admin API. It
// does not register, so it gets no lease, and its engine gets no map. It writes nothing that an
// older program cannot read, until a person has the level raised.

// Outdated reports that the node waits for its cluster's level to be raised. The map alone does
// not show that: a node that replays or fetches raft's log passes through old maps.
func (n *Node) Outdated() bool {
	if !n.joiner.hadLatest.Load() || !n.Map().Outdated() {
		return false
	}
	leader, _ := n.cons.Leader()
	return leader != ""
}

// levelServed reports whether the node may register, as far as the cluster's level goes. If so,
// the directory is closed to programs below that level, and the stores know it.
func (j *joiner) levelServed() (bool, error) {
	if j.dir.get().Format >= state.OldestLevel && !j.Map().Outdated() {
		return true, nil
	}
	if !j.hadLatest.Load() && !j.awaitLatest() {
		return false, nil
	}
	m := j.Map()
	if !m.Formatted() || m.Outdated() {
		return !m.Formatted(), nil
	}
	if err := j.dir.change(func(id *identity) { id.Format = max(id.Format, m.Level()) }); err != nil {
		return false, fmt.Errorf("save the cluster's level: %w", err)
	}
	j.tellStoresLevel()
	return true, nil
}

// awaitLatest reports whether the node's map has caught up with the leader's.
func (j *joiner) awaitLatest() bool {
	ctx, cancel := context.WithTimeout(j.life.ctx, j.cons.Allow(joinTimeout))
	defer cancel()
	index, err := j.latest(ctx)
	if err != nil || j.cons.WaitApplied(ctx, index) != nil {
		return false
	}
	j.hadLatest.Store(true)
	if m := j.Map(); m.Outdated() {
		j.log.Warn("this node does not serve: the cluster's level is too old for its program", "level", m.Level(), "next", health.ForOldLevel)
	}
	return true
}

func (j *joiner) tellStoresLevel() {
	for _, st := range j.stores.all() {
		st.SetLevel(j.dir.get().Format) // not the map's level: older programs must be locked out first
	}
}

// firstLevel is the level of a new cluster: the newest that all nodes support.
func (j *joiner) firstLevel() (int, error) {
	level := state.NewestLevel
	var tooOld []string
	for _, m := range j.gossip.Met() {
		if m.Level >= state.OldestLevel {
			level = min(level, m.Level)
		} else if !m.Gone {
			tooOld = append(tooOld, m.Addr)
		}
	}
	if len(tooOld) > 0 {
		return 0, &state.Error{Code: state.Wrong, Text: "the program is too old on " + strings.Join(tooOld, ", ") + ": install this release there, or stop the node"}
	}
	return level, nil
}
