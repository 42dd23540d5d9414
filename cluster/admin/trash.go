package admin

import (
	"context"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Trash is the size of the trash.
type Trash struct {
	Items int    `json:"items"`
	Bytes uint64 `json:"bytes" description:"of one copy; purging frees less where snapshots share blocks with other VDIs"`
}

// TrashItem is what one deletion or rollback put into the trash.
type TrashItem struct {
	ID        uint64          `json:"id"`
	Name      string          `json:"name"`
	Kind      state.TrashKind `json:"kind" enum:"vdi,snapshot,rollback"`
	Size      uint64          `json:"size" description:"bytes"`
	Used      *uint64         `json:"used,omitempty" description:"bytes of one copy; only while all primaries answer"`
	Deleted   time.Time       `json:"deleted"`
	Seconds   int64           `json:"seconds" description:"about how long it is still kept, unless space runs short"`
	Snapshots []Snapshot      `json:"snapshots" description:"oldest first; they have no export name"`

	Encryption *Encryption `json:"encryption,omitempty"`
}

// UndeleteRequest brings a VDI or a snapshot back from the trash.
type UndeleteRequest struct {
	Snapshot string `json:"snapshot,omitempty" description:"a tag or a number; absent: the VDI"`
	As       string `json:"as,omitempty" description:"another name for the VDI, or another tag for the snapshot"`
	ID       uint64 `json:"id,omitempty" description:"an item of /v1/trash; absent: the newest that fits"`
}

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
	return Done{true}, err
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

// Trash lists the trash, oldest first: the items of one name, or all for "".
func (c *Client) Trash(ctx context.Context, name string) ([]TrashItem, error) {
	var list []TrashItem
	err := c.ask(ctx, http.MethodGet, "/v1/trash?vdi="+url.QueryEscape(name), nil, &list)
	return list, err
}

// PurgeTrash destroys an item of the trash.
func (c *Client) PurgeTrash(ctx context.Context, id uint64) error {
	return c.ask(ctx, http.MethodDelete, "/v1/trash/"+strconv.FormatUint(id, 10), nil, new(Done))
}

// Undelete brings a VDI or a snapshot back from the trash, and returns the VDI.
func (c *Client) Undelete(ctx context.Context, name string, req UndeleteRequest) (VDI, error) {
	var v VDI
	err := c.ask(ctx, http.MethodPost, "/v1/vdis/"+url.PathEscape(name)+"/undelete", req, &v)
	return v, err
}

// UndoRollback returns a VDI to what it held before its last rollback.
func (c *Client) UndoRollback(ctx context.Context, name string) (VDI, error) {
	var v VDI
	err := c.ask(ctx, http.MethodPost, "/v1/vdis/"+url.PathEscape(name)+"/undo-rollback", nil, &v)
	return v, err
}
