package admin

import (
	"net/http"
	"net/url"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// leadToHTTPS redirects a browser that asks a secure node for the status page by http. Root on the
// node may read the page that way. Requests to the API are refused instead: their clients should
// learn of the mistake.
func (s *Server) leadToHTTPS(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.needsHTTPS(r) {
			next.ServeHTTP(w, r)
			return
		}
		to := url.URL{Scheme: "https", Host: r.Host, Path: "/", RawQuery: r.URL.RawQuery}
		http.Redirect(w, r, to.String(), http.StatusTemporaryRedirect) // browsers remember a permanent one
	})
}

func (s *Server) needsHTTPS(r *http.Request) bool {
	if r.URL.Path != "/" || r.Host == "" || r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	if s.gate == nil || s.gate.Security() != state.RequireTLS || s.gate.Member.NotAfter().IsZero() {
		return false // plain requests are served, or the node has no certificate yet
	}
	_, hasToken := tokenOf(r) // its owner must be told that others may have read it
	who := identityOf(r)
	return !who.TLS && who.Kind != trust.Local && !hasToken
}
