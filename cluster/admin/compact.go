package admin

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"slices"
	"sync"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// compactRequest has a node encode a family in groups that it is primary of.
type compactRequest struct {
	Root   uint32   `json:"root" required:"true" description:"the id of the family's first VDI"`
	Groups []uint32 `json:"groups" required:"true"`
}

// compacted is a node's answer to a compactRequest.
type compacted struct {
	Groups   []uint32 `json:"groups" description:"those that the node went through as their primary"`
	Problems []string `json:"problems,omitempty" description:"why some could not be encoded"`
}

func (s *Server) encodingRoutes() []route {
	return []route{
		operation(s, "POST /v1/vdis/{name}/compact", "compactVDI", access.Operator, "Encode the data of a VDI now, and wait for that", s.compactVDI, long),
		operation(s, "POST /v1/compact", "compactGroups", access.Operator, "This node's part of compacting a VDI", s.compactGroups, long),
		{pattern: "GET /v1/footprints", id: "getFootprints", need: access.Client, strict: true, answer: s.afterStart(s.getFootprints), out: manage.Footprints{},
			summary: "Stored bytes and bytes to encode by VDI id, in the groups that this node is primary of",
			query:   []param{{"all", "1: the sum over all nodes"}}},
	}
}

// compactVDI has every primary go once through the objects of a family. A group whose primary
// changes meanwhile gets another pass.
func (s *Server) compactVDI(m *manage.Manager, ctx context.Context, r manage.VDIRequest) (manage.VDI, error) {
	_, err := m.Compactable(ctx, r.Name)
	if err == nil {
		_, err = m.AwaitCopies(ctx, r)
	}
	if err != nil {
		return manage.VDI{}, err
	}
	v, err := m.Compactable(ctx, r.Name) // in its new pool
	if err != nil {
		return manage.VDI{}, err
	}
	c := &compaction{s: s, root: v.Root, left: map[state.GroupID]bool{}, what: "Groups of " + r.Name + " encoded", progress: m.Observer.Progress}
	for _, g := range s.node.Map().PoolGroups(v.Pool) {
		c.left[g.ID] = true
	}
	c.total = len(c.left)
	for pass := 0; pass < checkPasses && len(c.left) > 0; pass++ {
		if pass > 0 && wait.Sleep(ctx, checkPause) != nil {
			break
		}
		c.pass(ctx)
	}
	if err := cmp.Or(context.Cause(ctx), c.err()); err != nil {
		return manage.VDI{}, err
	}
	return m.GetVDI(ctx, r)
}

// compaction is the state of one compactVDI.
type compaction struct {
	s        *Server
	root     uint32
	what     string
	total    int
	progress func(manage.Step) // may be nil

	mu       sync.Mutex
	left     map[state.GroupID]bool
	problems []string
	failure  error // of the last request to a node
}

func (c *compaction) pass(ctx context.Context) {
	m := c.s.node.Map()
	led := map[state.NodeID][]uint32{}
	for _, id := range slices.Sorted(maps.Keys(c.left)) {
		if g := m.Group(id); g != nil {
			led[g.Primary.Node] = append(led[g.Primary.Node], uint32(id))
		}
	}
	done := int64(c.total - len(c.left))
	monitor.Each(slices.DeleteFunc(monitor.NodesOf(m), func(n manage.Node) bool { return led[n.ID] == nil }), func(_ int, n *manage.Node) {
		own := int64(0)
		part, err := c.ask(ctx, n, led[n.ID], func(step manage.Step) {
			c.mu.Lock()
			defer c.mu.Unlock()
			if done, own = done+step.Done-own, step.Done; c.progress != nil {
				c.progress(manage.Step{What: c.what, Done: done, Total: int64(c.total)})
			}
		})
		c.mu.Lock()
		defer c.mu.Unlock()
		if err != nil {
			c.failure = fmt.Errorf("node %s: %w", m.NodeName(n.ID), err)
		}
		for _, id := range part.Groups {
			delete(c.left, state.GroupID(id))
		}
		c.problems = append(c.problems, part.Problems...)
	})
}

func (c *compaction) ask(ctx context.Context, n *manage.Node, groups []uint32, progress func(manage.Step)) (part compacted, err error) {
	r, o := compactRequest{Root: c.root, Groups: groups}, manage.Observer{Progress: progress}
	if n.ID == c.s.node.ID() {
		return c.s.compactGroups(&manage.Manager{Observer: o}, ctx, r)
	}
	err = c.s.peer(n.Addr()).Stream(ctx, o, http.MethodPost, "/v1/compact", r, &part)
	return part, err
}

// err says why the compaction is incomplete; nil if it is complete.
func (c *compaction) err() error {
	why := "they have no primary now"
	switch {
	case len(c.problems) > 0:
		return manage.Refuse(syscall.EBUSY, manage.CannotEncode, "not all groups could be encoded: %s", slices.Min(c.problems))
	case len(c.left) == 0:
		return nil
	case c.failure != nil:
		why = c.failure.Error()
	}
	return manage.Refuse(syscall.EBUSY, manage.CannotEncode, "%d of %d groups were not encoded: %s", len(c.left), c.total, why)
}

func (s *Server) compactGroups(m *manage.Manager, ctx context.Context, r compactRequest) (compacted, error) {
	part := compacted{Groups: []uint32{}}
	if s.can.Compact == nil {
		return part, refuse(fs.ErrInvalid, "this node cannot encode")
	}
	if r.Root == 0 || r.Root > state.MaxVid || len(r.Groups) == 0 {
		return part, manage.Malformed("a root of 1 to %d and at least one group are needed", state.MaxVid)
	}
	err := s.can.Compact(ctx, r.Root, r.Groups, func(e manage.CheckEvent) {
		if e.Finding != "" {
			part.Problems = append(part.Problems, e.Finding)
		}
		if part.Groups = append(part.Groups, e.Checked...); m.Observer.Progress != nil {
			m.Observer.Progress(manage.Step{What: "Groups encoded", Done: int64(len(part.Groups)), Total: int64(len(r.Groups))})
		}
	})
	return part, err
}

func (s *Server) getFootprints(_ http.ResponseWriter, r *http.Request) (any, error) {
	return local{s}.Footprints(r.Context(), r.URL.Query().Get("all") != "")
}

// Footprints fails if a primary does not answer, as Usage does.
func (l local) Footprints(ctx context.Context, all bool) (manage.Footprints, error) {
	m, sum := l.s.node.Map(), l.s.can.Footprints()
	var mu sync.Mutex
	var failed error
	monitor.Each(monitor.NodesOf(m), func(_ int, n *manage.Node) {
		if !all || n.Primaries == 0 || n.ID == l.s.node.ID() {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, fanOutWait)
		defer cancel()
		part, err := l.s.peer(n.Addr()).Footprints(ctx, false)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failed = fmt.Errorf("get the stored sizes from %s: %w", n.Addr(), err)
		}
		for vid, f := range part {
			sum[vid] = sum[vid].Plus(f)
		}
	})
	view := visible(ctx, m)
	maps.DeleteFunc(sum, func(vid uint32, _ manage.Footprint) bool { return view.VDI(vid) == nil })
	return sum, failed
}

var (
	descVDIStored   = prometheus.NewDesc("sheepdog_vdi_stored_bytes", "What sheepdog_vdi_used_bytes takes on all drives: with copies and parity, after compression.", []string{"vdi"}, nil)
	descVDIToEncode = prometheus.NewDesc("sheepdog_vdi_to_encode_bytes", "The part of sheepdog_vdi_used_bytes that waits to be encoded.", []string{"vdi"}, nil)
)

// footprintCollector has the stored size of each VDI. The sum over all nodes is the whole.
type footprintCollector struct{ s *Server }

func (footprintCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descVDIStored
	ch <- descVDIToEncode
}

func (c footprintCollector) Collect(ch chan<- prometheus.Metric) {
	m := c.s.node.Map()
	for name, f := range c.s.can.Footprints().ByName(m) {
		gauges(ch).set(descVDIStored, float64(f.Stored), name)
		if v := m.Newest(name); v != nil && m.Destination(v).Code.Encodes() {
			gauges(ch).set(descVDIToEncode, float64(f.ToEncode), name)
		}
	}
}
