package admin

import (
	"context"
	"io/fs"
	"net/http"
	"strings"
	"syscall"
	"unicode"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// CreateRequest makes an empty VDI or a clone.
type CreateRequest struct {
	Name   string `json:"name" required:"true"`
	Size   uint64 `json:"size,omitempty" description:"bytes of an empty VDI"`
	Copies int    `json:"copies,omitempty" description:"absent: the cluster's default"`
	Shared bool   `json:"shared,omitempty" description:"allow several writers"`
	From   string `json:"from,omitempty" description:"NAME:SNAPSHOT to clone, in place of size, copies and shared"`
}

// ResizeRequest makes a VDI larger.
type ResizeRequest struct {
	Size uint64 `json:"size" required:"true" description:"bytes"`
}

// SnapshotRequest takes a snapshot.
type SnapshotRequest struct {
	Tag string `json:"tag,omitempty"`
}

// vdiRoutes are the everyday commands as resources. /v1/propose has all the others.
func (s *Server) vdiRoutes() []route {
	return []route{
		{pattern: "GET /v1/vdis", id: "listVDIs", need: access.Client, answer: s.getVDIs, out: []VDI{},
			summary: "All VDIs with their snapshots"},
		{pattern: "POST /v1/vdis", id: "createVDI", need: access.Operator, answer: s.postVDI, in: CreateRequest{}, out: VDI{},
			summary: "Create a VDI, or clone a snapshot"},
		{pattern: "GET /v1/vdis/{name}", id: "getVDI", need: access.Client, answer: s.getVDI, out: VDI{},
			summary: "One VDI"},
		{pattern: "DELETE /v1/vdis/{name}", id: "deleteVDI", need: access.Operator, answer: s.deleteVDI, out: Done{},
			summary: "Delete a VDI that has no writer; its snapshots stay", query: purgeQuery},
		{pattern: "POST /v1/vdis/{name}/resize", id: "resizeVDI", need: access.Operator, answer: s.postResize, in: ResizeRequest{}, out: VDI{},
			summary: "Make a VDI larger"},
		{pattern: "POST /v1/vdis/{name}/snapshots", id: "takeSnapshot", need: access.Client, answer: s.postSnapshot, in: SnapshotRequest{}, out: Snapshot{},
			summary: "Take a snapshot; answers when it is complete"},
		{pattern: "DELETE /v1/vdis/{name}/snapshots/{snapshot}", id: "deleteSnapshot", need: access.Operator, answer: s.deleteVDI, out: Done{},
			summary: "Delete a snapshot, by its tag or number", query: purgeQuery},
		{pattern: "POST /v1/vdis/{name}/snapshots/{snapshot}/rollback", id: "rollBack", need: access.Operator, answer: s.postRollback, out: VDI{},
			summary: "Return to a snapshot; later writes go to the trash", query: purgeQuery},
		operation(s, "POST /v1/vdis/{name}/rename", "renameVDI", access.Operator, "Rename a VDI and its snapshots", (*manage.Manager).RenameVDI),
		{pattern: "GET /v1/traffic", id: "getTraffic", need: access.Reader, answer: s.getTraffic, out: map[string]traffic.Load{},
			summary: "Throughput and latency of each busy VDI",
			query:   []param{{"self", "1: only this node's part"}}},
		{pattern: "POST /v1/traffic", id: "reportTraffic", need: access.Client, harmless: true, answer: s.postTraffic, in: traffic.Report{}, out: Done{},
			summary: "For sheep-nbd: add its requests to this node's metrics"},
	}
}

func (s *Server) getVDIs(_ http.ResponseWriter, r *http.Request) (any, error) {
	m, err := s.newest(r.Context())
	if err != nil {
		return nil, err
	}
	return VDIsOf(visible(r.Context(), m), s.knownUsage(r.Context())), nil
}

func (s *Server) getVDI(_ http.ResponseWriter, r *http.Request) (any, error) {
	m, err := s.newest(r.Context())
	if err == nil {
		err = s.maySee(r.Context(), "getVDI", r.PathValue("name"))
	}
	if err != nil {
		return nil, err
	}
	return oneVDI(m, r.PathValue("name"), s.knownUsage(r.Context()))
}

// knownUsage is the usage of the whole cluster, or nil if a part is missing.
func (s *Server) knownUsage(ctx context.Context) Usage {
	if u, err := s.allUsage(ctx); err == nil && HealthOf(s.node.Map()).Waiting == 0 {
		return u
	}
	return nil
}

func oneVDI(m *state.Map, name string, usage Usage) (VDI, error) {
	for _, v := range VDIsOf(m.Family(name), usage) {
		if v.Name == name {
			return v, nil
		}
	}
	return VDI{}, refuse(fs.ErrNotExist, "there is no VDI %.255q: GET /v1/vdis lists all", name)
}

func (s *Server) postVDI(w http.ResponseWriter, r *http.Request) (any, error) {
	var c CreateRequest
	if err := body(w, r, &c); err != nil {
		return nil, err
	}
	cmd, err := c.command(s.node.Map())
	if err != nil {
		return nil, err
	}
	return s.changeVDI(r.Context(), c.Name, cmd)
}

// command refuses what `sheep vdi create` refuses, and leaves all other checks to the cluster.
func (c *CreateRequest) command(m *state.Map) (*state.Command, error) {
	nodes := 0
	for _, n := range m.Nodes {
		if n.VNodes > 0 && !n.Removed {
			nodes++
		}
	}
	source, snapshot, _ := strings.Cut(c.From, ":")
	switch err := checkNoSpaces(c.Name); {
	case err != nil:
		return nil, err
	case m.Formatted() && c.Copies > nodes:
		return nil, refuse(fs.ErrInvalid, "number of copies (%d) is larger than number of nodes (%d)", c.Copies, nodes)
	case c.From == "" && c.Size == 0:
		return nil, refuse(fs.ErrInvalid, "a new VDI needs a size in bytes, or a snapshot in the field from")
	case c.From == "":
		return &state.Command{CreateVDI: &state.CreateVDI{Name: c.Name, Size: c.Size, Copies: c.Copies, Shared: c.Shared}}, nil
	case snapshot == "":
		return nil, refuse(fs.ErrInvalid, "%.255q is no snapshot: the field from takes NAME:SNAPSHOT", c.From)
	case c.Size != 0 || c.Copies != 0 || c.Shared:
		return nil, refuse(fs.ErrInvalid, "a clone is like its snapshot: leave out size, copies and shared")
	}
	return &state.Command{CloneVDI: &state.CloneVDI{Name: source, Snap: snapshot, New: c.Name}}, nil
}

func checkNoSpaces(name string) error {
	if strings.ContainsFunc(name, unicode.IsSpace) {
		return refuse(fs.ErrInvalid, "the name %.255q may not hold spaces", name)
	}
	return nil
}

func (s *Server) deleteVDI(_ http.ResponseWriter, r *http.Request) (any, error) {
	purge, err := s.wantsPurge(r)
	if err != nil {
		return nil, err
	}
	_, err = s.change(r.Context(), &state.Command{DeleteVDI: &state.DeleteVDI{Name: r.PathValue("name"), Snap: r.PathValue("snapshot"), Purge: purge}})
	return Done{OK: true}, err
}

func (s *Server) postResize(w http.ResponseWriter, r *http.Request) (any, error) {
	var req ResizeRequest
	if err := body(w, r, &req); err != nil {
		return nil, err
	}
	name := r.PathValue("name")
	return s.changeVDI(r.Context(), name, &state.Command{ResizeVDI: &state.ResizeVDI{Name: name, Size: req.Size}})
}

func (s *Server) postRollback(_ http.ResponseWriter, r *http.Request) (any, error) {
	purge, err := s.wantsPurge(r)
	if err != nil {
		return nil, err
	}
	name := r.PathValue("name")
	return s.changeVDI(r.Context(), name, &state.Command{Rollback: &state.Rollback{Name: name, Snap: r.PathValue("snapshot"), Purge: purge}})
}

// postSnapshot begins a snapshot and waits until it is frozen (R22).
func (s *Server) postSnapshot(w http.ResponseWriter, r *http.Request) (any, error) {
	var req SnapshotRequest
	if r.ContentLength != 0 {
		if err := body(w, r, &req); err != nil {
			return nil, err
		}
	}
	begun, err := s.change(r.Context(), &state.Command{CloseVDI: &state.CloseVDI{Name: r.PathValue("name"), Tag: req.Tag}})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), 2*proposeWait)
	defer cancel()
	for {
		m := s.node.Map()
		switch v := m.VDI(begun.Vid); {
		case v == nil || v.State == state.Deleted:
			return nil, refuse(fs.ErrNotExist, "the VDI was deleted meanwhile")
		case v.State == state.Frozen && v.Tag == req.Tag:
			return manage.SnapshotOf(v), nil
		case v.State != state.Closing || v.Closing != begun.Index:
			return nil, refuse(syscall.EBUSY, "the snapshot was given up, because some groups did not answer: see /v1/status, then try again")
		}
		if s.node.Wait(ctx, m.Index+1) != nil {
			return nil, refuse(ErrNoAnswer, "the snapshot is not complete yet: see /v1/status")
		}
	}
}

// changeVDI makes a change and returns the VDI as it is afterwards.
func (s *Server) changeVDI(ctx context.Context, name string, cmd *state.Command) (VDI, error) {
	if _, err := s.change(ctx, cmd); err != nil {
		return VDI{}, err
	}
	return oneVDI(s.node.Map(), name, nil)
}

// change returns nil once the command is carried out and this node's map shows it.
func (s *Server) change(ctx context.Context, cmd *state.Command) (state.Result, error) {
	result, err := s.propose(ctx, cmd)
	if err == nil {
		err = result.Err()
	}
	if err != nil {
		return result, err
	}
	ctx, cancel := context.WithTimeout(ctx, proposeWait)
	defer cancel()
	if s.node.Wait(ctx, result.Index) != nil {
		return result, refuse(ErrNoAnswer, "the cluster made the change, but this node does not show it yet")
	}
	return result, nil
}
