package collect

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// purgeOrder lists the trash in the order in which it gives way: first that of the tenant which is
// furthest above its share, and otherwise the oldest first.
func purgeOrder(m *state.Map) []state.TrashItem {
	items, excess := m.Trash(), map[string]float64{}
	for _, t := range m.Tenants {
		if share, ok := shareOf(m, t); ok {
			excess[t.Name] = max(0, float64(t.Holds.Stored())-share)
		}
	}
	slices.SortStableFunc(items, func(a, b state.TrashItem) int {
		return cmp.Compare(excess[state.TenantOf(b.Name)], excess[state.TenantOf(a.Name)])
	})
	return items
}

// shareOf is a tenant's limit of stored bytes, or else what VDIs of its whole size would take.
func shareOf(m *state.Map, t *state.Tenant) (bytes float64, ok bool) {
	switch q := t.Quota; {
	case q.Stored != nil:
		return float64(*q.Stored), true
	case q.Size != nil:
		return float64(*q.Size) * float64(m.DefaultLayout(t.Prefix()).Copies), true
	}
	return 0, false
}
