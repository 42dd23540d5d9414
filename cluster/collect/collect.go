package collect

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	// idlePause is how long the collector sleeps when it has nothing to do, and busyPause how long
	// between two rounds of work.
	idlePause = 500 * time.Millisecond
	busyPause = 20 * time.Millisecond
	// roundMax is about how long a round frees. The next one includes what was deleted meanwhile.
	roundMax = time.Second
	// defaultSpeed is how many objects a second are freed unless Settings.CollectSpeed is set.
	defaultSpeed = 4096

	proposeTimeout = 10 * time.Second
)

// collector is what the collector's goroutine remembers between rounds.
type collector struct {
	rt        *replica.Runtime
	progress  map[state.GroupID]progress
	swept     map[state.GroupID]uint64      // under which grant the group's orphans were freed
	hadRoom   map[*objstore.Store]time.Time // when the drive last needed no trash purged
	estimated time.Time                     // no gain of a purge is estimated before
	nextFree  time.Time                     // when the next object may be freed
	first     int                           // the group that begins the next round
	short     shortSpell
}

// progress is what the collector knows of a group during one tenure.
type progress struct {
	tenure *replica.Tenure
	lsn    uint64       // of the newest entry that may have freed something
	key    objstore.Key // where the next round continues
}

// round brings the deleted VDIs of one pool forward.
type round struct {
	m       *state.Map
	steps   []step
	places  map[objstore.Vid]int   // in steps, by the layer that goes
	objects map[objstore.Vid]int64 // how many each layer has in our groups
	groups  []*group
	busy    map[objstore.Vid]bool // VDIs that some of our groups hold
	bytes   int64                 // what they hold
	end     time.Time             // nothing is freed any more
}

// step is a state.CollectStep, or with down the merge of Into down into the base VDI.
type step struct {
	VDI, Into *state.VDI
	down      bool
}

// goes is the VDI whose tables the step removes.
func (s step) goes() *state.VDI {
	if s.down {
		return s.Into
	}
	return s.VDI
}

// reported says that a group has reported a step as done.
func (r *round) reported(s step, id state.GroupID) bool {
	if s.down {
		return state.KeptBase{VDI: s.VDI, Heir: s.Into}.MergedIn(id)
	}
	return r.m.CollectedIn(s.VDI, id)
}

// group is a group that has yet to report deleted VDIs.
type group struct {
	tenure *replica.Tenure
	sg     *state.Group
	data   *objstore.Group
	rests  bool                               // its last attempt has failed (H5)
	holds  bool                               // some of them have tables here
	frees  []objstore.Entry                   // the entries that free those, without an object
	layers map[objstore.Vid][]objstore.VidGen // their layers, by the root of their family
	clean  bool                               // all that was freed before this round is durable
}

// Start starts the collector of a node.
func Start(rt *replica.Runtime) {
	c := &collector{rt: rt, progress: map[state.GroupID]progress{}, swept: map[state.GroupID]uint64{},
		hadRoom: map[*objstore.Store]time.Time{}}
	rt.Go(c.loop)
}

func (c *collector) loop() {
	for pause := idlePause; c.rt.Sleep(beat.Until(pause)); {
		pause = idlePause
		m, bytes := c.rt.Map(), int64(0)
		c.freeOrphans(m)
		c.yieldTrash(m)
		c.yieldHistory(m)
		bases := m.Bases()
		c.releaseBases(m, bases)
		for pool, r := range roundsOf(m, bases) {
			if c.run(pool, r) {
				pause = busyPause
			}
			bytes += r.bytes
		}
		c.rt.Stats.CollectBytes.Store(bytes)
	}
}

// roundsOf sorts all that is to be done by pool.
func roundsOf(m *state.Map, bases []state.KeptBase) map[uint16]*round {
	pools := map[uint16]*round{}
	add := func(s step) {
		r := pools[s.VDI.Pool]
		if r == nil {
			r = &round{m: m, places: map[objstore.Vid]int{}, objects: map[objstore.Vid]int64{}, busy: map[objstore.Vid]bool{}}
			pools[s.VDI.Pool] = r
		}
		r.places[s.goes().Vid] = len(r.steps)
		r.steps = append(r.steps, s)
	}
	for _, s := range m.CollectSteps() {
		add(step{VDI: s.VDI, Into: s.Into})
	}
	for _, b := range bases {
		if b.Work == state.BaseMerge {
			add(step{VDI: b.VDI, Into: b.Heir, down: true})
		}
	}
	return pools
}

// run makes a round and reports whether it made progress.
func (c *collector) run(pool uint16, r *round) bool {
	for _, sg := range r.m.PoolGroups(pool) {
		if sg.Primary == c.rt.Self() && r.owes(sg.ID) {
			c.scan(r, sg)
		}
	}
	if c.keepBases(r) {
		return c.rt.Board.Ready(taskOf(health.NoGroup)) // unless the proposal has failed
	}
	var flush []*replica.Tenure
	for _, g := range r.groups {
		g.rests = !c.rt.Board.Ready(taskOf(g.sg.ID))
		if g.holds && !g.rests || !c.isClean(g.tenure) { // what hides blocks must be durable first
			flush = append(flush, g.tenure)
		}
	}
	replica.FlushAll(c.rt.Ctx, flush)
	for _, g := range r.groups {
		g.clean = c.isClean(g.tenure)
	}
	r.end = time.Now().Add(roundMax)
	advanced := false
	for i := range r.groups {
		at := (c.first + i) % len(r.groups)
		g := r.groups[at]
		if !g.holds || g.rests {
			continue
		}
		if time.Now().After(r.end) {
			c.first = at
			break
		}
		switch freed, err := c.free(r, g); {
		case freed: // an obstacle that lasts shows in the next round
			advanced = true
			c.rt.Board.Done(taskOf(g.sg.ID), nil)
		case err != nil:
			c.rt.Board.Done(taskOf(g.sg.ID), err)
		}
	}
	advanced = c.reportMerged(r) || advanced
	return c.report(r) || advanced
}

// taskOf is the collector's work in a group. That of health.NoGroup is its reports to the cluster.
func taskOf(id state.GroupID) stall.Task { return stall.Task{Job: health.Collector, Group: id} }

var (
	errRoundOver = errors.New("the round is over")
	errHidden    = errors.New("an object that holds deleted data cannot be read")
)

// owes says that a group has not reported all that is deleted.
func (r *round) owes(id state.GroupID) bool {
	return slices.ContainsFunc(r.steps, func(s step) bool { return !r.reported(s, id) })
}

// open returns a group and what each VDI uses there; nil: nothing can be freed there now.
func (c *collector) open(sg *state.Group) (g *group, used map[objstore.Vid]objstore.Usage) {
	t := c.rt.Tenure(sg.ID)
	if t == nil {
		return nil, nil
	}
	t.Inspect(func(v replica.View) { // a copy that moves to another drive meanwhile looks empty
		if !v.Serves || v.Group != sg || v.Low {
			return
		}
		if c.progress[sg.ID].tenure != t { // the previous primary may have freed something just now
			c.progress[sg.ID] = progress{tenure: t, lsn: v.Last}
		}
		g, used = &group{tenure: t, sg: sg, data: v.Data}, maps.Collect(v.Data.UsedAll)
	})
	return g, used
}

// scan finds what a group holds of the deleted VDIs.
func (c *collector) scan(r *round, sg *state.Group) {
	g, used := c.open(sg)
	if g == nil {
		return
	}
	g.layers = map[objstore.Vid][]objstore.VidGen{}
	for vid, u := range used {
		r.objects[vid] += u.Objects
		if i, ok := r.places[vid]; ok {
			g.holds, r.busy[vid] = true, true
			g.frees = append(g.frees, entryOf(r.steps[i], 0))
			v := r.steps[i].goes()
			g.layers[v.Root] = append(g.layers[v.Root], objstore.VidGen{Vid: v.Vid, Gen: v.Gen})
			r.bytes += u.Present * objstore.BlockSize
		}
	}
	r.groups = append(r.groups, g)
}

// isClean says that all that was freed in a group so far is durable.
func (c *collector) isClean(t *replica.Tenure) bool {
	s, p := t.State(), c.progress[t.ID()]
	return s.Serves && t == p.tenure && s.Durable >= p.lsn
}

// free frees some of what deleted VDIs have in a group. It says whether that was anything.
func (c *collector) free(r *round, g *group) (freed bool, err error) {
	if err := g.tenure.CheckFrees(c.rt.Ctx, g.frees...); err != nil { // R28
		return false, err
	}
	was := c.progress[g.sg.ID]
	before := was
	var keys []objstore.Key
	g.data.Objects(0, func(o objstore.ObjectInfo) bool {
		if o.Key >= was.key && g.layers[o.Key.Root()] != nil {
			keys = append(keys, o.Key)
		}
		return true
	})
	was.key = 0
	var b wire.Batch
	for _, key := range keys {
		if err = c.freeObject(r, g, key, &was.lsn, &b); err != nil {
			was.key = key
			break
		}
	}
	b.End()
	c.progress[g.sg.ID] = was
	switch {
	case err == errRoundOver:
		err = nil
	case err == nil && before.key == 0 && g.data.Damaged():
		err = errHidden
	}
	return was.lsn != before.lsn, err
}

// freeObject rids one object of the deleted VDIs. After an error the group stops there for now.
func (c *collector) freeObject(r *round, g *group, key objstore.Key, lsn *uint64, b *wire.Batch) error {
	if !g.data.MayHold(key, g.layers[key.Root()]) { // its tables need not be loaded
		return nil
	}
	var todo []int
	for _, vid := range g.data.Vids(key) {
		if i, ok := r.places[vid]; ok {
			todo = append(todo, i)
		}
	}
	slices.Sort(todo)
	for _, i := range todo {
		if time.Now().After(r.end) || !c.throttle(b) {
			return errRoundOver
		}
		n, err := c.freeOne(g, key, r.steps[i], b)
		if err != nil {
			return err
		}
		*lsn = n
	}
	return nil
}

// freeOne rids one object of one VDI. It returns the entry's number.
func (c *collector) freeOne(g *group, key objstore.Key, s step, b *wire.Batch) (lsn uint64, err error) {
	en := entryOf(s, key)
	if coder := g.tenure.Coder(); coder != nil && en.Kind == objstore.KindDelete {
		coder.Dropping(key)
	}
	valid := func(v replica.View) error {
		// A transfer may have begun during this round, or even have made this group the home (R25).
		if v.Group != g.sg || v.Map.TransferOf(key.Root()) != nil || !v.MayFree(g.sg.ID, &en) {
			return replica.ErrLater
		}
		return nil
	}
	number := func(tx replica.Tx) (err error) {
		lsn, err = tx.Number(en)
		return err
	}
	err = g.tenure.Append(c.rt.Ctx, replica.Change{Job: replica.Collect, Key: key, Load: &en, Valid: valid, Number: number, Batch: b})
	return lsn, err
}

// entryOf is the entry that does a step to one object.
func entryOf(s step, key objstore.Key) objstore.Entry {
	en := objstore.Entry{Kind: objstore.KindDelete, Key: key, Vid: s.VDI.Vid, Gen: s.VDI.Gen}
	if s.Into != nil {
		en.Kind, en.Into, en.IntoGen = objstore.KindMerge, s.Into.Vid, s.Into.Gen
	}
	if s.down {
		en.Kind = objstore.KindMergeDown
	}
	return en
}

// throttle waits until another object may be freed (Settings.CollectSpeed); false when the engine
// ends. What was numbered so far is not held up by it.
func (c *collector) throttle(b *wire.Batch) bool {
	now := time.Now()
	if c.nextFree.Before(now) {
		c.nextFree = now
	}
	if wait := c.nextFree.Sub(now); wait > busyPause { // so that several go in one batch
		b.End()
		if !c.rt.Sleep(wait) {
			return false
		}
	}
	speed := c.rt.Map().Settings.CollectSpeed
	if speed <= 0 {
		speed = defaultSpeed
	}
	c.nextFree = c.nextFree.Add(time.Duration(float64(time.Second) / float64(speed)))
	return true
}

// finished returns the steps of one direction that are done in all our groups, and the groups that
// can report some of them.
func (r *round) finished(down bool) (done []step, groups []state.GroupID) {
	for _, s := range r.steps {
		if s.down == down && !r.busy[s.goes().Vid] {
			done = append(done, s)
		}
	}
	for _, g := range r.groups {
		if g.clean && slices.ContainsFunc(done, func(s step) bool { return !r.reported(s, g.sg.ID) }) {
			groups = append(groups, g.sg.ID)
		}
	}
	return done, groups
}

// report proposes the deleted VDIs of which nothing is left in our groups, if there are any.
func (c *collector) report(r *round) bool {
	gone, groups := r.finished(false)
	if len(groups) == 0 {
		return false
	}
	one := &state.Collected{Groups: groups, Index: r.m.Index}
	for i, s := range gone {
		v := s.VDI
		if i == 0 {
			one.Vid, one.Gen = v.Vid, v.Gen
		} else {
			one.Others = append(one.Others, state.VidGen{Vid: v.Vid, Gen: v.Gen})
		}
	}
	return c.propose(one)
}

// propose reports, waits until this node's map shows it, and says whether it does. A later round
// repeats a report that was lost.
func (c *collector) propose(r *state.Collected) bool {
	task := taskOf(health.NoGroup)
	if !c.rt.Board.Ready(task) {
		return false
	}
	_, _, err := c.rt.Propose(&state.Command{Collected: r}, proposeTimeout)
	if c.rt.Board.Done(task, stall.For(health.ForTurn, err)); err != nil {
		c.rt.Log.Warn("cannot report freed VDIs to the cluster", "vdis", 1+len(r.Others), "error", err,
			"next", "if this repeats, see `sheep status`")
	}
	return err == nil
}
