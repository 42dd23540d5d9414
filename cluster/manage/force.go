package manage

import (
	"context"
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// ForcePlan says what a forced recovery does with the groups that wait for lost nodes or drives.
type ForcePlan struct {
	Groups []state.GroupTerm `json:"groups" description:"the groups that wait; none: there is nothing to recover, unless there are shards"`
	Shards []state.GroupTerm `json:"shards,omitempty" description:"the groups that give up encoded blocks of which too few shards are left"`

	Fewer     int `json:"fewer" description:"groups that continue with fewer copies, and lose nothing"`
	Unflushed int `json:"unflushed" description:"groups that may lose unflushed writes"`
	Older     int `json:"older" description:"groups that continue with an older copy"`
	Empty     int `json:"empty" description:"groups that have no copy left"`
	Untouched int `json:"untouched" description:"groups that keep waiting"`

	Incomplete int `json:"incomplete,omitempty" description:"those counted as empty that continue with a copy which may lack flushed writes"`
	Decided    int `json:"decided,omitempty" description:"disputed groups that keep their copies, and restore or give up only the lost blocks"`

	Missing []state.NodeID `json:"missing,omitempty" description:"the nodes that groups wait for"`
	Failed  []state.NodeID `json:"failed,omitempty" description:"the nodes whose failed drives had the only copies"`
	Newer   []state.NodeID `json:"newer,omitempty" description:"nodes that are down and have newer copies than those in service"`
	Drives  []string       `json:"missingDrives,omitempty" description:"drives that are not mounted, and may have the data"`
	Losses  []Loss         `json:"losses,omitempty"`
}

func forcePlanOf(h health.ForcePlan) ForcePlan {
	return ForcePlan{Groups: h.Groups, Shards: h.Shards, Fewer: h.Fewer, Unflushed: h.Unflushed, Older: h.Older, Empty: h.Empty,
		Untouched: h.Untouched, Incomplete: h.Incomplete, Decided: h.Decided, Missing: h.Missing, Failed: h.Failed, Newer: h.Newer, Drives: h.Drives, Losses: h.Losses}
}

// Affected lists the first losses, a line each.
func (p *ForcePlan) Affected() string {
	h := health.ForcePlan{Incomplete: p.Incomplete, Losses: p.Losses}
	return h.Affected()
}

// ForceRequest asks for a forced recovery.
type ForceRequest struct {
	Groups []state.GroupTerm `json:"groups,omitempty" description:"those of a preview: refuse if they have changed since"`
	Shards []state.GroupTerm `json:"shards,omitempty" description:"those of the same preview"`
}

// PreviewForce returns what ForceRecovery would do now. It changes nothing.
func (m *Manager) PreviewForce(ctx context.Context, _ struct{}) (ForcePlan, error) {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return ForcePlan{}, err
	}
	p, err := m.planForce(ctx, now)
	return forcePlanOf(p), err
}

// ForceRecovery has groups continue without the nodes and drives that they wait for, after
// confirmation. It can lose data.
func (m *Manager) ForceRecovery(ctx context.Context, r ForceRequest) (ForcePlan, error) {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return ForcePlan{}, err
	}
	p, err := m.planForce(ctx, now)
	switch {
	case err != nil:
	case r.Groups != nil && (!slices.Equal(r.Groups, p.Groups) || !slices.Equal(r.Shards, p.Shards)):
		err = Refuse(state.ErrStale, "", "the groups that wait have changed since the preview")
	case len(p.Groups)+len(p.Shards) > 0:
		if err = m.confirmForce(ctx, now, &p); err == nil {
			_, err = m.Do(ctx, state.Command{Force: &state.Force{Groups: p.Groups, Shards: p.Shards, Lacks: p.Lacks}})
		}
		if err == nil {
			m.adviseComparison(now, p.Losses)
		} else if errors.Is(err, state.ErrStale) && p.Untouched > 0 && len(p.Missing) > 0 {
			err = Refuse(state.ErrStale, "", "no node of %d groups is in service: if those nodes never return, drain each of them first, "+
				"as with `sheep node drain %d`", p.Untouched, p.Missing[0])
		}
	}
	return forcePlanOf(p), err
}

// confirmForce asks, and then checks that the force would still lose what the question said. That
// depends on which nodes with older or disputing copies run, which changes no group's term.
func (m *Manager) confirmForce(ctx context.Context, then *state.Map, was *health.ForcePlan) error {
	if err := m.confirm("", "%s", was.Warning(then)); err != nil || m.Observer.Confirm == nil {
		return err
	}
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return err
	}
	is, err := m.planForce(ctx, now)
	if err == nil && (is.Older > was.Older || is.Empty > was.Empty || is.Incomplete != was.Incomplete ||
		!slices.Equal(is.Overruled, was.Overruled) || !slices.Equal(is.Newer, was.Newer)) {
		return Refuse(state.ErrStale, "", "nodes or drives have come or gone since the question, so the force would lose other data; "+
			"nothing was changed: run it again")
	}
	return err
}

func (m *Manager) planForce(ctx context.Context, now *state.Map) (health.ForcePlan, error) {
	if !now.Formatted() {
		return health.ForcePlan{}, state.ErrUnformatted
	}
	f, err := m.factsWith(ctx, now)
	if err != nil {
		return health.ForcePlan{}, err
	}
	return health.PlanForce(f), nil
}
