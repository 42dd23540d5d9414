package consensus

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Every node reports a deleted VDI as collected in its own groups (R24), and every node applies
// every command. A deletion would thus cost the square of the number of nodes. So the leader joins
// reports of the same VDIs into one command, which names all their groups. The collectors begin
// their rounds at the same beat, so their reports arrive together.
const (
	// ungatheredMax is the largest cluster in which the wait would cost more than the commands.
	ungatheredMax = 7
	gatherTime    = 250 * time.Millisecond
)

// reports are the commands that still take further reports.
type reports struct {
	mu   sync.Mutex // guards open, and the reports in it
	open []*gathering
}

type gathering struct {
	report   state.Collected
	complete chan struct{} // has a value when no group is missing
	decided  chan struct{} // closed when the outcome follows

	result state.Result
	err    error
}

// proposeGathered is proposeAlone for a report of collected VDIs. The first caller proposes for
// all. If that is refused, each tries alone, so that a bad report cannot hold up the others.
func (c *Consensus) proposeGathered(ctx context.Context, cmd *state.Command) (state.Result, error) {
	g, first := c.reports.add(c.Map(), cmd.Collected)
	if first {
		select {
		case <-g.complete:
		case <-time.After(gatherTime):
		case <-ctx.Done():
		}
		c.reports.close(g)
		g.result, g.err = c.proposeAlone(ctx, &state.Command{ID: NewID(), Time: cmd.Time, Proposer: cmd.Proposer, Collected: &g.report})
		close(g.decided)
	} else {
		select {
		case <-g.decided:
		case <-ctx.Done():
			return state.Result{}, context.Cause(ctx)
		}
	}
	if g.err == nil && g.result.Code != state.OK {
		return c.proposeAlone(ctx, cmd)
	}
	return g.result, g.err
}

// add joins a report to those of the same VDIs. The oldest of their maps counts for all.
func (rs *reports) add(m *state.Map, r *state.Collected) (g *gathering, first bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	i := slices.IndexFunc(rs.open, func(g *gathering) bool {
		return g.report.Vid == r.Vid && g.report.Gen == r.Gen && slices.Equal(g.report.Others, r.Others)
	})
	if first = i < 0; first {
		g = &gathering{report: *r, complete: make(chan struct{}, 1), decided: make(chan struct{})}
		g.report.Groups = nil
		rs.open = append(rs.open, g)
	} else {
		g = rs.open[i]
	}
	g.report.Index = min(g.report.Index, r.Index)
	g.report.Groups = append(g.report.Groups, r.Groups...)
	if len(g.complete) == 0 && !lacksGroups(m, &g.report) {
		g.complete <- struct{}{}
	}
	return g, first
}

func (rs *reports) close(g *gathering) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.open = slices.DeleteFunc(rs.open, func(o *gathering) bool { return o == g })
}

// lacksGroups reports whether more groups owe a report of r's first VDI than r has.
func lacksGroups(m *state.Map, r *state.Collected) bool {
	v, owing := m.VDI(r.Vid), 0
	if v == nil || v.Gen != r.Gen {
		return false
	}
	for _, g := range m.PoolGroups(v.Pool) {
		if !m.CollectedIn(v, g.ID) {
			owing++
		}
	}
	return owing > len(r.Groups)
}
