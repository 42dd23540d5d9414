package erasure

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// The surveyor decides when a primary looks after a group's shards.
//
//	takeover, change of a holder, notice, the scrub's turn          freed record
//	     │                                                               │
//	     ▼                                                               ▼
//	  census ───────────────── stripes without a record ─────────────▶ sweep
//	   ▲  │ shards are missing or surplus, or records have to be read
//	   │  ▼
//	  rebuild, the groups with the fewest spare shards first; propose the successors that are
//	  complete (rounds.go)
//
// Nothing of this is stored. A new primary finds all of it again.

const (
	surveysMax      = 8   // groups in a census at once, and as many in a sweep
	replacementsMax = 512 // in one command
	// replacePause is the time before a replacement is proposed again.
	replacePause = time.Second
	// Censuses that nothing urgent asks for take a tenth of a group's time at most.
	surveyRest = 10
)

// surveyor is what a node's groups share.
type surveyor struct {
	sweeps, censuses, rebuilders chan struct{} // a token for each that is under way
	// Bytes of lists. Rebuilds hold theirs for long, so they have their own.
	censusRoom, rebuildRoom *semaphore.Weighted

	mu      sync.Mutex // guards changes
	changes []state.HolderChange
}

func (s *surveyor) init(memoryBytes int64) {
	s.sweeps, s.censuses = make(chan struct{}, surveysMax), make(chan struct{}, surveysMax)
	s.rebuilders = make(chan struct{}, rebuildersMax)
	s.censusRoom, s.rebuildRoom = semaphore.NewWeighted(memoryBytes), semaphore.NewWeighted(memoryBytes)
}

// groupShards is what a primary knows about a group's shards.
type groupShards struct {
	turn chan struct{} // full during a census, a sweep or a rebuild

	// The turn guards these.
	dead     map[stripe.Name]*deadStripe
	salvaged map[stripe.Name]*salvaged
	troubled map[objstore.Key]bool // objects whose state no list shows; every census surveys them

	// group.mu guards the rest.
	settled uint64 // the counter in the name of the newest stripe that is not in flight any more
	dying   []dyingStripe

	// Reasons for a census. Only the first is urgent.
	surveyed uint64 // holdersDigest when the last one began; 0: it is in doubt
	again    bool
	leftOver bool // surplus shards could not be deleted
	exact    bool // all records are to be read, as in each round of the scrub
	suspects []shard.ID
	strays   []state.NodeID // other nodes that may have shards; replaced, never changed
	notices  uint64         // that have arrived

	sweep      bool
	sweepsDead bool // a stripe that no older copy needs is gone, so the sweep does not rest (E4)

	tending   bool // a goroutine of the surveyor has the group
	surveying bool // for an urgent reason
	health    Health
	work      bool // a rebuilder has something to do
	rebuild   bool // shards are part of that
	shortages []replica.Shortage
	notBefore time.Time

	digest   uint64
	digestOf *state.Map
}

// newGroupShards takes the node's count of stripes so far.
func newGroupShards(stripes uint64) groupShards {
	return groupShards{turn: make(chan struct{}, 1), settled: stripes, dead: map[stripe.Name]*deadStripe{},
		salvaged: map[stripe.Name]*salvaged{}, troubled: map[objstore.Key]bool{}}
}

// doubt asks for a census at once. The group's health is pending until then.
func (s *groupShards) doubt() { s.surveyed = 0 }

// failed has the group rest before it is surveyed again. mu is held.
func (pg *group) failed(err error) {
	pg.shards.again, pg.shards.health.Problem = true, err.Error()
	pg.rt.Board.Done(pg.rebuildTask(), err)
}

var digestSeed = maphash.MakeSeed()

// holdersDigest changes with everything in the map that may cost the group a shard, or bring one
// back. It is never 0. mu is held.
func (pg *group) holdersDigest() uint64 {
	m, s := pg.rt.Map(), &pg.shards
	if s.digestOf == m {
		return s.digest
	}
	var h maphash.Hash
	h.SetSeed(digestSeed)
	if sg := m.Group(pg.id); sg != nil {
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

// tryShards takes the group's turn if it is free.
func (pg *group) tryShards() bool {
	select {
	case pg.shards.turn <- struct{}{}:
		return true
	default:
		return false
	}
}

// takeShards waits for the group's turn.
func (pg *group) takeShards(ctx context.Context) error { return acquire(ctx, pg.shards.turn) }

func (pg *group) releaseShards() { <-pg.shards.turn }

// eachCoded calls f, with mu held, for the groups with holders of which this node is the primary.
// pg is nil until it serves.
func (svc *Service) eachCoded(f func(id state.GroupID, pg *group, st replica.State)) {
	m, self := svc.rt.Map(), svc.rt.Self()
	for _, p := range m.Pools {
		if p.Removed != nil || !p.Code.Encodes() {
			continue
		}
		for _, sg := range m.PoolGroups(p.ID) {
			if sg.Primary != self || len(sg.Holders) == 0 {
				continue
			}
			if pg := svc.served(sg.ID); pg != nil {
				pg.inspect(func(v replica.View) { f(sg.ID, pg, v.State) })
			} else {
				f(sg.ID, nil, replica.State{})
			}
		}
	}
}

// censusDue reports whether the group needs a census now. mu is held.
func (pg *group) censusDue() bool {
	s, board := &pg.shards, pg.rt.Board
	wanted := s.again && board.Ready(pg.rebuildTask()) || s.leftOver && board.Ready(pg.surplusTask())
	return pg.outdated() || wanted && !s.work && !time.Now().Before(s.notBefore)
}

// outdated reports whether the last census no longer holds. mu is held.
func (pg *group) outdated() bool { return pg.shards.surveyed != pg.holdersDigest() }

// surveyShards is the surveyor's goroutine.
func (svc *Service) surveyShards() {
	for svc.rt.Sleep(beat.Until(beat.Rest)) {
		work := false
		svc.eachCoded(func(id state.GroupID, pg *group, st replica.State) {
			if pg == nil || !st.Serves || st.Group != st.Map.Group(id) { // the group is about to get the map
				return
			}
			g := &pg.shards
			if work = work || g.work; !g.tending && len(g.turn) == 0 && (pg.sweepDue() || pg.censusDue()) {
				g.tending = true
				svc.rt.Go(pg.tendShards)
			}
		})
		if work && svc.rt.Leased() {
			svc.startRebuilders()
		}
		svc.surveyor.mu.Lock()
		changes := svc.surveyor.changes
		svc.surveyor.changes = nil
		svc.surveyor.mu.Unlock()
		for changes := range slices.Chunk(changes, replacementsMax) {
			svc.rt.Go(func() { svc.replaceHolders(changes) })
		}
	}
}

// tendShards sweeps a group and takes its census, as far as those are due.
func (pg *group) tendShards() {
	ctx, shared := pg.rt.Ctx, &pg.svc.surveyor
	step := func(slots chan struct{}, due func() bool, f func(context.Context)) {
		pg.mu.Lock()
		wanted := due()
		pg.mu.Unlock()
		if !wanted || !pg.rt.Leased() || acquire(ctx, slots) != nil {
			return
		}
		defer func() { <-slots }()
		if pg.tryShards() { // or it is being rebuilt or checked
			defer pg.releaseShards()
			f(ctx)
		}
	}
	step(shared.censuses, pg.censusDue, pg.assess)
	step(shared.sweeps, pg.sweepDue, pg.sweepIfDue)
	pg.mu.Lock()
	defer pg.mu.Unlock()
	pg.shards.tending = false
}

// assess takes a census, and keeps its result as the group's health. The caller has the group's
// turn.
func (pg *group) assess(ctx context.Context) {
	began := time.Now()
	exact := pg.beginAssessment()
	c, v, err := pg.lookAt(ctx, pg.verifySuspects(ctx) && !exact)
	if err != nil {
		pg.abandon(err)
		return
	}
	pg.publish(c, v)
	pg.mu.Lock()
	defer pg.mu.Unlock()
	g := &pg.shards
	g.work = v.rebuild || v.surplus || !v.surveyed && (exact || c.excess != 0) || c.needsAll(v)
	g.exact = g.exact && !(exact && v.surveyed)
	if !v.rebuild {
		g.shortages = nil
	}
	switch err := c.incomplete(); {
	case err != nil:
		pg.failed(err)
	case !v.rebuild:
		pg.rt.Board.Done(pg.rebuildTask(), nil)
	}
	if !v.surplus {
		pg.rt.Board.Done(pg.surplusTask(), nil)
	}
	if !g.again && !g.work {
		g.notBefore = time.Now().Add(surveyRest * time.Since(began))
	}
}

// beginAssessment takes the reasons for a census.
func (pg *group) beginAssessment() (exact bool) {
	pg.mu.Lock()
	defer pg.mu.Unlock()
	g := &pg.shards
	if pg.outdated() {
		g.surveying, g.shortages, g.notBefore = true, nil, time.Time{}
	}
	g.surveyed, g.again, g.leftOver = pg.holdersDigest(), false, false
	return g.exact
}

// lookAt takes a census. With brief, it compares summaries first.
func (pg *group) lookAt(ctx context.Context, brief bool) (*census, outlook, error) {
	if brief {
		if c, h, err := pg.compare(ctx); c != nil || err != nil {
			return c, outlook{Health: h}, err
		}
	}
	room, bytes := pg.svc.surveyor.censusRoom, pg.svc.censusBytes(pg.tenure.State())
	if err := room.Acquire(ctx, bytes); err != nil {
		return nil, outlook{}, err
	}
	defer room.Release(bytes)
	c, err := pg.list(ctx)
	if err == nil {
		err = c.surveyUnclear(ctx)
	}
	if err != nil {
		return nil, outlook{}, err
	}
	return c, c.outlook(), nil
}

// verifySuspects has holders verify the shards that readers have reported, so that their lists show
// the result. It reports whether all were good.
func (pg *group) verifySuspects(ctx context.Context) (good bool) {
	pg.mu.Lock()
	suspects := pg.shards.suspects
	pg.shards.suspects = nil
	pg.mu.Unlock()
	now, good := pg.tenure.State(), true
	for _, id := range suspects {
		if !now.Serves || now.Data == nil {
			return false
		}
		s := &survey{pg: pg, sg: now.Group}
		records, err := pg.recordsOf(now.Data, objstore.Key(id.Key))
		for _, r := range records {
			if i := int(id.Index); i < r.Code.Shards() && holder.ShardID(pg.id, r, i) == id {
				err = s.verify(ctx, r, i)
			}
		}
		if err != nil && !errors.Is(err, holder.ErrDown) {
			pg.shards.troubled[objstore.Key(id.Key)], good = true, false
		}
	}
	return good
}

// abandon ends a census that has failed.
func (pg *group) abandon(err error) {
	pg.mu.Lock()
	defer pg.mu.Unlock()
	pg.shards.work, pg.shards.rebuild = false, false
	pg.failed(err)
}

// publish makes the outlook of a census the group's health. The caller has the group's turn.
func (pg *group) publish(c *census, v outlook) {
	pg.mu.Lock()
	defer pg.mu.Unlock()
	g := &pg.shards
	if v.rebuild {
		v.Problem = g.health.Problem // of the last rebuild
	}
	g.health, g.rebuild, g.sweep = v.Health, v.rebuild, g.sweep || len(g.dead) > 0
	g.surveying = slices.ContainsFunc(c.sg.Holders, func(n state.NodeID) bool { return c.silent[n] != nil })
	if c.notices == g.notices { // otherwise a node that was empty may have reported shards since
		g.strays = slices.DeleteFunc(slices.Clone(g.strays), func(n state.NodeID) bool { return slices.Contains(c.empty, n) })
	}
}

// replaceHolders proposes replacements. Those that fail are proposed again after another census.
func (svc *Service) replaceHolders(changes []state.HolderChange) {
	res, _, err := svc.rt.Propose(&state.Command{ReplaceHolders: &state.ReplaceHolders{By: svc.rt.Self(), Changes: changes}}, 10*time.Second)
	if err = cmp.Or(err, res.Err()); err != nil {
		svc.rt.Log.Debug("replace holders of shards", "groups", len(changes), "error", err)
	}
}

// Health describes the groups with holders of which this node is the primary.
func (svc *Service) Health() (list []Health) {
	svc.eachCoded(func(id state.GroupID, pg *group, _ replica.State) {
		h := Health{Pending: true}
		if pg != nil {
			h = pg.shards.health
			h.Pending = h.Pending || pg.shards.surveying || pg.outdated()
		}
		if h.Group = id; h.Stripes == 0 {
			h.Spare = svc.rt.Map().CodeOf(id).Parity
		}
		list = append(list, h)
	})
	return list
}

// Shortages lists the nodes that have no room for shards of the groups that this node leads.
func (svc *Service) Shortages() (list []replica.Shortage) {
	svc.eachCoded(func(_ state.GroupID, pg *group, _ replica.State) {
		if pg != nil {
			list = append(list, pg.shards.shortages...)
		}
	})
	return list
}
