package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// visit is a request to a secure cluster.
type visit struct {
	caller   *access.Caller
	rights   access.Rights
	action   string // the id of its route
	recorded bool   // the audit log has it
	detail   string // for the audit log
}

// Keys in a request's context.
type (
	identityKey struct{}
	visitKey    struct{}
)

// visitOf is nil in a cluster that is not secure.
func visitOf(ctx context.Context) *visit {
	v, _ := ctx.Value(visitKey{}).(*visit)
	return v
}

// below returns the visit if its caller is less than need.
func below(ctx context.Context, need access.Need) *visit {
	if v := visitOf(ctx); v != nil && v.rights.Rank < need {
		return v
	}
	return nil
}

// note tells the audit log what a request is about.
func note(ctx context.Context, detail string) {
	if v := visitOf(ctx); v != nil {
		v.detail = detail
	}
}

// withIdentity lets a connection's requests find out who is at its other end.
func (s *Server) withIdentity(ctx context.Context, nc net.Conn) context.Context {
	ctx = context.WithValue(ctx, remoteKey{}, nc.RemoteAddr())
	ctx = context.WithValue(ctx, callerKey{}, &caller{entry: s.connections.Find(nc)})
	ctx = context.WithValue(ctx, doorKey{}, sync.OnceValue(func() error { return s.door.Admit(nc.RemoteAddr(), nc.LocalAddr()) }))
	return context.WithValue(ctx, identityKey{}, sync.OnceValue(func() trust.Identity { return s.gate.Member.Identify(nc) }))
}

// identityOf says who is at the other end of a request's connection.
func identityOf(r *http.Request) trust.Identity {
	return r.Context().Value(identityKey{}).(func() trust.Identity)()
}

// guard lets only those through to a route who have the right, and records changes and refusals.
func (s *Server) guard(rt route, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if s.gate == nil || s.gate.Security() == state.SecurityOff {
			next(w, r)
			return
		}
		v := &visit{action: rt.id, caller: &access.Caller{Identity: s.identify(r), From: r.RemoteAddr, Via: via(r)}}
		// A token's id is left out: by mistake it may be the token.
		e := audit.Entry{Action: rt.id, Detail: strings.Join(strings.Fields(r.PathValue("id")+" "+r.PathValue("user")+" "+r.PathValue("tenant")+" "+r.PathValue("set")+" "+r.PathValue("key")+" "+r.PathValue("snapshot")+" "+r.PathValue("host")), " ")}
		if name := r.PathValue("name"); name != "" {
			e.VDIs = []string{name}
		}
		if err := s.admit(r.Context(), rt, v); err != nil {
			if !s.offerSignIn(w, r, rt, v.caller, err) {
				turnAway(w, r, v.caller, s.refusal(v.caller, e, err))
			}
			return
		}
		r = r.WithContext(context.WithValue(r.Context(), visitKey{}, v))
		if !rt.changes() {
			next(w, r)
			return
		}
		answer := &statusWriter{ResponseWriter: w}
		if next(answer, r); !v.recorded {
			e.Kind, e.Detail = audit.Change, strings.TrimSpace(e.Detail+" "+v.detail)
			s.gate.Record(v.caller, e, answer.failure)
		}
	}
}

func (rt *route) changes() bool {
	return rt.audited || !rt.harmless && !strings.HasPrefix(rt.pattern, "GET ")
}

// admit finds the caller's rights. A user changes something only by the leader's newest table.
func (s *Server) admit(ctx context.Context, rt route, v *visit) (err error) {
	m := s.node.Map()
	need := s.needFor(m, &rt, v.caller)
	if v.rights, err = s.gate.Require(m, v.caller, need); err != nil || v.rights.User == nil || !rt.changes() {
		return err
	}
	if m, err = s.newestOfAnyLevel(ctx); err == nil {
		v.rights, err = s.gate.Require(m, v.caller, need)
	}
	return err
}

// turnAway answers a refused request. Over TLS a browser then asks its user for a token, unless
// the request is from the status page, which has its own form for that.
func turnAway(w http.ResponseWriter, r *http.Request, c *access.Caller, err error) {
	e, status := encodeError(err)
	if c.Kind == trust.Refused {
		// A connection keeps its identity. The caller may be a node that has just joined, and that
		// this one will know by its next connection.
		w.Header().Set("Connection", "close")
	}
	if status == http.StatusUnauthorized {
		if c.TLS && !strings.HasPrefix(r.Header.Get("Authorization"), "Bearer ") {
			w.Header().Add("WWW-Authenticate", `Basic realm="Sheepdog: the password is your token"`)
		}
		w.Header().Add("WWW-Authenticate", "Bearer")
	}
	writeJSON(w, r, status, e)
}

// refusal records a denial, and tells a stranger from a user without the right. A node without a
// lease may just not have heard of the user, or of its authority, yet.
func (s *Server) refusal(c *access.Caller, e audit.Entry, err error) error {
	d, ok := errors.AsType[*access.Denial](err)
	stranger := ok && d.Unknown
	if stranger && (c.Kind == trust.Client || errors.Is(c.Fault, trust.ErrForeign)) && !s.node.Self().Lease {
		return refuse(manage.ErrStarting, "%v", access.ErrBehind)
	}
	s.gate.Record(c, e, err)
	if stranger {
		return refuse(manage.ErrUnauthenticated, "%v", err)
	}
	return err
}

// identify says who sent a request. A token counts before the connection's own identity.
func (s *Server) identify(r *http.Request) trust.Identity {
	who := identityOf(r)
	refused := func(err error) trust.Identity { return trust.Identity{Kind: trust.Refused, Fault: err, TLS: who.TLS} }
	text, shown := tokenOf(r)
	switch {
	case !who.TLS && s.gate.Security() < state.RequireTLS:
		return trust.Identity{Kind: trust.Plain}
	case !shown && who.Kind == trust.Local && who.Cert == nil && !s.ownHost(r.Host):
		return refused(fmt.Errorf("%.100q is not a name of this node: use its address", r.Host))
	case !shown:
		return who
	case !who.TLS:
		return refused(errors.New("a token needs https; others may have read this one, so replace it"))
	case strings.HasPrefix(text, sessionPrefix):
		return s.sessions.identify(text)
	}
	token, err := access.ParseToken(text)
	if err != nil {
		return refused(err)
	}
	who = token.Identity()
	who.TLS = true
	return who
}

// tokenOf finds a bearer token, or the password that a browser has asked for.
func tokenOf(r *http.Request) (text string, shown bool) {
	if _, password, ok := r.BasicAuth(); ok {
		return password, true
	}
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return text, scheme != ""
}

// ownHost says whether a request was meant for this node. A foreign page in root's browser can
// point its own name here (DNS rebinding).
func (s *Server) ownHost(host string) bool {
	bare := func(host string) string {
		if name, _, err := net.SplitHostPort(host); err == nil {
			host = name
		}
		return strings.ToLower(strings.Trim(host, "[]"))
	}
	host = bare(host)
	for _, p := range s.node.Met() {
		if bare(p.Addr) == host {
			return true
		}
	}
	machine, _ := os.Hostname()
	return net.ParseIP(host) != nil || host == "localhost" || host == bare(machine)
}

// statusWriter notes whether a request failed.
type statusWriter struct {
	http.ResponseWriter
	failure error
}

func (w *statusWriter) WriteHeader(status int) {
	if status != http.StatusOK {
		w.failure = fmt.Errorf("%d %s", status, http.StatusText(status))
	}
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// visible is the part of a map that the caller may see.
func visible(ctx context.Context, m *state.Map) *state.Map {
	switch v := below(ctx, access.Operator); {
	case v == nil:
		return m
	case v.rights.Rank == access.Reader:
		return m.Listing(v.rights.User)
	default:
		return m.View(v.rights.User)
	}
}

// visibleUsage leaves out the disks that the caller may not see.
func (s *Server) visibleUsage(ctx context.Context, u manage.Usage) manage.Usage {
	if below(ctx, access.Reader) != nil {
		view := visible(ctx, s.node.Map())
		u = maps.Clone(u)
		maps.DeleteFunc(u, func(vid uint32, _ uint64) bool { return view.VDI(vid) == nil })
	}
	return u
}

// maySee refuses a client that asks for another user's disk. Its view alone would say that there is
// no such disk, and send a person the wrong way.
func (s *Server) maySee(ctx context.Context, action, name string) error {
	v := below(ctx, access.Reader)
	if v == nil || name == "" || v.rights.User.Knows(name) {
		return nil
	}
	_, err := s.gate.Export(s.node.Map(), v.caller, name, "")
	s.gate.Record(v.caller, audit.Entry{Action: action, VDIs: []string{name}}, err)
	return err
}

// propose is agree for a caller who has the right. It records the outcome.
func (s *Server) propose(ctx context.Context, cmd *state.Command) (result state.Result, err error) {
	v := visitOf(ctx)
	if v == nil {
		if result, err = s.agree(ctx, cmd); err == nil && cmd.GrantHost != nil {
			s.spread(ctx, result.Index) // the host may connect to any portal at once
		}
		return result, err
	}
	v.recorded = true
	record := s.gate.Begin(v.caller, access.Describe(cmd))
	if err = s.gate.Command(s.node.Map(), v.caller, cmd); err == nil {
		err = s.gate.Pace(ctx, cmd)
	}
	if err == nil {
		result, err = s.agree(ctx, cmd)
	}
	record(errors.Join(err, result.Err()))
	if kind, _ := cmd.Kind(); err == nil && kind.ChangesRights {
		s.spread(ctx, result.Index)
	}
	return result, err
}
