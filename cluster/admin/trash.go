package admin

import (
	"context"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func (s *Server) getTrash(_ http.ResponseWriter, r *http.Request) (any, error) {
	return local{s}.Trash(r.Context(), r.URL.Query().Get("vdi"))
}

func (l local) Trash(ctx context.Context, name string) ([]manage.TrashItem, error) {
	m, err := l.Map(ctx)
	if err != nil {
		return nil, err
	}
	items := m.Trash()
	if name != "" {
		items = m.TrashOf(name)
	}
	list := []manage.TrashItem{}
	if len(items) == 0 {
		return list, nil
	}
	usage := l.s.manager().KnownUsage(ctx, m)
	for _, it := range items {
		list = append(list, trashItemOf(m, it, usage))
	}
	return list, nil
}

func trashItemOf(m *state.Map, it state.TrashItem, usage manage.Usage) manage.TrashItem {
	last := it.Last()
	item := manage.TrashItem{ID: it.ID, Name: it.Name, Kind: it.Kind, Size: last.Size, Deleted: last.Trash.Time,
		Seconds: int64(m.TrashLeft(last.Trash).Seconds()), Snapshots: []manage.Snapshot{}, Encryption: manage.EncryptionOf(last)}
	var used uint64
	for _, v := range it.VDIs {
		used += usage[v.Vid]
		if v.SnapID != 0 {
			item.Snapshots = append(item.Snapshots, manage.Snapshot{ID: v.SnapID, Tag: v.Tag, Size: v.Size, Taken: v.Frozen})
		}
	}
	if usage != nil {
		item.Used = &used
	}
	return item
}

// TrashBytes is the part of a node's usage that belongs to the trash. usage is called only if the
// trash holds something.
func TrashBytes(m *state.Map, usage func() manage.Usage) (bytes uint64) {
	if !slices.ContainsFunc(m.VDIs, func(v *state.VDI) bool { return v.Trash != nil }) {
		return 0
	}
	for vid, used := range usage() {
		if v := m.VDI(vid); v != nil && v.Trash != nil {
			bytes += used
		}
	}
	return bytes
}

var (
	descTrashItems = prometheus.NewDesc("sheepdog_trash_items", "Deletions and rollbacks that can still be undone.", nil, nil)
	descTrashBytes = prometheus.NewDesc("sheepdog_trash_bytes", "Bytes that the trash holds in the groups that this node is primary of.", nil, nil)
)

// trashCollector reports the size of the trash.
type trashCollector struct{ node LocalNode }

func (trashCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descTrashItems
	ch <- descTrashBytes
}

func (c trashCollector) Collect(ch chan<- prometheus.Metric) {
	m := c.node.Map()
	ch <- prometheus.MustNewConstMetric(descTrashItems, prometheus.GaugeValue, float64(len(m.Trash())))
	ch <- prometheus.MustNewConstMetric(descTrashBytes, prometheus.GaugeValue, float64(TrashBytes(m, c.node.Usage)))
}
