package admin

import (
	"net/http"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

const ifMatchHelp = "The uid or the etag of the VDI, in quotes; a list if the request names several. " +
	"With the uid it must be the same VDI, and with the etag also unchanged. It needs level 12."

// conditional returns m with the preconditions that a request has for these VDIs.
func conditional(r *http.Request, m *manage.Manager, names []string) (*manage.Manager, error) {
	lines := r.Header.Values("If-Match")
	if lines == nil {
		return m, nil
	}
	return m.IfMatch(r.Context(), names, strings.Join(lines, ","))
}

// checkIfMatch refuses a precondition that the route would ignore.
func (rt *route) checkIfMatch(r *http.Request) error {
	changes := r.Method != http.MethodGet && r.Method != http.MethodHead && !rt.harmless
	if changes && !rt.conditional && r.Header.Values("If-Match") != nil {
		return manage.Malformed("this route takes no If-Match: /v1/openapi.json shows those that do")
	}
	return nil
}
