package lead

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	// A snapshot that takes longer than this is given up, and the writes that wait for it go on.
	closeTimeout = 20 * time.Second
	// A client program's session ends if the program has been silent for this long.
	sessionTimeout = 10 * time.Second
)

// closingID names a snapshot being taken.
type closingID struct {
	vid     uint32
	closing uint64
}

// closing is what the leader has heard of a snapshot being taken.
type closing struct {
	since   time.Time
	reports map[state.GroupID]uint64 // terms under which primaries said that all is durable
}

// Closed takes a primary's report (R22). Primaries repeat their reports until the snapshot is
// complete, so one that comes too early may be dropped.
func (l *Leader) Closed(r *wire.ClosedReport) {
	l.mu.Lock()
	if c := l.closings[closingID{r.Vid, r.Closing}]; c != nil {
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
	seen := 0
	for _, v := range m.VDIs {
		if v.State != state.Closing {
			continue
		}
		seen++
		if id := (closingID{v.Vid, v.Closing}); l.closings[id] == nil {
			l.closings[id] = &closing{since: time.Now(), reports: map[state.GroupID]uint64{}}
		}
		// Those that are taken together are judged with the last of them.
		if all := m.Together(v); all[len(all)-1] == v {
			list = append(list, l.judge(m, all)...)
		}
	}
	if seen < len(l.closings) {
		for id := range l.closings {
			if v := m.VDI(id.vid); v == nil || v.State != state.Closing || v.Closing != id.closing {
				delete(l.closings, id)
			}
		}
	}
	return list
}

// judge says what to do about snapshots that are taken together: complete them, give them up, or
// nothing yet.
func (l *Leader) judge(m *state.Map, all []*state.VDI) []due {
	freeze, why := &state.FreezeVDI{Vid: all[0].Vid, Closing: all[0].Closing}, ""
	known := map[uint16]bool{} // pools
	for _, v := range all {
		c := l.closings[closingID{v.Vid, v.Closing}]
		complete, owing := c.complete(m.GroupsOf(v)), m.Owing(v.Vid)
		switch {
		case complete && owing == nil:
		case time.Since(c.since) <= closeTimeout:
			return nil
		default:
			why = fmt.Sprintf("%d of %d groups have reported after %s", len(c.reports), len(m.GroupsOf(v)), closeTimeout)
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

// kept is what this leader knows of a client program's session.
type kept struct {
	at    time.Time // when it was last kept alive
	level int       // highest that the program can do; 0: it was not heard of yet
}

// Keep notes that a client program is alive, and the highest level that it can do.
func (l *Leader) Keep(client string, level int) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cons == nil {
		return
	}
	for _, s := range l.cons.Map().Sessions {
		if s.Client == client && s.Holder.Node == state.NoNode {
			l.kept[s.ID] = kept{now, level}
		}
	}
}

// sessions ends the sessions of client programs that are silent. A new leader gives each program
// the full time again.
func (l *Leader) sessions(ctx context.Context, m *state.Map) {
	for _, d := range l.sessionsDue(m) {
		l.task(ctx, d.name, func(ctx context.Context) bool { return l.propose(ctx, d.name, d.cmd) })
	}
}

func (l *Leader) sessionsDue(m *state.Map) (list []due) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	live := 0
	for _, s := range m.Sessions {
		if s.Holder.Node != state.NoNode {
			continue
		}
		live++
		k, ok := l.kept[s.ID]
		if !ok {
			l.kept[s.ID] = kept{at: now}
		} else if now.Sub(k.at) > sessionTimeout {
			cmd := &state.Command{CloseSess: &state.CloseSess{ID: s.ID, Silent: m.AtLevel(2)}}
			list = append(list, due{fmt.Sprintf("end of session %d", s.ID), cmd})
		}
	}
	if live < len(l.kept) {
		for id := range l.kept {
			if m.Session(id) == nil {
				delete(l.kept, id)
			}
		}
	}
	return list
}
