package stall

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// pauseMin is the first pause, and the shortest rest of a task whose cause has changed.
	pauseMin = 500 * time.Millisecond
	pauseMax = 10 * time.Minute
	// urgentPauseMax is for the jobs that restore redundancy.
	urgentPauseMax = 30 * time.Second
	// turnPauseMax is for obstacles that pass without a sign.
	turnPauseMax = 4 * time.Second

	// A stall is published once it has lasted for publishAfter. A wait for its turn, and silence
	// about work that is due, are normal for longer.
	publishAfter = 5 * time.Second
	patience     = time.Minute
	// A stall lapses if its task has been ready this long and has not failed again. Then the work
	// either proceeds or is no longer needed. It is longer than a call between nodes may take.
	lapseAfter = 30 * time.Second
)

// Config is what a Board needs from its node.
type Config struct {
	Self func() state.Member
	Map  func() *state.Map
	// Ask returns the room below the fill limit on each drive of a node, which may be this one.
	Ask func(ctx context.Context, node state.NodeID, q Query) (room []int64, err error)
}

// Task is the work that fails and rests as one.
type Task struct {
	Job   health.Job
	Group state.GroupID // health.NoGroup, or one that this node is the primary of
	Part  string        // tells apart a job's tasks in one group
}

// Board has the stalls of one node.
type Board struct {
	cfg   Config
	added chan struct{} // wakes Run

	mu       sync.Mutex // guards what follows
	entries  map[Task]*entry
	nodes    map[state.NodeID]answer // of those that entries wait for
	progress map[health.Job]time.Time
	due      map[health.Job]dueWork
	dueBy    *state.Map
}

// entry is a task whose last attempt has failed.
type entry struct {
	health.Stall
	nodes []state.NodeID // of which one is in the way
	want  Want

	pause  time.Duration
	failed time.Time
	ready  time.Time  // when its rest ended; zero: it rests
	seen   *state.Map // from before the attempt
	woken  bool       // a node has gained room, or answers again
	hidden bool       // the present attempt makes progress

	room  map[state.NodeID][]int64 // from which a gain is measured
	tried bool                     // a transfer was woken once by room above that
}

// New returns an empty board.
func New(cfg Config) *Board {
	return &Board{cfg: cfg, added: make(chan struct{}, 1), entries: map[Task]*entry{},
		nodes: map[state.NodeID]answer{}, progress: map[health.Job]time.Time{}}
}

// Ready reports whether a task may make an attempt.
func (b *Board) Ready(t Task) bool {
	m := b.cfg.Map()
	b.mu.Lock()
	defer b.mu.Unlock()
	e := b.entries[t]
	return e == nil || b.release(e, m)
}

// release ends a rest if its time has come, and reports whether it is over. mu is held.
func (b *Board) release(e *entry, m *state.Map) bool {
	rested := time.Since(e.failed)
	if !e.ready.IsZero() || rested < pauseMin {
		return !e.ready.IsZero()
	}
	if rested < e.pause && !e.woken && !e.changedIn(m) {
		return false
	}
	if !same(e.seen.Nodes, m.Nodes) { // a node that has just returned may need a moment
		e.pause = 0
	}
	if !e.woken {
		b.measureFromNow(e)
	}
	e.ready, e.seen, e.woken = time.Now(), m, false
	return true
}

// changedIn reports whether a map differs from the one of the last attempt in anything that may
// remove an obstacle. Maps share what has not changed.
func (e *entry) changedIn(m *state.Map) bool {
	was := e.seen
	switch {
	case m == was:
		return false
	case !same(was.Nodes, m.Nodes) || !same(was.VDIs, m.VDIs) || was.Settings != m.Settings:
		return true
	case e.Group == health.NoGroup:
		return !same(was.Groups, m.Groups)
	}
	changed := func(id state.GroupID) bool { return was.Group(id) != m.Group(id) }
	return changed(e.Group) || e.Job == health.Transfer && slices.ContainsFunc(m.Transfers, func(t *state.Transfer) bool {
		return changed(state.NewGroupID(t.To, e.Group.Index()))
	})
}

func same[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// Done ends an attempt. An error becomes a stall, and the task rests.
func (b *Board) Done(t Task, err error) {
	m, self, now := b.cfg.Map(), b.cfg.Self().Node, time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		b.progress[t.Job] = now
		delete(b.entries, t)
		return
	}
	e := b.entries[t]
	if e == nil {
		e = &entry{Stall: health.Stall{Job: t.Job, Group: t.Group, Since: now}, seen: m, ready: now, room: map[state.NodeID][]int64{}}
		b.entries[t] = e
	}
	e.explain(err, self)
	if !e.ready.IsZero() { // otherwise it is one more error of the same attempt
		e.pause = max(2*e.pause, pauseMin)
	}
	e.pause = min(e.pause, e.longestPause())
	e.failed, e.ready, e.hidden = now, time.Time{}, false
	select {
	case b.added <- struct{}{}:
	default:
	}
}

// explain takes the cause from an error.
func (e *entry) explain(err error, self state.NodeID) {
	e.For, e.Detail, e.want = reasonOf(err), err.Error(), noteOf[Want](err)
	e.want.Bytes = min(e.want.Bytes, wantBytesMax)
	if e.nodes = noteOf[[]state.NodeID](err); len(e.nodes) == 0 {
		e.nodes = []state.NodeID{self}
	}
	switch dir := noteOf[string](err); {
	case dir != "":
		e.On = health.OfDrive(self, dir)
	case e.For == health.ForCopies:
		e.On = health.Subject{}
	default:
		e.On = health.OfNode(e.nodes[0])
	}
}

func (e *entry) longestPause() time.Duration {
	switch {
	case e.For == health.ForTurn:
		return turnPauseMax
	case e.Job == health.Resync || e.Job == health.Rebuild:
		return urgentPauseMax
	}
	return pauseMax
}

// Progress is called during a long attempt. The task's stall is no longer published.
func (b *Board) Progress(t Task) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.progress[t.Job] = time.Now()
	if e := b.entries[t]; e != nil && !e.ready.IsZero() {
		if e.hidden = true; e.For == health.ForSpace { // it has found room, and may soon find more
			e.pause = 0
		}
	}
}

// stalled returns the entries that still hold, and forgets the tasks that have ended. mu is held.
func (b *Board) stalled(m *state.Map, self state.Member) (list []*entry) {
	for t, e := range b.entries {
		g, ready := m.Group(t.Group), b.release(e, m)
		switch {
		case t.Group != health.NoGroup && (g == nil || g.Primary != self || e.obsoleteIn(g)), ready && time.Since(e.ready) > pauseMax:
			delete(b.entries, t)
		case !ready || !e.hidden && time.Since(e.ready) < lapseAfter:
			list = append(list, e)
		}
	}
	return list
}

// Stalls lists the jobs that cannot proceed, by job and group.
func (b *Board) Stalls() (list []health.Stall) {
	m, self := b.cfg.Map(), b.cfg.Self()
	b.findDue(m, self.Node)
	b.mu.Lock()
	defer b.mu.Unlock()
	stalled := b.stalled(m, self)
	for _, e := range stalled {
		if age := time.Since(e.Since); age >= patience || age >= publishAfter && e.For != health.ForTurn {
			s := e.Stall
			if len(e.nodes) > 1 && e.For == health.ForSpace {
				s.On = health.OfNode(b.fullest(e.nodes))
			}
			list = append(list, s)
		}
	}
	list = append(list, b.unexplained(stalled, self.Node)...)
	slices.SortFunc(list, func(a, b health.Stall) int {
		return cmp.Or(cmp.Compare(a.Job, b.Job), cmp.Compare(a.Group, b.Group), cmp.Compare(a.On.Node, b.On.Node))
	})
	detailed := map[health.Stall]bool{} // thousands of groups may have the same to say
	for i, s := range list {
		kind := health.Stall{Job: s.Job, For: s.For, On: s.On}
		if detailed[kind] {
			list[i].Detail = ""
		}
		detailed[kind] = true
	}
	return list
}

// obsoleteIn reports that a resync waits for a node that is no longer to get a copy of the group.
func (e *entry) obsoleteIn(g *state.Group) bool {
	return e.Job == health.Resync && !slices.ContainsFunc(e.nodes, func(id state.NodeID) bool {
		return id == g.Primary.Node || slices.Contains(g.Target, id)
	})
}
