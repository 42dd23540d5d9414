package admin

import (
	"context"
	"io/fs"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// Viewer is who requests the status page. It decides only what the page offers: the API checks
// every action itself.
type Viewer struct {
	User, Role string // both empty in an open cluster
	Operates   bool   // it may change VDIs and nodes
	Session    bool   // it has signed in, so it can sign out
	Stranger   bool   // it must sign in before it sees anything
	Tenant     bool   // it is the user of a tenant, whose Overview has only Time, Map and VDIs
}

type viewerKey struct{}

// ViewerOf returns the viewer of a request to a [Page].
func ViewerOf(r *http.Request) Viewer {
	v, _ := r.Context().Value(viewerKey{}).(Viewer)
	return v
}

func withViewer(r *http.Request, v Viewer) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), viewerKey{}, v))
}

// viewer describes the caller of a request that was admitted.
func (s *Server) viewer(r *http.Request) Viewer {
	if withoutCredentials(r) {
		return Viewer{Operates: s.checkOnThisNode(r) == nil}
	}
	v := visitOf(r.Context())
	_, session := sessionKey(r)
	return Viewer{User: s.gate.Name(v.caller), Role: v.rights.Rank.String(), Operates: v.rights.Rank >= access.Operator, Session: session,
		Tenant: v.rights.OfTenant()}
}

// withoutCredentials reports that a request was admitted only because the cluster is open, or is
// still being secured.
func withoutCredentials(r *http.Request) bool {
	v := visitOf(r.Context())
	return v == nil || v.caller.Kind == trust.Plain
}

// admitBrowser keeps browsers from changing an open cluster, unless they run on this node. Other
// programs are not affected: only browsers send these headers, and a web page cannot remove them.
func (s *Server) admitBrowser(r *http.Request) error {
	browser := r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != ""
	if !browser || r.Method == http.MethodGet || r.Method == http.MethodHead || !withoutCredentials(r) {
		return nil
	}
	err := s.checkOnThisNode(r)
	if err == nil { // an open cluster has no audit log
		s.log.Info("action from the status page", "request", r.Method+" "+r.URL.RequestURI(), "from", r.RemoteAddr)
	}
	return err
}

// checkOnThisNode returns nil if a request comes from this machine and was meant for this node. A
// foreign site can point its own name at the node (DNS rebinding), and a proxy on this machine
// connects for browsers anywhere.
func (s *Server) checkOnThisNode(r *http.Request) error {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	ip := net.ParseIP(host)
	proxied := slices.ContainsFunc([]string{"Forwarded", "X-Forwarded-For", "X-Real-Ip", "Via"}, func(name string) bool { return r.Header.Get(name) != "" })
	if proxied || !ip.IsLoopback() && !slices.Contains(trust.OwnAddresses(), ip.String()) {
		return refuse(fs.ErrPermission, "an open cluster accepts changes only from a browser on the node itself: use an SSH tunnel, or secure the cluster")
	}
	if !s.ownHost(r.Host) {
		return refuse(fs.ErrPermission, "%.100q is not a name of this node: use its address", r.Host)
	}
	return nil
}

// offerSignIn answers a browser that was refused the status page with the form for signing in. It
// returns false for all other requests.
func (s *Server) offerSignIn(w http.ResponseWriter, r *http.Request, rt route, c *access.Caller, denial error) bool {
	if rt.id != "getPage" || s.page == nil || !c.TLS || !strings.Contains(r.Header.Get("Accept"), "text/html") {
		return false
	}
	if _, shown := tokenOf(r); shown || c.Cert != nil { // every visit begins without credentials
		s.gate.Record(c, audit.Entry{Action: rt.id}, denial)
	}
	w.Header().Set("WWW-Authenticate", "Bearer")
	s.page(w, withViewer(r, Viewer{Stranger: true}), nil)
	return true
}
