package holder

import (
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

// A primary learns of restarts and lost drives from the cluster map. Other reasons for a survey
// reach it as notices: a node has a corrupt shard, a read suspects one, or a node has shards of a
// group of which it is no holder.

const (
	// suspectsMax bounds the suspected shards of a group. Reads report the others again.
	suspectsMax = 64
	// strayPause is the longest time between two scans for shards that do not belong here.
	strayPause = 30 * time.Second
	// noticesMax is how many notices are under way at once.
	noticesMax = 8
)

// notices are those that no primary has acknowledged yet.
type notices struct {
	mu      sync.Mutex
	waiting map[state.GroupID][]shard.ID // with the suspects
}

func (n *notices) add(group state.GroupID, suspects ...shard.ID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waiting == nil {
		n.waiting = map[state.GroupID][]shard.ID{}
	}
	n.waiting[group] = AddSuspects(n.waiting[group], suspects)
}

func (n *notices) take() map[state.GroupID][]shard.ID {
	n.mu.Lock()
	defer n.mu.Unlock()
	waiting := n.waiting
	n.waiting = nil
	return waiting
}

// AddSuspects appends the shards that a list lacks, up to a bound.
func AddSuspects(list, more []shard.ID) []shard.ID {
	for _, id := range more {
		if len(list) < suspectsMax && !slices.Contains(list, id) {
			list = append(list, id)
		}
	}
	return list
}

// Suspect has the group's primary verify a shard on any node, and rebuild it if necessary.
func (h *Holder) Suspect(id shard.ID) { h.notices.add(state.GroupID(id.Group), id) }

// Announce has the primaries list their shards again, if a drive that has returned holds any. The
// map shows that drive before it can be read.
func (h *Holder) Announce(s *objstore.Store) {
	for id := range s.Shards().Usage() {
		h.notices.add(state.GroupID(id))
	}
}

// sendNotices is the goroutine that finds stray shards, and delivers notices.
func (h *Holder) sendNotices() {
	var seen *state.Map
	var scanned time.Time
	var strays map[state.GroupID]strayAt
	for wait.Sleep(h.ctx, beat.Until(beat.Rest)) == nil {
		m := h.node.Map()
		h.tendFolders(m)
		if m != seen || time.Since(scanned) >= strayPause {
			h.DeleteGroups(m.GroupRemoved) // R31
			seen, scanned, strays = m, time.Now(), h.findStrays(m, strays)
		}
		var senders errgroup.Group
		senders.SetLimit(noticesMax)
		for id, suspects := range h.notices.take() {
			if sg := m.Group(id); sg != nil {
				senders.Go(func() error {
					if !h.node.Notify(sg, suspects) {
						h.notices.add(id, suspects...)
					}
					return nil
				})
			}
		}
		senders.Wait()
	}
}

// strayAt is the state of a group and of this node in which the primary was told of stray shards.
type strayAt struct{ term, holdersAt, inc uint64 }

// findStrays adds notices for the groups of which this node has shards, but is neither a holder nor
// a successor. It keeps those shards until the primary deletes them: after a rescue or a forced
// recovery they may be the only ones.
func (h *Holder) findStrays(m *state.Map, told map[state.GroupID]strayAt) map[state.GroupID]strayAt {
	strays := map[state.GroupID]strayAt{}
	for _, s := range h.node.Stores() {
		for id := range s.Shards().Usage() {
			sg := m.Group(state.GroupID(id))
			if sg == nil || sg.HoldsShards(h.node.Self().Node) {
				continue
			}
			if strays[sg.ID] = (strayAt{sg.Term, sg.HoldersAt, h.node.Self().Inc}); strays[sg.ID] != told[sg.ID] {
				h.notices.add(sg.ID)
			}
		}
	}
	return strays
}
