package erasure

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

// This file is what replication tells a group and asks of it: the methods of replica.Coder, but for
// Check and Dropping. The group's lock in replication is held.

func (pg *group) Note(en *objstore.Entry) {
	if en.Kind == objstore.KindNoop || en.Kind == objstore.KindEncoded || en.Vid == objstore.RecordVid {
		return
	}
	pg.mu.Lock()
	defer pg.mu.Unlock()
	pg.encoding.attempt.note(en)
	pg.encoding.mark(en.Key, pendingObject{shrank: en.Kind != objstore.KindWrite})
}

func (pg *group) Rested(key objstore.Key) {
	pg.mu.Lock()
	defer pg.mu.Unlock()
	pg.encoding.mark(key, pendingObject{arrived: true})
}

func (pg *group) Interrupt(key objstore.Key) {
	pg.mu.Lock()
	defer pg.mu.Unlock()
	if a := pg.encoding.attempt; a != nil && a.key == key {
		a.void = true
	}
}

func (pg *group) Notice(sg *state.Group, from state.NodeID, suspects []shard.ID) {
	pg.mu.Lock()
	defer pg.mu.Unlock()
	s := &pg.shards
	s.suspects, s.again = holder.AddSuspects(s.suspects, suspects), true
	s.notices++
	switch holds := sg.HoldsShards(from); {
	case holds && len(suspects) == 0: // it has a corrupt shard, or a drive again
		s.doubt()
	case !holds && !slices.Contains(s.strays, from):
		s.strays = append(slices.Clone(s.strays), from)
	}
}

func (pg *group) Status() replica.CoderStatus {
	pg.mu.Lock()
	defer pg.mu.Unlock()
	c := pg.encoding
	return replica.CoderStatus{Encoding: c.running, FreesSoon: !c.failed && (c.soon || c.shrank || c.running),
		Unreadable: pg.shards.health.Unreadable > 0}
}
