package monitor

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The leader's node measures what tenants hold, and keeps the results in the cluster map. Lists,
// metrics, findings and quotas all take them from there.
const (
	measureEvery = 2 * time.Second        // in a small cluster
	measureRest  = 50                     // in a large one: times the duration of a measurement
	measureSoon  = 250 * time.Millisecond // while a tenant's commands may wait for it
	recordAll    = time.Minute            // until then, changes below 1 % are not recorded
	recordMax    = 1000                   // tenants in one command
)

// measureTenants runs until ctx ends.
func (s *Monitor) measureTenants(ctx context.Context) {
	var ended, exact time.Time // of the last measurement, and of the last that recorded every change
	var took time.Duration
	for {
		tick := measureEvery
		if slices.ContainsFunc(s.node.Map().Tenants, func(t *state.Tenant) bool { return t.Quota.Stored != nil }) {
			tick = measureSoon
		}
		select {
		case <-beat.After(tick):
		case <-ctx.Done():
			return
		}
		m, rest := s.node.Map(), min(max(measureEvery-tick/2, measureRest*took), recordAll)
		if slices.ContainsFunc(m.Tenants, (*state.Tenant).AwaitsMeasuring) {
			rest = took
		}
		if len(m.Tenants) == 0 || m.Outdated() || time.Since(ended) < rest {
			continue
		}
		if !s.node.Self().Leader {
			ended = time.Now() // Self is costly, so a follower rests too
			continue
		}
		began := time.Now()
		h, err := s.measure(ctx, m)
		if ended = time.Now(); err == nil {
			took = ended.Sub(began)
			all := ended.Sub(exact) >= recordAll
			if err = errors.Join(s.record(ctx, h, all), s.yieldTrash(ctx, h)); all && err == nil {
				exact = ended
			}
		}
		if err != nil {
			s.cfg.Log.Debug("measure the data of tenants", "err", err)
		}
	}
}

// holdings is one measurement. Layers that are newer than its map are left to Tenant.Allowed.
type holdings struct {
	m          *state.Map
	footprints manage.Footprints
	keepers    map[uint32]keeper
	tenants    map[string]state.Holdings
}

// keeper is for whose sake a layer is kept.
type keeper struct {
	tenant string // "": for no tenant, or for several
	living bool   // not only for the trash
}

func (s *Monitor) measure(ctx context.Context, m *state.Map) (*holdings, error) {
	usage, footprints, err := s.cfg.Measure(ctx, m)
	if err != nil {
		return nil, err
	}
	if !slices.EqualFunc(m.Groups, s.node.Map().Groups, func(a, b *state.Group) bool { return a.Primary == b.Primary }) {
		return nil, errors.New("primaries have changed, so groups may be missing or counted twice")
	}
	return holdingsOf(m, usage, footprints), nil
}

// holdingsOf counts each layer for the tenant whose deletion of everything would free it. A deleted
// snapshot that others still build on counts for their tenant, if they all have the same.
func holdingsOf(m *state.Map, usage manage.Usage, footprints manage.Footprints) *holdings {
	h := &holdings{m: m, footprints: footprints, keepers: map[uint32]keeper{}, tenants: map[string]state.Holdings{}}
	above := map[uint32]keeper{} // of all that builds on a layer
	for _, v := range slices.SortedFunc(slices.Values(m.VDIs), func(a, b *state.VDI) int { return cmp.Compare(b.Gen, a.Gen) }) {
		k, needed := above[v.Vid]
		switch {
		case v.Trash != nil:
			k = keeper{tenant: state.TenantOf(v.Trash.Home)}
		case v.State != state.Deleted || v.Held: // a deleted fill counts for what builds on it
			k = keeper{state.TenantOf(v.Name), true}
		case !needed: // the collector is about to free it
			continue
		}
		h.keepers[v.Vid] = k
		sum, stored := h.tenants[k.tenant], footprints[v.Vid].Stored
		switch sum.Data += usage[v.Vid]; {
		case !k.living:
			sum.Trash += stored
		case v.SnapID != 0:
			sum.Snapshots += stored
		default:
			sum.VDIs += stored
		}
		h.tenants[k.tenant] = sum
		if other, ok := above[v.Parent]; ok {
			if k.living = k.living || other.living; other.tenant != k.tenant {
				k.tenant = ""
			}
		}
		above[v.Parent] = k
	}
	return h
}

// record proposes the figures that have changed: all of them, or those that matter.
func (s *Monitor) record(ctx context.Context, h *holdings, all bool) error {
	var list []state.Measured
	groups := manage.HealthOf(h.m)
	for _, t := range h.m.Tenants {
		now := h.tenants[t.Name]
		if groups.Waiting+groups.Lost > 0 && now.Stored() < t.Holds.Stored() { // their data is still there
			now = *t.Holds
		}
		if t.Holds == nil || t.Counted != t.Allowed || *t.Holds != now && (all || matters(t, now)) {
			list = append(list, state.Measured{Tenant: t.Name, Holds: now, Allowed: t.Allowed})
		}
	}
	for part := range slices.Chunk(list, recordMax) {
		if _, err := s.cfg.Propose(ctx, &state.Command{RecordHoldings: &state.RecordHoldings{Tenants: part}}); err != nil {
			return err
		}
	}
	return nil
}

// matters reports whether a measurement differs from the last by 1 %, or crosses the limit.
func matters(t *state.Tenant, now state.Holdings) bool {
	was, f := t.Holds, t.StoredFigure()
	apart := func(a, b uint64) uint64 { return max(a, b) - min(a, b) }
	change := apart(was.VDIs, now.VDIs) + apart(was.Snapshots, now.Snapshots) + apart(was.Trash, now.Trash)
	return change > was.Stored()/100 || f.Limit != nil && f.Exceeded() != (now.Stored() > *f.Limit)
}

// yieldTrash purges the oldest trash of the tenants that store more than their limits (T6).
func (s *Monitor) yieldTrash(ctx context.Context, h *holdings) error {
	items := h.toPurge(s.node.Map())
	if len(items) == 0 {
		return nil
	}
	_, err := s.cfg.Propose(ctx, &state.Command{PurgeTrash: &state.PurgeTrash{Items: items}})
	return err
}

// toPurge chooses items by the limits of the newest map. It passes over a tenant for which the
// collector is at work, because that may free enough.
func (h *holdings) toPurge(newest *state.Map) (items []uint64) {
	excess := map[string]uint64{}
	for _, t := range newest.Tenants {
		if sum := h.tenants[t.Name]; t.Quota.Stored != nil && sum.Trash > 0 && sum.Stored() > *t.Quota.Stored {
			excess[t.Name] = sum.Stored() - *t.Quota.Stored
		}
	}
	if len(excess) == 0 {
		return nil
	}
	for _, step := range h.m.CollectSteps() {
		delete(excess, h.keepers[step.VDI.Vid].tenant)
	}
	for _, b := range h.m.Bases() {
		if b.Work != state.BaseIdle {
			delete(excess, h.keepers[b.VDI.Vid].tenant)
		}
	}
	for _, it := range h.m.Trash() {
		var bytes uint64
		for _, v := range it.VDIs {
			bytes += h.footprints[v.Vid].Stored
		}
		if tenant := state.TenantOf(it.Name); excess[tenant] > 0 && bytes > 0 {
			excess[tenant] -= min(bytes, excess[tenant])
			items = append(items, it.ID)
		}
	}
	return items
}
