package replica

import (
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	// collectPause is how long the collector rests when it has nothing to do.
	collectPause = 500 * time.Millisecond
	// collectSoon is how long it rests between two rounds of work, and collectRound about how long
	// one takes at most: then it looks what else was deleted.
	collectSoon  = 20 * time.Millisecond
	collectRound = time.Second
	// collectTail bounds what it has under way in one group, so that clients' requests find room.
	collectTail = tailMax / 8
	// collectSpeed is how many objects a second are freed where the settings say nothing.
	collectSpeed = 4096
)

// collector frees, in the groups this node is primary of, what no living VDI can see
// (invariant 10). It works in rounds, each on all that is deleted by then:
//
//	flush the groups ──▶ free in those that hold something ──▶ report the VDIs that none holds
//
// Frees are ordered entries like any other, given only behind durable overwrites (R23). When they
// are durable themselves the VDIs are reported (R24). All of it is found again after a crash: what
// is still to do is what still has a table.
type collector struct {
	e     *Engine
	freed map[state.GroupID]freed
	swept map[state.GroupID]uint64 // under which grant its orphans were freed
	at    time.Time                // when the next object may be freed
	first int                      // the group that begins the next round
}

// freed is what the collector knows of a group for as long as this node has its grant.
type freed struct {
	by  *leading
	lsn uint64       // of the newest entry that may have freed something
	key objstore.Key // where the next round goes on
}

// round brings the deleted VDIs of one pool forward.
type round struct {
	m       *state.Map
	steps   []step
	places  map[objstore.Vid]int   // in steps, by the layer that goes
	objects map[objstore.Vid]int64 // how many each layer has in our groups
	groups  []*doomed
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

// doomed is a group that has yet to report deleted VDIs.
type doomed struct {
	l      *leading
	sg     *state.Group
	st     *objstore.Group
	holds  bool                               // some of them have tables here
	frees  []objstore.Entry                   // what is to be done about those, without an object
	layers map[objstore.Vid][]objstore.VidGen // those, by the root of their family
	clean  bool                               // that the others have none is durable
}

// collect is the collector's goroutine.
func (e *Engine) collect() {
	c := &collector{e: e, freed: map[state.GroupID]freed{}, swept: map[state.GroupID]uint64{}}
	for pause := collectPause; e.rest(beat.Until(pause)); {
		pause = collectPause
		m, bytes := e.agreed(), int64(0)
		c.freeOrphans(m)
		c.yieldTrash(m)
		bases := m.Bases()
		c.releaseBases(m, bases)
		for pool, r := range roundsOf(m, bases) {
			if c.run(pool, r) {
				pause = collectSoon
			}
			bytes += r.bytes
		}
		e.Stats.CollectBytes.Store(bytes)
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

// run makes a round and says whether it got anywhere.
func (c *collector) run(pool uint16, r *round) bool {
	for _, sg := range r.m.PoolGroups(pool) {
		if sg.Primary == c.e.self() && r.owes(sg.ID) {
			c.look(r, sg)
		}
	}
	if c.keepBases(r) {
		return true
	}
	var flush []*leading
	for _, d := range r.groups {
		if d.holds || !c.isClean(d.l) { // what hides blocks must be durable first
			flush = append(flush, d.l)
		}
	}
	c.flushAll(flush)
	for _, d := range r.groups {
		d.clean = c.isClean(d.l)
	}
	r.end = time.Now().Add(collectRound)
	any := false
	for i := range r.groups {
		at := (c.first + i) % len(r.groups)
		if !r.groups[at].holds {
			continue
		}
		if time.Now().After(r.end) {
			c.first = at
			break
		}
		any = c.free(r, r.groups[at]) || any
	}
	any = c.reportMerged(r) || any
	return c.report(r) || any
}

// owes says that a group has not reported all that is deleted.
func (r *round) owes(id state.GroupID) bool {
	return slices.ContainsFunc(r.steps, func(s step) bool { return !r.reported(s, id) })
}

// open returns a group and what each VDI uses there; nil: nothing can be freed there now.
func (c *collector) open(sg *state.Group) (*doomed, map[objstore.Vid]objstore.Usage) {
	g := c.e.group(sg.ID)
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.leading
	if !l.serves() || g.agree != sg || l.low() {
		return nil, nil
	}
	if c.freed[g.id].by != l { // the primary before us may have freed something just now
		c.freed[g.id] = freed{by: l, lsn: g.log.last}
	}
	return &doomed{l: l, sg: sg, st: g.local.data}, maps.Collect(g.local.data.UsedAll)
}

// look finds what a group holds of the deleted VDIs.
func (c *collector) look(r *round, sg *state.Group) {
	d, used := c.open(sg)
	if d == nil {
		return
	}
	d.layers = map[objstore.Vid][]objstore.VidGen{}
	for vid, u := range used {
		r.objects[vid] += u.Objects
		if i, ok := r.places[vid]; ok {
			d.holds, r.busy[vid] = true, true
			d.frees = append(d.frees, entryOf(r.steps[i], 0))
			v := r.steps[i].goes()
			d.layers[v.Root] = append(d.layers[v.Root], objstore.VidGen{Vid: v.Vid, Gen: v.Gen})
			r.bytes += u.Present * objstore.BlockSize
		}
	}
	r.groups = append(r.groups, d)
}

// isClean says that all that was freed in a group so far is durable.
func (c *collector) isClean(l *leading) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	was := c.freed[l.id]
	return l.serves() && l == was.by && l.durable >= was.lsn
}

// flushAll makes groups durable, all at once, and waits a bounded time for it.
func (c *collector) flushAll(list []*leading) {
	done := make(chan struct{}, len(list))
	var b wire.Batch
	for _, l := range list {
		r := &wire.Request{Kind: wire.KindFlush, Group: uint32(l.id), To: flushFunc(func(bool) { done <- struct{}{} })}
		l.mu.Lock()
		if l.serves() {
			l.flush(r, &b)
		} else {
			l.refuse(r, wire.StatusNotPrimary, &b)
		}
		l.mu.Unlock()
	}
	b.End()
	late := time.After(syncSilenceMax)
	for range list {
		select {
		case <-done:
		case <-late:
			return
		case <-c.e.ctx.Done():
			return
		}
	}
}

// free frees some of what deleted VDIs have in a group. It says whether that was anything.
func (c *collector) free(r *round, d *doomed) bool {
	if d.l.checkFrees(c.e.ctx, d.frees...) != nil { // R28
		return false
	}
	was := c.freed[d.l.id]
	before := was.lsn
	var keys []objstore.Key
	d.st.Objects(0, func(o objstore.ObjectInfo) bool {
		if o.Key >= was.key && d.layers[o.Key.Root()] != nil {
			keys = append(keys, o.Key)
		}
		return true
	})
	was.key = 0
	var b wire.Batch
	for _, key := range keys {
		if !c.freeObject(r, d, key, &was.lsn, &b) {
			was.key = key
			break
		}
	}
	b.End()
	c.freed[d.l.id] = was
	return was.lsn != before
}

// freeObject rids one object of the deleted VDIs; false: the group has to stop there for now.
func (c *collector) freeObject(r *round, d *doomed, key objstore.Key, lsn *uint64, b *wire.Batch) bool {
	if !d.st.MayHold(key, d.layers[key.Root()]) { // its tables need not be loaded
		return true
	}
	var todo []int
	for _, vid := range d.st.Vids(key) {
		if i, ok := r.places[vid]; ok {
			todo = append(todo, i)
		}
	}
	slices.Sort(todo)
	for _, i := range todo {
		if time.Now().After(r.end) || !c.mayFree(b) {
			return false
		}
		n := d.freeOne(key, r.steps[i], b)
		if n == 0 {
			return false
		}
		*lsn = n
	}
	return true
}

// freeOne rids one object of one VDI. It returns the entry's number, or 0 if that cannot be now.
func (d *doomed) freeOne(key objstore.Key, s step, b *wire.Batch) uint64 {
	l, free := d.l, entryOf(s, key)
	l.load(&free)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.serves() || l.agree != d.sg || l.low() || l.handTo != state.NoNode || l.isPaused(key) || len(l.log.tail) >= collectTail {
		return 0
	}
	// A transfer may have begun during this round, or even have made this group the home (R25).
	v := l.e.inUse.view()
	if v.m.TransferOf(key.Root()) != nil || !v.allows(l.id, &free) {
		return 0
	}
	en := getEntry()
	en.Entry = free
	if !l.number(en, nil, b) {
		return 0
	}
	return l.log.last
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

// mayFree waits until another object may be freed (Settings.CollectSpeed); false when the engine
// ends. What was numbered so far is not held up by it.
func (c *collector) mayFree(b *wire.Batch) bool {
	now := time.Now()
	if c.at.Before(now) {
		c.at = now
	}
	if wait := c.at.Sub(now); wait > collectSoon { // so that several go in one batch
		b.End()
		if !c.e.rest(wait) {
			return false
		}
	}
	speed := orDefault(c.e.agreed().Settings.CollectSpeed, collectSpeed)
	c.at = c.at.Add(time.Duration(float64(time.Second) / float64(speed)))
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
	for _, d := range r.groups {
		if d.clean && slices.ContainsFunc(done, func(s step) bool { return !r.reported(s, d.l.id) }) {
			groups = append(groups, d.l.id)
		}
	}
	return done, groups
}

// report tells of which deleted VDIs nothing is left in our groups. It says whether there were any.
func (c *collector) report(r *round) bool {
	gone, groups := r.finished(false)
	if len(groups) == 0 {
		return false
	}
	one := &state.Collected{Groups: groups}
	if r.m.AtLevel(3) {
		one.Index = r.m.Index
	}
	for i, s := range gone {
		v := s.VDI
		if i > 0 && r.m.AtLevel(2) {
			one.Others = append(one.Others, state.VidGen{Vid: v.Vid, Gen: v.Gen})
			continue
		}
		if i > 0 { // older programs know a command for one VDI
			c.propose(one)
			one = &state.Collected{Groups: groups}
		}
		one.Vid, one.Gen = v.Vid, v.Gen
	}
	c.propose(one)
	return true
}

// propose reports, and waits until the map here says so too. What is not heard is told again.
func (c *collector) propose(r *state.Collected) {
	ctx, cancel := context.WithTimeout(c.e.ctx, 10*time.Second)
	defer cancel()
	res, err := c.e.cfg.Propose(ctx, &state.Command{ID: rand.Text(), Time: time.Now(), Collected: r})
	if err != nil {
		c.e.log.Warn("cannot report freed VDIs to the cluster", "vdis", 1+len(r.Others), "error", err,
			"next", "if this repeats, see `sheep cluster info`")
		return
	}
	c.e.waitApplied(ctx, res.Index)
}
