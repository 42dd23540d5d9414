package lead

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A snapshot that takes longer than this is given up, and the writes that wait for it go on.
const closeTimeout = 20 * time.Second

// closing is what the leader has heard of the snapshots that one command began. A group that has
// reported for one of them has made the writes of all durable.
type closing struct {
	since   time.Time
	reports map[state.GroupID]uint64 // terms under which primaries said that all is durable
	noted   bool                     // minutes.ended knows its outcome
}

// closing returns the entry of a closing id, or a new one. mu is held.
func (l *Leader) closing(id uint64) *closing {
	if l.closings[id] == nil {
		l.closings[id] = &closing{since: time.Now(), reports: map[state.GroupID]uint64{}}
	}
	return l.closings[id]
}

// Closed takes a primary's report (R22). It may come before the leader has seen the snapshot begin.
// Writes would wait for the repeated report if it were dropped then.
func (l *Leader) Closed(r *wire.ClosedReport) {
	l.mu.Lock()
	if l.closings != nil {
		c := l.closing(r.Closing)
		for _, g := range r.Groups { // a former primary repeats its report too
			id := state.GroupID(g.Group)
			c.reports[id] = max(c.reports[id], g.Term)
		}
	}
	l.mu.Unlock()
	l.wake()
}

// snapshots freezes VDIs whose groups have all reported, and gives up those that take too long.
func (l *Leader) snapshots(ctx context.Context, m *state.Map) {
	for _, d := range l.snapshotsDue(m) {
		l.task(ctx, d.name, func(ctx context.Context) bool { return l.propose(ctx, d.name, d.cmd) })
	}
}

// due is a command to propose. Its name keeps it from being proposed twice at the same time.
type due struct {
	name string
	cmd  *state.Command
}

func (l *Leader) snapshotsDue(m *state.Map) (list []due) {
	l.mu.Lock()
	defer l.mu.Unlock()
	seen := map[uint64]bool{}
	for _, v := range m.VDIs {
		if v.State == state.Closing && !seen[v.Closing] {
			seen[v.Closing] = true
			list = append(list, l.judge(m, m.Together(v))...)
		}
	}
	maps.DeleteFunc(l.closings, func(id uint64, _ *closing) bool { return !seen[id] && id <= m.Index })
	return list
}

// judge says what to do about snapshots that are taken together: complete them, give them up, or
// nothing yet.
func (l *Leader) judge(m *state.Map, all []*state.VDI) []due {
	freeze, why := &state.FreezeVDI{Vid: all[0].Vid, Closing: all[0].Closing}, ""
	known := map[uint16]bool{} // pools
	c, timeout := l.closing(freeze.Closing), closeTimeout
	if all[0].Minutely {
		timeout = minutelyTimeout
	}
	for _, v := range all {
		complete, owing := c.complete(m.GroupsOf(v)), m.Owing(v.Vid)
		switch {
		case complete && owing == nil:
		case time.Since(c.since) <= timeout:
			return nil
		default:
			why = fmt.Sprintf("%d of %d groups have reported after %s", len(c.reports), len(m.GroupsOf(v)), timeout)
			if owing != nil {
				why += fmt.Sprintf(", and %s has not yet resent the writes that were lost in a power failure", owing.Owner)
			}
		}
		for _, pool := range m.PoolsOf(v) {
			if pool == all[0].Pool {
				freeze.Terms = termsOf(m, pool)
			} else if !known[pool] {
				freeze.Others = append(freeze.Others, state.PoolTerms{Pool: pool, Terms: termsOf(m, pool)})
			}
			known[pool] = true
		}
	}
	if all[0].Minutely && !c.noted {
		for pool := range known {
			l.minutes.ended(pool, c.complete(m.PoolGroups(pool)), time.Now())
		}
		c.noted = true
	}
	if why != "" {
		cmd := &state.Command{AbortClose: &state.AbortClose{Vid: freeze.Vid, Closing: freeze.Closing, Why: why}}
		return []due{{fmt.Sprintf("end of the snapshot of vid %06x", freeze.Vid), cmd}}
	}
	return []due{{fmt.Sprintf("freeze of vid %06x", freeze.Vid), &state.Command{FreezeVDI: freeze}}}
}

// complete says that every group has reported under its current term.
func (c *closing) complete(groups []*state.Group) bool {
	return !slices.ContainsFunc(groups, func(g *state.Group) bool { return c.reports[g.ID] != g.Term })
}

func termsOf(m *state.Map, pool uint16) []uint64 {
	groups := m.PoolGroups(pool)
	terms := make([]uint64, len(groups))
	for i, g := range groups {
		terms[i] = g.Term
	}
	return terms
}
