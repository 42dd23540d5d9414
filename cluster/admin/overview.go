package admin

import (
	"cmp"
	"context"
	"io/fs"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Overview is all that the status page shows. Its readers share it and must not change it.
type Overview struct {
	Time    time.Time
	Self    string // the UUID of the node that gathered it
	Map     *state.Map
	Status  manage.Status
	Nodes   []manage.Node
	Resync  map[state.NodeID]manage.Progress
	Needed  map[state.NodeID]string // why guests would pause if a node stopped now
	Usage   manage.Usage            // nil: a node did not tell its part
	Traffic map[string]traffic.Load // by VDI
	Events  []Event                 // Log as a reader may see it
	Log     []events.Entry          // the latest events, newest first; see events.Public

	vdis func() []manage.VDI
}

// VDIs lists the VDIs of the map. The readers of an Overview share the list, too.
func (o *Overview) VDIs() []manage.VDI {
	if o.vdis == nil {
		return manage.VDIsOf(o.Map, o.Usage)
	}
	return o.vdis()
}

// Page answers a browser's request for the status page or one of its files. overview is nil if the
// viewer is a stranger (see [ViewerOf]).
type Page func(w http.ResponseWriter, r *http.Request, overview func() *Overview)

// overviewAge is how long an Overview is reused, so that many browsers cost as much as one.
const overviewAge = time.Second

// overviews shares one Overview between the requests that arrive together.
type overviews struct {
	mu    sync.Mutex
	get   func() *Overview
	index uint64    // of the map when get began
	done  time.Time // when get had its result; zero while it gathers
}

func (s *Server) servePage(w http.ResponseWriter, r *http.Request) {
	if s.page == nil {
		s.listRoutes(w, r)
		return
	}
	overview := s.overview
	if ofTenant(r.Context()) {
		overview = func() *Overview { return s.tenantOverview(r.Context()) }
	}
	s.page(w, withViewer(r, s.viewer(r)), overview)
}

func (s *Server) overview() *Overview {
	c := &s.overviews
	c.mu.Lock()
	index := s.node.Map().Index // a user expects to see the result of an action at once
	if c.get == nil || !c.done.IsZero() && (time.Since(c.done) > overviewAge || index != c.index) {
		c.done, c.index = time.Time{}, index
		c.get = sync.OnceValue(func() *Overview {
			o := s.gather(s.sampling)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.done = time.Now()
			return o
		})
	}
	get := c.get
	c.mu.Unlock()
	return get()
}

// gather asks all nodes. It asks its questions side by side, so a dead node delays it only once.
func (s *Server) gather(ctx context.Context) *Overview {
	m := s.node.Map()
	o := &Overview{Time: time.Now(), Self: s.node.UUID(), Map: m}
	var wg sync.WaitGroup
	wg.Go(func() { o.Nodes = withBlocked(m, s.monitor.Nodes(ctx)) })
	wg.Go(func() { o.Log = s.latestEvents(ctx, m) })
	wg.Go(func() { o.Traffic = s.monitor.Traffic(ctx) })
	var footprints manage.Footprints
	wg.Go(func() {
		o.Usage = s.manager().KnownUsage(ctx, s.node.Map())
		footprints = s.manager().KnownFootprints(ctx, m, o.Usage)
	})
	wg.Wait()
	o.Events = released(o.Log)
	o.Status = s.monitor.StatusOf(m, o.Nodes, o.Traffic)
	o.vdis = sync.OnceValue(func() []manage.VDI {
		return s.healthOfVDIs(m, o.Nodes, manage.Living(m)).AddTo(m, footprints.AddTo(m, manage.VDIsOf(m, o.Usage)))
	})
	o.Resync = s.monitor.Progress(m, manage.ShardGroupsOf(o.Nodes)...)
	o.Needed = needed(m, o.Nodes)
	return o
}

// needed finds the nodes that cannot stop now without a pause for guests, and says why.
func needed(m *state.Map, nodes []manage.Node) map[state.NodeID]string {
	why := map[state.NodeID]string{}
	if !m.Formatted() {
		return why
	}
	view := health.Assess(manage.FactsOf(m, nodes, time.Now()))
	for _, n := range nodes {
		if o := view.StopObstacles(n.ID); len(o.Reasons) > 0 {
			why[n.ID] = strings.Join(o.Reasons, "; ")
		}
	}
	return why
}

func (s *Server) getTraffic(_ http.ResponseWriter, r *http.Request) (any, error) {
	if r.URL.Query().Get("self") != "" {
		return s.traffic.Loads(s.node.Map), nil
	}
	return s.monitor.Traffic(r.Context()), nil
}

func (s *Server) postTraffic(w http.ResponseWriter, r *http.Request) (any, error) {
	var report traffic.Report
	if err := body(w, r, &report); err != nil {
		return nil, err
	}
	m := s.node.Map()
	v := cmp.Or(m.Disk(report.VDI, report.Disk), m.Working(report.VDI))
	if v != nil {
		report.VDI = v.Name
	}
	if u := below(r.Context(), access.Operator); u != nil && !u.rights.User.Knows(report.VDI) {
		err := &access.Denial{Why: "a user can report traffic only for its own VDIs"}
		s.gate.Record(u.caller, audit.Entry{Action: "reportTraffic", VDIs: []string{report.VDI}}, err)
		return nil, err
	}
	if v == nil {
		return nil, refuse(fs.ErrNotExist, "there is no VDI %.255q", report.VDI)
	}
	s.traffic.Counter(v).Add(&report)
	return manage.Done{OK: true}, nil
}
