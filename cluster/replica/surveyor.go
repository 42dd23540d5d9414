package replica

import (
	"context"
	"crypto/rand"
	"errors"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// The surveyor decides when a primary looks after a group's shards.
//
//	takeover, change of a holder, notice, freed record, the scrub's turn
//	     │
//	     ▼
//	  survey ──▶ sweep ──▶ propose the successors that are complete
//	   ▲  │ shards are missing
//	   │  ▼
//	  rebuild, the groups with the fewest spare shards first (rebuild.go)
//
// Nothing of this is stored. A new primary finds all of it again.

const (
	surveysMax      = 8   // at once
	replacementsMax = 512 // in one command
	// After a failure a group rests, twice as long each time.
	shardRetryMin = time.Second
	shardRetryMax = time.Minute
	// Surveys that nothing urgent asks for take a tenth of a group's time at most.
	surveyRest = 10
)

// groupShards is what a primary knows about a group's shards. The group's mu guards it.
type groupShards struct {
	turn     chan struct{}             // full while a survey is made or acted on
	salvaged map[stripe.Name]*salvaged // the turn guards it

	// Reasons for a survey. Only the first is urgent.
	surveyed   uint64 // holdersDigest when the last survey began; 0: it is in doubt
	again      bool
	sweep      bool
	sweepWaits bool // until the group has all its copies
	suspects   []shard.ID
	strays     []state.NodeID // other nodes that may have shards; replaced, never changed

	surveying bool // for an urgent reason
	health    ShardHealth
	rebuild   bool // has work to do
	shortages []Shortage
	notBefore time.Time
	retry     time.Duration

	digest   uint64
	digestOf *state.Map
}

// doubt asks for a survey at once. The group's health is pending until then.
func (s *groupShards) doubt() { s.surveyed = 0 }

// failed has the group rest before it is surveyed again.
func (s *groupShards) failed(err error) {
	s.retry = min(max(2*s.retry, shardRetryMin), shardRetryMax)
	s.again, s.notBefore, s.health.Problem = true, time.Now().Add(s.retry), err.Error()
}

var digestSeed = maphash.MakeSeed()

// holdersDigest changes with everything in the map that may cost the group a shard, or bring one
// back. It is never 0. mu is held.
func (l *leading) holdersDigest() uint64 {
	m, s := l.e.agreed(), &l.shards
	if s.digestOf == m {
		return s.digest
	}
	var h maphash.Hash
	h.SetSeed(digestSeed)
	if sg := m.Group(l.id); sg != nil {
		maphash.WriteComparable(&h, [2]uint64{sg.HoldersAt, sg.GaveUp})
		for _, id := range slices.Concat(sg.Holders, sg.NextHolders) {
			if n := m.Node(id); n != nil && m.InService(m.Current(id)) {
				maphash.WriteComparable(&h, n.Inc)
				for _, d := range n.Disks {
					h.WriteString(d.UUID)
				}
			}
		}
	}
	s.digest, s.digestOf = h.Sum64()|1, m
	return s.digest
}

// turnOfShards returns the token that orders the work on a group's shards. mu is held.
func (l *leading) turnOfShards() chan struct{} {
	if l.shards.turn == nil {
		l.shards.turn = make(chan struct{}, 1)
	}
	return l.shards.turn
}

// tryShards takes the group's turn if it is free. mu is held.
func (l *leading) tryShards() bool {
	select {
	case l.turnOfShards() <- struct{}{}:
		return true
	default:
		return false
	}
}

// takeShards waits for the group's turn. Without turns, a survey could take the shards that a
// sweep has just deleted for missing ones.
func (l *leading) takeShards(ctx context.Context) error {
	l.mu.Lock()
	turn := l.turnOfShards()
	l.mu.Unlock()
	select {
	case turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l *leading) releaseShards() { <-l.shards.turn }

// eachCoded calls f, with mu held, for the groups with holders of which this node is the primary.
// l is nil until it serves.
func (e *Engine) eachCoded(f func(id state.GroupID, l *leading)) {
	m, self := e.agreed(), e.self()
	for _, p := range m.Pools {
		if p.Removed != nil || !p.Code.Encodes() {
			continue
		}
		for _, sg := range m.PoolGroups(p.ID) {
			if sg.Primary != self || len(sg.Holders) == 0 {
				continue
			}
			g := e.group(sg.ID)
			g.mu.Lock()
			if g.leading.serves() {
				f(g.id, g.leading)
			} else {
				f(g.id, nil)
			}
			g.mu.Unlock()
		}
	}
}

// surveyDue reports whether the group needs a survey now. mu is held.
func (l *leading) surveyDue(now time.Time) bool {
	s, m := &l.shards, l.e.agreed()
	if l.agree != m.Group(l.id) { // the group is about to get the map
		return false
	}
	return s.surveyed != l.holdersDigest() ||
		!now.Before(s.notBefore) && (s.again || s.sweep && !s.sweepWaits || s.sweepWaits && m.HasAllCopies(l.agree))
}

// surveyShards is the surveyor's goroutine.
func (e *Engine) surveyShards() {
	for e.rest(beat.Until(beat.Rest)) {
		var due []*leading
		work, now := false, time.Now()
		e.eachCoded(func(_ state.GroupID, l *leading) {
			if l != nil && l.surveyDue(now) {
				due = append(due, l)
			}
			work = work || l != nil && l.shards.rebuild
		})
		if len(due) == 0 && !work || !e.cfg.Leased() {
			continue
		}
		var mu sync.Mutex
		var changes []state.HolderChange
		var surveys errgroup.Group
		surveys.SetLimit(surveysMax)
		for _, l := range due {
			surveys.Go(func() error {
				change := l.tendShards()
				mu.Lock()
				defer mu.Unlock()
				if change != nil {
					changes = append(changes, *change)
				}
				if time.Since(now) > beat.Rest { // rebuilds do not wait for a long round
					now = time.Now()
					e.startRebuilders()
				}
				return nil
			})
		}
		surveys.Wait()
		e.startRebuilders()
		for changes := range slices.Chunk(changes, replacementsMax) {
			e.replaceHolders(changes)
		}
	}
}

// tendShards surveys and sweeps a group, unless it is being rebuilt or checked. It returns the
// replacement of holders that is due.
func (l *leading) tendShards() *state.HolderChange {
	l.mu.Lock()
	free := l.tryShards()
	l.mu.Unlock()
	if !free {
		return nil
	}
	defer l.releaseShards()
	ctx, began := l.e.ctx, time.Now() // reading the records of a large group takes its time
	s, err := l.recordedSurvey(ctx)
	if err != nil {
		return nil
	}
	change, err := s.replacement(ctx)
	swept := s.sweep(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	g := &l.shards
	if g.sweepWaits = errors.Is(swept, errSweepWaits); g.sweepWaits {
		swept = nil
	}
	g.strays = slices.DeleteFunc(slices.Clone(g.strays), func(n state.NodeID) bool { return s.lists[n] != nil && len(s.lists[n].good) == 0 })
	switch err = errors.Join(err, swept); {
	case err != nil:
		g.failed(err)
	case change != nil: // raft may refuse it
		g.again, g.notBefore = true, time.Now().Add(shardRetryMin)
	case !g.again && !g.rebuild:
		g.sweep = g.sweep || s.verified >= surplusMax
		g.retry, g.notBefore = 0, time.Now().Add(surveyRest*time.Since(began))
	}
	return change
}

// recordedSurvey makes a survey, and keeps its result as the group's health. The caller has the
// group's turn.
func (l *leading) recordedSurvey(ctx context.Context) (*survey, error) {
	g := &l.shards
	l.mu.Lock()
	digest := l.holdersDigest()
	if g.surveyed != digest {
		g.surveying, g.retry, g.shortages, g.notBefore = true, 0, nil, time.Time{}
	}
	g.surveyed, g.again, g.sweep = digest, false, false
	l.mu.Unlock()
	s, err := l.survey(ctx)
	var health ShardHealth
	var work bool
	if err == nil {
		health, work = s.health()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		g.rebuild = false
		g.failed(err)
		return nil, err
	}
	if work {
		health.Problem = g.health.Problem // of the last rebuild
	} else {
		g.shortages = nil
	}
	g.health, g.rebuild = health, work
	g.surveying = slices.ContainsFunc(s.sg.Holders, func(n state.NodeID) bool { return s.silent[n] != nil })
	if err := s.incomplete(); err != nil {
		g.failed(err)
	}
	return s, nil
}

// replaceHolders proposes replacements. Those that fail are proposed again after another survey.
func (e *Engine) replaceHolders(changes []state.HolderChange) {
	ctx, cancel := context.WithTimeout(e.ctx, 10*time.Second)
	defer cancel()
	res, err := e.cfg.Propose(ctx, &state.Command{ID: rand.Text(), Time: time.Now(), ReplaceHolders: &state.ReplaceHolders{By: e.self(), Changes: changes}})
	if err == nil {
		err = errors.Join(res.Err(), e.waitApplied(ctx, res.Index))
	}
	if err != nil {
		e.log.Debug("replace holders of shards", "groups", len(changes), "error", err)
	}
}

// ShardHealth describes the groups with holders of which this node is the primary.
func (e *Engine) ShardHealth() (list []ShardHealth) {
	e.eachCoded(func(id state.GroupID, l *leading) {
		h := ShardHealth{Pending: true}
		if l != nil {
			h = l.shards.health
			h.Pending = h.Pending || l.shards.surveying || l.shards.surveyed != l.holdersDigest()
		}
		if h.Group = id; h.Stripes == 0 {
			h.Spare = e.agreed().CodeOf(id).Parity
		}
		list = append(list, h)
	})
	return list
}
