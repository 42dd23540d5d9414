package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// route is one request of the API. The table of routes makes the server's mux, the list at /v1/ and
// the OpenAPI description.
type route struct {
	pattern string // method and path, as http.ServeMux takes them
	id      string // the name that generated clients give it
	summary string
	query   []param
	in, out any    // values of the types of the request's and the answer's body; nil: none
	media   string // of the answer; "": JSON

	need     access.Need // in a secure cluster
	metrics  bool        // state.Access.PublicMetrics opens it to everybody
	strict   bool        // unknown query parameters are refused; released routes ignore them
	harmless bool        // it is no GET, but changes nothing that the audit log should have
	audited  bool        // it is a GET, but the audit log records it like a change

	// tenants opens it to a tenant's user, whatever need says. Its handler must work on the
	// caller's view of the map, or reduce its answer.
	tenants bool

	// conditional routes honour If-Match. Other changes refuse it.
	conditional bool

	// One of these two serves it. What answer returns is sent as JSON.
	answer func(http.ResponseWriter, *http.Request) (any, error)
	serve  http.HandlerFunc
}

// param is a parameter of a request's query.
type param struct{ name, help string }

// Healthy is the answer of /v1/health.
type Healthy struct {
	OK bool `json:"ok"`
	manage.Told
}

// routes is the whole API.
func (s *Server) routes() []route {
	return slices.Concat(s.clusterRoutes(), s.maintenanceRoutes(), s.rescueRoutes(), s.vdiRoutes(), s.previewRoutes(), s.encodingRoutes(), s.nvmeRoutes(), s.mirrorRoutes(), pulls{s}.routes(), s.trustRoutes(), s.accessRoutes(), s.profileRoutes(), s.doctorRoutes(), s.sessionRoutes(), s.userRoutes(), s.tenantRoutes(), s.nodeRoutes())
}

func (s *Server) clusterRoutes() []route {
	return []route{
		{pattern: "GET /v1/status", id: "getStatus", need: access.Reader, tenants: true, answer: local{s}.getStatus, out: manage.Status{},
			query:   []param{{"short", "1: during trouble, findings have at most their best remedy"}},
			summary: "The cluster's status and the next step, gathered from all nodes"},
		{pattern: "GET /v1/condition", id: "getCondition", need: access.Reader, answer: s.getCondition, out: manage.Told{},
			summary: "The cluster's condition as this node sees it; responds immediately"},
		{pattern: "GET /v1/findings", id: "getFindings", need: access.Reader, answer: s.getFindings, out: monitor.Assessment{}, strict: true,
			summary: "The findings of the leader's latest assessment, without remedies; responds immediately"},
		{pattern: "GET /v1/space", id: "getSpace", need: access.Reader, tenants: true, answer: s.getSpace, out: manage.Space{}, strict: true,
			summary: "How much more can be written to VDIs, by pool, and what limits it",
			query: []param{{"copies", "only for VDIs with so many copies, even if there are none yet"}, {"class", "likewise for a drive class"},
				{"code", "likewise for an erasure code such as 4:2"}, {"compress", "likewise with or without compression"}}},
		{pattern: "GET /v1/nodes", id: "listNodes", need: access.Reader, answer: local{s}.getNodes, out: []manage.Node{},
			query:   []param{{"test-drives", "1: each node first writes and syncs a few blocks on each drive; see driveFault"}},
			summary: "All nodes with their drives"},
		{pattern: "GET /v1/recovery", id: "getRecovery", need: access.Reader, answer: s.afterStart(s.getRecovery), out: []manage.Recovery{},
			summary: "The nodes that are resyncing, and their progress"},
		{pattern: "GET /v1/events", id: "listEvents", need: access.Reader, answer: s.getEvents, out: []Event{},
			summary: "The latest events, newest first"},
		{pattern: "GET /v1/events/log", id: "getEventLog", need: access.Reader, tenants: true, answer: s.getEventLog, out: manage.EventLog{}, strict: true,
			summary: "The event log, oldest first; only operators see who did what", query: eventQuery},
		{pattern: "GET /v1/vdi-health", id: "getVDIHealth", need: access.Client, answer: s.afterStart(s.getVDIHealth), out: manage.VDIHealth{}, strict: true,
			summary: "The health of VDIs and snapshots, by VDI id",
			query:   []param{{"vdi", "only the VDI with this name, and its snapshots"}}},
		{pattern: "GET /v1/usage", id: "getUsage", need: access.Client, answer: s.afterStart(s.getUsage), out: manage.Usage{},
			summary: "Bytes by VDI id, in the groups that this node is primary of",
			query:   []param{{"all", "1: the sum over all nodes"}}},
		{pattern: "GET /v1/map", id: "getMap", need: access.Client, answer: s.getMap, media: "*/*",
			summary: "The cluster map: one byte with the cluster's level, then JSON",
			query: []param{{"after", "wait up to 25 s for a map newer than this index"}, {"vdi", "only this VDI and its family"},
				{"brief", "1: without recent commands, and without the groups if each has a primary"}}},
		{pattern: "POST /v1/propose", id: "propose", need: access.Client, answer: s.postPropose, in: state.Command{}, out: state.Result{},
			summary: "Propose a change to the cluster map; a refusal has status 200 and a code other than 0"},
		{pattern: "POST /v1/format", id: "format", need: access.Administrator, answer: withBody(formatWait, s.postFormat), in: manage.FormatRequest{}, out: manage.Formatted{},
			summary: "Create a cluster from the nodes that have found each other"},
		{pattern: "POST /v1/check", id: "check", need: access.Operator, answer: s.afterStart(s.postCheck), in: manage.CheckRequest{}, out: manage.CheckEvent{}, media: "application/jsonl",
			summary: "Compare all replicas and repair bad blocks; streams its progress",
			query:   []param{{"self", "1: only the groups that this node is primary of"}}},
		{pattern: "POST /v1/upgrade", id: "upgrade", need: access.Operator, answer: s.postUpgrade, out: manage.Levels{},
			query:   []param{{"force", "1: continue where the answer would be the code unconfirmed"}},
			summary: "Raise the cluster's level"},
		{pattern: "POST /v1/shutdown", id: "shutdown", need: access.Operator, answer: s.afterStart(s.postShutdown), out: manage.Done{},
			summary: "Stop all nodes"},
	}
}

func (s *Server) nodeRoutes() []route {
	return []route{
		{pattern: "GET /v1/node", id: "getNode", need: access.Client, answer: s.getNode, out: manage.Node{},
			summary: "This node: its role, drives and counters"},
		{pattern: "GET /v1/health", id: "getHealth", need: access.Reader, metrics: true, answer: s.getHealth, out: Healthy{},
			summary: "Status 200 while this node serves, otherwise 500"},
		{pattern: "POST /v1/stop", id: "stopNode", need: access.Operator, answer: s.postStop, out: manage.Done{},
			summary: "Stop this node"},
		{pattern: "PUT /v1/node/vnodes", id: "setVNodes", need: access.Operator, answer: withBody(proposeWait, s.putVNodes), in: manage.VNodesRequest{}, out: manage.Done{},
			summary: "Change the share of a node that runs with --vnodes, until it restarts"},
		{pattern: "POST /v1/disk/add", id: "addDisk", need: access.Operator, answer: withBody(proposeWait, s.postDiskAdd), in: manage.DiskRequest{}, out: manage.Done{},
			summary: "Add a directory to this node as a drive"},
		{pattern: "POST /v1/disk/doubt", id: "doubtDisk", need: access.Operator, harmless: true, answer: withBody(proposeWait, s.postDiskDoubt), in: manage.DiskRequest{}, out: manage.DiskDoubt{},
			summary: "Check whether a directory looks like an empty mount point"},
		{pattern: "POST /v1/disk/remove", id: "removeDisk", need: access.Administrator, answer: s.afterStart(withBody(proposeWait, s.postDiskRemove)), in: manage.DiskRequest{}, out: manage.Done{},
			summary: "Start removing a drive of this node"},
		{pattern: "GET /metrics", id: "getMetrics", need: access.Reader, metrics: true, serve: s.metrics.ServeHTTP, media: "text/plain",
			summary: "This node's metrics for Prometheus"},
		{pattern: "GET /v1", id: "listRoutes", need: access.Client, serve: s.listRoutes, media: "text/plain",
			summary: "The list of all routes"},
		{pattern: "GET /v1/openapi.json", id: "getOpenAPI", need: access.Client, answer: s.getOpenAPI, out: map[string]any{},
			summary: "The OpenAPI description of all routes"},
		{pattern: "GET /{$}", id: "getPage", need: access.Reader, tenants: true, serve: s.servePage, media: "text/html",
			summary: "The status page",
			query:   []param{{"q", "only the VDIs whose names contain this text"}}},
		{pattern: "GET /page/{file}", id: "getPageFile", need: access.Anybody, serve: s.servePage, media: "*/*",
			summary: "The status page's style, scripts and icon"},
	}
}

// mux serves the routes. It refuses all other requests in JSON, like any error.
func (s *Server) mux() *http.ServeMux {
	mux := http.NewServeMux()
	methods := map[string][]string{} // by path
	for _, rt := range s.routes() {
		serve := rt.serve
		if serve == nil {
			serve = func(w http.ResponseWriter, r *http.Request) { s.answer(w, r, rt.answer) }
		}
		mux.Handle(rt.pattern, s.guard(rt, func(w http.ResponseWriter, r *http.Request) {
			err := s.admitBrowser(r)
			if err == nil && rt.strict {
				err = rt.checkQuery(r)
			}
			if err == nil {
				err = rt.checkIfMatch(r)
			}
			if err != nil {
				e, status := encodeError(err)
				writeJSON(w, r, status, e)
				return
			}
			serve(w, r)
		}))
		method, path, _ := strings.Cut(rt.pattern, " ")
		methods[path] = append(methods[path], method)
	}
	for path, list := range methods {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Allow", strings.Join(list, ", "))
			writeJSON(w, r, http.StatusMethodNotAllowed, &manage.Error{Code: manage.NoRoute, Text: fmt.Sprintf("%.100s takes %s, not %.20s", r.URL.Path, strings.Join(list, " or "), r.Method)})
		})
	}
	mux.HandleFunc("GET /v1/{$}", s.guard(route{pattern: "GET /v1/", id: "listRoutes", need: access.Client}, s.listRoutes))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		writeJSON(w, r, http.StatusNotFound, &manage.Error{Code: manage.NoRoute, Text: fmt.Sprintf("there is no route %.100s: GET /v1 lists all", r.URL.Path)})
	})
	return mux
}

func (s *Server) listRoutes(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, rt := range s.routes() {
		fmt.Fprintf(table, "%s\t%s\n", strings.Replace(strings.TrimSuffix(rt.pattern, "{$}"), " ", "\t", 1), rt.summary)
		for _, p := range rt.query {
			fmt.Fprintf(table, "\t  ?%s=\t  %s\n", p.name, p.help)
		}
	}
	table.Flush()
}
