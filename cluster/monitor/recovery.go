package monitor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// What is in recovery is read from the map: a node lacks those groups that it shall hold and is not
// in sync for. How fast that goes is measured here, once a second, so that an answer can say how
// long it will take.
const (
	sampleEvery = time.Second
	samplesMax  = 20
)

// Lacking counts, for every node in service, the groups with a primary that it shall hold and those
// of them that it is not in sync for. A group's shards count like another group. Only
// the primaries' reports show the shards that a holder in service lacks.
func Lacking(m *state.Map, reports ...manage.ShardGroup) map[state.NodeID]manage.Progress {
	all, short := map[state.NodeID]manage.Progress{}, map[state.GroupID][]state.NodeID{}
	for _, r := range reports {
		short[r.Group] = r.Lacking
	}
	for _, g := range m.Groups {
		if g.Primary.Node == state.NoNode {
			continue // nobody brings anybody up to date
		}
		for _, id := range g.Target {
			n := m.Node(id)
			if n == nil || !n.Up {
				continue
			}
			p := all[id]
			p.Total++
			if !slices.Contains(g.InSync, state.Member{Node: id, Inc: n.Inc}) {
				p.Left++
			}
			all[id] = p
		}
		for at, id := range g.PlannedHolders() {
			if n := m.Node(id); n != nil && n.Up {
				p := all[id]
				if p.Total++; g.Successor(at) == id || slices.Contains(short[g.ID], id) {
					p.Left++
				}
				all[id] = p
			}
		}
	}
	for id, p := range all {
		if p.Left == 0 {
			delete(all, id)
		}
	}
	return all
}

// sample is what was lacking at one moment.
type sample struct {
	at    time.Time
	left  map[state.NodeID]manage.Progress
	bytes uint64 // that this node has copied to others since its start
}

// sampler remembers the newest samples.
type sampler struct {
	mu    sync.Mutex
	ring  []sample // oldest first
	index uint64   // of the map that the newest was made of
}

// run takes samples until ctx ends.
func (s *sampler) run(ctx context.Context, node Node) {
	for {
		s.take(time.Now(), node.Map(), node.ResyncBytes())
		select {
		case <-beat.After(sampleEvery):
		case <-ctx.Done():
			return
		}
	}
}

func (s *sampler) take(now time.Time, m *state.Map, bytes uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := sample{at: now, bytes: bytes}
	if n := len(s.ring); n > 0 && s.index == m.Index {
		next.left = s.ring[n-1].left
	} else {
		next.left = Lacking(m)
	}
	s.index = m.Index
	if len(s.ring) == samplesMax {
		s.ring = slices.Delete(s.ring, 0, 1)
	}
	s.ring = append(s.ring, next)
}

// perSec is how many bytes a second this node copies to others now.
func (s *sampler) perSec() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.ring)
	if n < 2 {
		return 0
	}
	from, to := s.ring[max(0, n-4)], s.ring[n-1]
	seconds := to.at.Sub(from.at).Seconds()
	if seconds <= 0 || to.bytes < from.bytes {
		return 0
	}
	return uint64(float64(to.bytes-from.bytes) / seconds)
}

// progress is each node's as m has it, with the time that is left by the pace since the oldest
// sample with more to do.
func (s *sampler) progress(now time.Time, m *state.Map, reports ...manage.ShardGroup) map[state.NodeID]manage.Progress {
	all := Lacking(m, reports...)
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, p := range all {
		p.Nodes, p.Seconds = 1, -1
		if slices.ContainsFunc(reports, func(r manage.ShardGroup) bool { return slices.Contains(r.Lacking, id) }) {
			all[id] = p // the samples do not show the pace of a rebuild
			continue
		}
		for i, old := range s.ring {
			was := old.left[id].Left
			if past := now.Sub(old.at).Seconds(); was > p.Left && past > 0 {
				p.Seconds = int(float64(p.Left)*past/float64(was-p.Left)) + 1
				// Groups that missed nothing are done at once, so a slower later pace counts.
				mid := s.ring[(i+len(s.ring))/2]
				later := float64(p.Left) * now.Sub(mid.at).Seconds() / float64(max(mid.left[id].Left-p.Left, 1))
				p.Seconds = max(p.Seconds, int(later))
				break
			}
		}
		all[id] = p
	}
	return all
}

// Sum adds them up: all are done when the slowest is.
func Sum(all map[state.NodeID]manage.Progress) manage.Progress {
	var p manage.Progress
	p.Seconds = -1
	for _, one := range all {
		p.Nodes++
		p.Left += one.Left
		p.Total += one.Total
		p.Seconds = max(p.Seconds, one.Seconds)
	}
	return p
}

// Progress says how far the nodes are that lack groups of m.
func (s *Monitor) Progress(m *state.Map, reports ...manage.ShardGroup) map[state.NodeID]manage.Progress {
	return s.samples.progress(time.Now(), m, reports...)
}
