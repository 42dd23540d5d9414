package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// A preview runs an operation on a private copy of the cluster map, and returns what `sheep` would
// print. It has a route of its own, because a node of an older release would ignore a query
// parameter, and make the change.

// previewRequest is the request that is not to be carried out.
type previewRequest struct {
	Method string          `json:"method" required:"true"`
	Path   string          `json:"path" required:"true" description:"with its query, such as /v1/vdis/web?withSnapshots=1"`
	Body   json.RawMessage `json:"body,omitempty"`
}

// preview is what a request would do, in sentences for people.
type preview struct {
	Text     string   `json:"text"`
	Warnings []string `json:"warnings,omitempty"`
}

func (s *Server) previewRoutes() []route {
	type m = *manage.Manager
	mux := http.NewServeMux()
	for _, rt := range []route{
		previewed(s, "DELETE /v1/vdis/{name}", question(m.DeleteVDI)),
		previewed(s, "DELETE /v1/vdis/{name}/snapshots/{snapshot}", question(m.DeleteVDI)),
		previewed(s, "POST /v1/vdis/{name}/snapshots/{snapshot}/rollback", question(m.RollBack)),
		previewed(s, "POST /v1/rollback", question(m.RollBackGroup)),
		previewed(s, "DELETE /v1/trash/{id}", question(m.PurgeTrash)),
		previewed(s, "POST /v1/nodes/{id}/drain", previewDrain),
		previewed(s, "PUT /v1/nodes/{id}/maintenance", previewMaintenance),
	} {
		mux.HandleFunc(rt.pattern, func(w http.ResponseWriter, r *http.Request) { s.answer(w, r, rt.answer) })
	}
	answer := func(w http.ResponseWriter, r *http.Request) (any, error) {
		var in previewRequest
		if err := body(w, r, &in); err != nil {
			return nil, err
		}
		inner, err := http.NewRequestWithContext(r.Context(), in.Method, in.Path, bytes.NewReader(in.Body))
		if err != nil {
			return nil, manage.Malformed("invalid request: %.200v", err)
		}
		inner.Header = r.Header
		if _, pattern := mux.Handler(inner); pattern == "" || path.Clean(inner.URL.EscapedPath()) != inner.URL.EscapedPath() {
			return nil, refuse(fs.ErrInvalid, "%.20s %.100s has no preview", in.Method, in.Path)
		}
		mux.ServeHTTP(w, inner)
		return streamed{}, nil
	}
	return []route{{pattern: "POST /v1/preview", id: "preview", need: access.Operator, harmless: true, strict: true, conditional: true,
		answer: answer, in: previewRequest{}, out: preview{}, summary: "Describe a deletion, a rollback, a drain or a maintenance, and change nothing"}}
}

// previewed is the route of an operation whose manager cannot change the cluster. describe returns
// the preview's text.
func previewed[In any](s *Server, pattern string, describe func(*manage.Manager, context.Context, In) (string, error)) route {
	return operation(s, pattern, "", access.Operator, "", func(m *manage.Manager, ctx context.Context, in In) (p preview, err error) {
		now, err := m.Cluster.Map(ctx)
		if err != nil {
			return p, err
		}
		m.Cluster, m.Data = &mapCopy{now}, nil // the manager is this request's own, and has its If-Match
		m.Observer.Warn = func(n manage.Notice) { p.Warnings = append(p.Warnings, n.Text) }
		p.Text, err = describe(m, ctx, in)
		return p, err
	})
}

// question runs an operation up to its question, and returns that.
func question[In, Out any](run func(*manage.Manager, context.Context, In) (Out, error)) func(*manage.Manager, context.Context, In) (string, error) {
	return func(m *manage.Manager, ctx context.Context, in In) (text string, err error) {
		m.Observer.Confirm = func(n manage.Notice) error {
			text = n.Text
			return manage.ErrUnconfirmed
		}
		if _, err = run(m, ctx, in); errors.Is(err, manage.ErrUnconfirmed) {
			return text, nil
		}
		return "", err
	}
}

func previewDrain(m *manage.Manager, ctx context.Context, r manage.NodeRequest) (string, error) {
	d, err := m.DrainNode(ctx, r)
	warn(m, d.CostNote(), d.ZoneNote())
	return "The node keeps serving while it is drained. You can cancel the drain at any time.", err
}

// guestsNamed bounds the list of guests in the preview of a maintenance.
const guestsNamed = 10

// previewMaintenance is what `sheep node ok-to-stop` says, so it tests the drives.
func previewMaintenance(m *manage.Manager, ctx context.Context, r manage.MaintenanceRequest) (string, error) {
	check, err := m.OKToStop(ctx, manage.StopRequest{Nodes: r.Node})
	warn(m, check.Reasons...)
	warn(m, check.MeanwhileNote())
	for _, g := range check.Guests[:min(len(check.Guests), guestsNamed)] {
		servedBy, interruptedBy := g.Dependence()
		warn(m, fmt.Sprintf("VDI %s is served by %s, and interrupted by %s.", g.VDI, servedBy, interruptedBy))
	}
	if more := len(check.Guests) - guestsNamed; more > 0 {
		warn(m, units.Count(more, "more guest depends", "more guests depend")+" on the node or its machine.")
	}
	if !check.OK {
		return check.Verdict() + ".", err
	}
	// Not "safe to stop", which may be out of date by the time it is read. The start checks again.
	return "Other nodes take over its work, so that it can be stopped.", err
}

// warn adds the texts that are not empty to the warnings of a preview.
func warn(m *manage.Manager, texts ...string) {
	for _, text := range texts {
		if text != "" {
			m.Observer.Warn(manage.Notice{Text: strings.TrimSpace(text)})
		}
	}
}

// mapCopy is a manage.Cluster whose changes nobody else sees.
type mapCopy struct{ m *state.Map }

func (c *mapCopy) Map(context.Context) (*state.Map, error) { return c.m, nil }

func (c *mapCopy) Family(context.Context, string) (*state.Map, error) { return c.m, nil }

func (c *mapCopy) FamilyAfter(ctx context.Context, _ string, _ uint64) (*state.Map, error) {
	return c.m, context.Cause(ctx)
}

// Propose returns a refusal as an error, so that the manager does not wait for its cause to end.
func (c *mapCopy) Propose(_ context.Context, cmd *state.Command) (state.Result, error) {
	next, result := c.m.Apply(c.m.Index+1, cmd)
	if err := cmp.Or(c.m.Admit(cmd), result.Err()); err != nil {
		return state.Result{}, err
	}
	c.m = next
	return result, nil
}
