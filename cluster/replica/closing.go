package replica

import (
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// closings are the snapshots being taken (R22). For each, the groups that this node leads park new
// writes to the vid (group.judge), make those that have numbers durable, and report. Reports are
// repeated until the map moves on, so that a new leader gets them too.
type closings struct {
	e *Engine

	mu   sync.Mutex
	jobs map[closingKey]bool
}

type closingKey struct {
	vid uint32
	id  uint64
}

const reportInterval = 100 * time.Millisecond

func (c *closings) init(e *Engine) { c.e, c.jobs = e, map[closingKey]bool{} }

// mapChanged starts a job for every snapshot that is being taken.
func (c *closings) mapChanged(m *state.Map) {
	for _, d := range m.VDIs {
		if d.State != state.Closing || covered(m, d) {
			continue
		}
		k := closingKey{d.Vid, d.Closing}
		c.mu.Lock()
		if !c.jobs[k] && c.e.ctx.Err() == nil {
			c.jobs[k] = true
			c.e.wg.Go(func() { c.run(k) })
		}
		c.mu.Unlock()
	}
}

// covered reports whether the job of another VDI flushes and reports the same groups for the same
// command. One job for a batch of 32 shortens the guests' pause (bench minutely).
func covered(m *state.Map, d *state.VDI) bool {
	return slices.ContainsFunc(m.Together(d), func(o *state.VDI) bool {
		return o.Vid < d.Vid && slices.Equal(m.PoolsOf(o), m.PoolsOf(d))
	})
}

// current says whether the snapshot is still being taken.
func (c *closings) current(k closingKey) bool {
	d := c.e.agreed().VDI(k.vid)
	return d != nil && d.State == state.Closing && d.Closing == k.id && c.e.ctx.Err() == nil
}

func (c *closings) run(k closingKey) {
	job := &closeJob{e: c.e, key: k, wake: make(chan struct{}, 1), begun: map[*group]uint64{}, done: map[*group]uint64{}}
	t := time.NewTicker(reportInterval)
	defer t.Stop()
	for c.current(k) {
		job.begin()
		job.report()
		select {
		case <-t.C:
		case <-job.wake:
		case <-c.e.ctx.Done():
		}
	}
	c.mu.Lock()
	delete(c.jobs, k)
	c.mu.Unlock()
}

// closeJob is this node's part of one snapshot.
type closeJob struct {
	e    *Engine
	key  closingKey
	wake chan struct{}

	mu       sync.Mutex
	begun    map[*group]uint64 // under which term it was flushed
	done     map[*group]uint64
	pending  int
	reported int
	at       time.Time
}

// begin flushes every group of the VDI that we serve and have not flushed under its term. The
// group's lock was taken after the map that says Closing was published: what it has not numbered by
// now is parked.
func (j *closeJob) begin() {
	m := j.e.agreed()
	d := m.VDI(j.key.vid)
	if d == nil {
		return
	}
	for _, sg := range m.GroupsOf(d) {
		if sg.Primary != j.e.self() {
			continue
		}
		g := j.e.group(sg.ID)
		g.mu.Lock()
		l, last := g.leading, g.log.last
		ok, term, quiet := l.serves(), uint64(0), false
		if ok {
			term, quiet = l.term, l.durable >= last
		}
		g.mu.Unlock()
		j.mu.Lock()
		skip := !ok || j.begun[g] == term
		if !skip {
			j.begun[g] = term
			if quiet {
				j.done[g] = term
			} else {
				j.pending++
			}
		}
		j.mu.Unlock()
		if skip || quiet {
			continue
		}
		j.settle(g, term, last)
	}
}

// settle has the group commit and flush what is numbered up to last.
func (j *closeJob) settle(g *group, term, last uint64) {
	g.whenCommitted(last, func() {
		g.flushNow(func(ok bool) { j.settled(g, term, ok) })
	})
}

// settled takes the result of a flush. That of an older term may come after that of a newer one.
func (j *closeJob) settled(g *group, term uint64, ok bool) {
	j.mu.Lock()
	j.pending--
	if ok {
		j.done[g] = max(j.done[g], term)
	} else {
		delete(j.begun, g)
	}
	all := j.pending == 0
	j.mu.Unlock()
	if all {
		select {
		case j.wake <- struct{}{}:
		default:
		}
	}
}

// report tells the leader what is done: at once when all is, and again from time to time.
func (j *closeJob) report() {
	j.mu.Lock()
	if len(j.done) == 0 || j.pending > 0 && time.Since(j.at) < reportInterval || len(j.done) == j.reported && time.Since(j.at) < reportInterval {
		j.mu.Unlock()
		return
	}
	r := ClosedReport{Vid: j.key.vid, Closing: j.key.id}
	for g, term := range j.done {
		r.Groups = append(r.Groups, state.GroupTerm{Group: g.id, Term: term})
	}
	j.at, j.reported = time.Now(), len(j.done)
	j.mu.Unlock()
	j.e.cfg.ReportClosed(r)
}
