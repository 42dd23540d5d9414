package admin

import (
	"io/fs"
	"net/http"
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

var purgeQuery = []param{{"purge", "1: keep nothing in the trash"}}

func (s *Server) trashRoutes() []route {
	return []route{
		{pattern: "GET /v1/trash", id: "listTrash", need: access.Reader, answer: s.getTrash, out: []TrashItem{},
			summary: "What is in the trash, oldest first", query: []param{{"vdi", "only the items of this name"}}},
		{pattern: "DELETE /v1/trash/{id}", id: "purgeTrash", need: access.Operator, answer: s.deleteTrash, out: Done{},
			summary: "Destroy an item of the trash"},
		{pattern: "POST /v1/vdis/{name}/undelete", id: "undelete", need: access.Operator, answer: s.postUndelete, in: UndeleteRequest{}, out: VDI{},
			summary: "Bring a VDI or a snapshot back from the trash"},
		{pattern: "POST /v1/vdis/{name}/undo-rollback", id: "undoRollback", need: access.Operator, answer: s.postUndoRollback, out: VDI{},
			summary: "Return to what the VDI held before its last rollback"},
	}
}

func (s *Server) getTrash(_ http.ResponseWriter, r *http.Request) (any, error) {
	m, err := s.newest(r.Context())
	if err != nil {
		return nil, err
	}
	m = visible(r.Context(), m)
	items := m.Trash()
	if name := r.URL.Query().Get("vdi"); name != "" {
		items = m.TrashOf(name)
	}
	list := []TrashItem{}
	if len(items) == 0 {
		return list, nil
	}
	usage := s.knownUsage(r.Context())
	for _, it := range items {
		list = append(list, trashItemOf(m, it, usage))
	}
	return list, nil
}

func trashItemOf(m *state.Map, it state.TrashItem, usage Usage) TrashItem {
	last := it.Last()
	item := TrashItem{ID: it.ID, Name: it.Name, Kind: it.Kind, Size: last.Size, Deleted: last.Trash.Time,
		Seconds: int64(m.TrashLeft(last.Trash).Seconds()), Snapshots: []Snapshot{}, Encryption: EncryptionOf(last)}
	var used uint64
	for _, v := range it.VDIs {
		used += usage[v.Vid]
		if v.SnapID != 0 {
			item.Snapshots = append(item.Snapshots, Snapshot{ID: v.SnapID, Tag: v.Tag, Size: v.Size, Taken: v.Frozen})
		}
	}
	if usage != nil {
		item.Used = &used
	}
	return item
}

func (s *Server) deleteTrash(_ http.ResponseWriter, r *http.Request) (any, error) {
	id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
	if err != nil {
		return nil, refuse(fs.ErrInvalid, "%.60q is not the id of an item: GET /v1/trash lists all", r.PathValue("id"))
	}
	m, err := s.newest(r.Context())
	if err != nil {
		return nil, err
	}
	purge, items := &state.PurgeTrash{Items: []uint64{id}}, m.Trash()
	if i := slices.IndexFunc(items, func(it state.TrashItem) bool { return it.ID == id }); i >= 0 {
		purge.Name = items[i].Name
	}
	_, err = s.change(r.Context(), &state.Command{PurgeTrash: purge})
	return Done{OK: true}, err
}

func (s *Server) postUndelete(w http.ResponseWriter, r *http.Request) (any, error) {
	var req UndeleteRequest
	if r.ContentLength != 0 {
		if err := body(w, r, &req); err != nil {
			return nil, err
		}
	}
	if req.Snapshot == "" {
		if err := checkNoSpaces(req.As); err != nil {
			return nil, err
		}
	}
	result, err := s.change(r.Context(), &state.Command{Undelete: &state.Undelete{Name: r.PathValue("name"), Snap: req.Snapshot, As: req.As, Item: req.ID}})
	if err != nil {
		return nil, err
	}
	m := s.node.Map()
	v := m.VDI(result.Vid)
	if v == nil {
		return nil, refuse(fs.ErrNotExist, "it was deleted again meanwhile")
	}
	return oneVDI(m, v.Name, nil)
}

func (s *Server) postUndoRollback(_ http.ResponseWriter, r *http.Request) (any, error) {
	name := r.PathValue("name")
	return s.changeVDI(r.Context(), name, &state.Command{Rollback: &state.Rollback{Name: name, Undo: true}})
}

// wantsPurge reads the query parameter purge. Below level 3 there is no trash to bypass.
func (s *Server) wantsPurge(r *http.Request) (bool, error) {
	text := r.URL.Query().Get("purge")
	if text == "" {
		return false, nil
	}
	purge, err := strconv.ParseBool(text)
	if err != nil {
		return false, refuse(fs.ErrInvalid, "purge is 1 or 0, not %.60q", text)
	}
	return purge && s.node.Map().AtLevel(3), nil
}

// trashOf adds up what the nodes report; nil: the trash is empty.
func trashOf(m *state.Map, nodes []Node) *Trash {
	t := Trash{Items: len(m.Trash())}
	if t.Items == 0 {
		return nil
	}
	for i := range nodes {
		if self := nodes[i].Self; self != nil {
			t.Bytes += self.Trash
		}
	}
	return &t
}

// TrashBytes is the part of a node's usage that belongs to the trash. usage is called only if the
// trash holds something.
func TrashBytes(m *state.Map, usage func() Usage) (bytes uint64) {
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
