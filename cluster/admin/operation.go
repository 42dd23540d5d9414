package admin

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// option changes how the route of an operation behaves.
type option int

const (
	// asks: the operation stops at its question unless the query has force. The error then says
	// what would happen, which makes it a preview.
	asks option = iota
	// asksForTrash is asks for the question manage.OnlyInTrash alone. Otherwise a repeated deletion
	// with purge would go on to destroy what the trash has of that name.
	asksForTrash
	// long: with the parameter progress, the answer is a stream of manage.Line.
	long
	// lenient: the route is released, and so it keeps ignoring unknown query parameters.
	lenient
	// forTenants sets route.tenants.
	forTenants
)

// operation is the route of a method of manage.Manager. The fields of its request come from the
// path, the query and the body, as their tags say.
func operation[In, Out any](s *Server, pattern, id string, need access.Need, summary string,
	run func(*manage.Manager, context.Context, In) (Out, error), options ...option) route {
	rt := route{pattern: pattern, id: id, need: need, summary: summary, out: *new(Out), strict: !slices.Contains(options, lenient),
		tenants: slices.Contains(options, forTenants)}
	rt.conditional = !strings.HasPrefix(pattern, "GET ") && manage.SubjectsOf(*new(In)) != nil
	needsBody := false
	for f := range reflect.TypeFor[In]().Fields() {
		if name := f.Tag.Get("query"); name != "" {
			rt.query = append(rt.query, param{name, f.Tag.Get("description")})
		} else if f.Tag.Get("json") != "-" {
			rt.in, needsBody = *new(In), needsBody || f.Tag.Get("required") != ""
		}
	}
	if slices.Contains(options, asks) || slices.Contains(options, asksForTrash) {
		rt.query = append(rt.query, param{"force", "1: continue where the answer would be the code unconfirmed"})
	}
	if slices.Contains(options, long) {
		rt.query = append(rt.query, param{"progress", "1: stream JSON lines with the progress; the last has the result or the error"})
	}
	rt.answer = func(w http.ResponseWriter, r *http.Request) (any, error) {
		var in In
		var flags struct {
			Force    bool `query:"force"`
			Progress bool `query:"progress"`
		}
		if needsBody || (rt.in != nil || rt.strict) && r.ContentLength != 0 {
			if err := body(w, r, &in); err != nil {
				return nil, err
			}
		}
		if err := bind(r, &in); err != nil {
			return nil, err
		}
		always, forTrash := slices.Contains(options, asks), slices.Contains(options, asksForTrash) && r.URL.Query().Has("purge")
		if always || forTrash || slices.Contains(options, long) {
			if err := bind(r, &flags); err != nil {
				return nil, err
			}
		}
		m := s.manager()
		m.Data = s.moverFor(r.Context())
		if (always || forTrash) && !flags.Force {
			m.Observer.Confirm = func(n manage.Notice) error {
				if !always && n.Reason != manage.OnlyInTrash {
					return nil
				}
				return manage.Refuse(manage.ErrUnconfirmed, n.Reason, "%s", n.Text)
			}
			m.Observer.Doubt = m.Observer.Confirm
		}
		if rt.conditional {
			var err error
			if m, err = conditional(r, m, manage.SubjectsOf(in)); err != nil {
				return nil, err
			}
		}
		if flags.Progress {
			return stream(w, &m.Observer, func() (any, error) { return run(m, r.Context(), in) })
		}
		return run(m, r.Context(), in)
	}
	return rt
}

// bind fills the fields of *v that have the tag path or query.
func bind(r *http.Request, v any) error {
	for f, field := range reflect.ValueOf(v).Elem().Fields() {
		name, text := f.Tag.Get("query"), ""
		if name != "" {
			text = r.URL.Query().Get(name)
		} else if name = f.Tag.Get("path"); name != "" {
			text = r.PathValue(name)
		}
		if text != "" && !parseInto(field, text) {
			return manage.Malformed("the parameter %s takes %s, not %.60q", name, jsonKind(f.Type), text)
		}
	}
	return nil
}

func parseInto(field reflect.Value, text string) bool {
	switch {
	case field.Kind() == reflect.Pointer:
		field.Set(reflect.New(field.Type().Elem()))
		return parseInto(field.Elem(), text)
	case field.Kind() == reflect.Bool:
		b, err := strconv.ParseBool(text)
		field.SetBool(b)
		return err == nil
	case field.CanInt():
		n, err := strconv.ParseInt(text, 10, field.Type().Bits())
		field.SetInt(n)
		return err == nil
	case field.CanUint():
		n, err := strconv.ParseUint(text, 10, field.Type().Bits())
		field.SetUint(n)
		return err == nil
	}
	field.SetString(text)
	return true
}

// checkQuery refuses a query that the route would misunderstand.
func (rt *route) checkQuery(r *http.Request) error {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return manage.Malformed("invalid query: %.200v", err)
	}
	for name, values := range query {
		switch {
		case name == "pretty":
		case !slices.ContainsFunc(rt.query, func(p param) bool { return p.name == name }):
			return manage.Malformed("unknown query parameter %.60q: GET /v1 lists those of each route", name)
		case len(values) > 1 || values[0] == "":
			return manage.Malformed("the query parameter %s needs exactly one value", name)
		}
	}
	return nil
}

// streamEvery is the shortest time between two lines of progress.
const streamEvery = 200 * time.Millisecond

// streamed is what a handler returns that has written its answer.
type streamed struct{}

// stream answers with the lines of a long operation. An error before the first line keeps its HTTP
// status.
func stream(w http.ResponseWriter, o *manage.Observer, run func() (any, error)) (any, error) {
	var last time.Time
	send := func(l manage.Line) {
		last = time.Now()
		w.Header().Set("Content-Type", "application/jsonl")
		json.NewEncoder(w).Encode(l) // a caller that has gone cancels the request's context
		http.NewResponseController(w).Flush()
	}
	o.Warn = func(n manage.Notice) { send(manage.Line{Warning: &n}) }
	o.Progress = func(s manage.Step) {
		if time.Since(last) >= streamEvery {
			send(manage.Line{Progress: &s})
		}
	}
	out, err := run()
	var end manage.Line
	if err == nil {
		end.Result, err = json.Marshal(out)
	}
	if err != nil && last.IsZero() {
		return nil, err
	} else if err != nil {
		end.Error, _ = encodeError(err)
		if audited, ok := w.(*statusWriter); ok {
			audited.failure = err
		}
	}
	send(end)
	return streamed{}, nil
}

// manager runs operations on this node, with the rights of the caller in their context.
func (s *Server) manager() *manage.Manager {
	return &manage.Manager{Cluster: local{s}, Reports: local{s}, Data: s.data}
}

// report makes a handler of a method of local that needs no request.
func report[Out any](f func(context.Context) (Out, error)) func(http.ResponseWriter, *http.Request) (any, error) {
	return func(_ http.ResponseWriter, r *http.Request) (any, error) { return f(r.Context()) }
}

// local is the cluster as the caller of a request may see and change it.
type local struct{ s *Server }

func (l local) Map(ctx context.Context) (*state.Map, error) {
	m, err := l.s.newest(ctx)
	if err != nil {
		return nil, err
	}
	return visible(ctx, m), nil
}

func (l local) Family(ctx context.Context, name string) (*state.Map, error) {
	m, err := l.s.newest(ctx)
	if err != nil {
		return nil, err
	}
	return visible(ctx, m.Family(name)), l.s.maySee(ctx, "getMap", name)
}

func (l local) FamilyAfter(ctx context.Context, name string, index uint64) (*state.Map, error) {
	wait, cancel := context.WithTimeout(ctx, mapWait)
	defer cancel()
	l.s.node.Wait(wait, index+1) // late or not, the map is returned as it is
	return visible(ctx, l.s.node.Map().Family(name)), context.Cause(ctx)
}

func (l local) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	return l.s.propose(ctx, cmd)
}

func (l local) Status(ctx context.Context) (manage.Status, error) {
	st := l.s.monitor.Status(ctx)
	if ofTenant(ctx) {
		st = st.ForTenant(visible(ctx, l.s.node.Map()))
	}
	return st, nil
}

func (l local) getStatus(_ http.ResponseWriter, r *http.Request) (any, error) {
	if r.URL.Query().Get("short") == "1" && !ofTenant(r.Context()) {
		return l.s.monitor.ShortStatus(r.Context()), nil
	}
	return l.Status(r.Context())
}

func (l local) Nodes(ctx context.Context) ([]manage.Node, error) {
	return withBlocked(l.s.node.Map(), l.s.monitor.Nodes(ctx)), nil
}

func (l local) TestDrives(ctx context.Context) ([]manage.Node, error) {
	nodes, err := l.Nodes(ctx)
	l.s.doctor.TestDrives(ctx, nodes)
	return nodes, err
}

func (l local) getNodes(_ http.ResponseWriter, r *http.Request) (any, error) {
	if r.URL.Query().Get("test-drives") == "1" {
		return l.TestDrives(r.Context())
	}
	return l.Nodes(r.Context())
}

func (l local) Node(context.Context) (manage.Node, error) { return l.s.monitor.ThisNode(), nil }

func (l local) Usage(ctx context.Context, all bool) (manage.Usage, error) {
	if !all {
		return l.s.visibleUsage(ctx, l.s.node.Usage()), nil
	}
	usage, err := l.allUsage(ctx)
	return l.s.visibleUsage(ctx, usage), err
}
