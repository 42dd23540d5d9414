// Package page is the status page that every node serves at http://NODE:7000/.
//
// The node renders the whole page from an [admin.Overview], so it works without scripts. One small
// script fetches it again every two seconds and changes only what differs. The page changes
// nothing in the cluster, and its links are relative, so a proxy can show it to anybody.
package page

import (
	"bytes"
	"embed"
	"html/template"
	"net/http"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
)

//go:embed page.html files
var content embed.FS

var html = template.Must(template.New("page.html").Funcs(formats).ParseFS(content, "page.html"))

// policy lets the browser load nothing but the node's own files, and run no inline script.
const policy = "default-src 'self'; base-uri 'none'; form-action 'self'; object-src 'none'"

// Serve is an [admin.Page].
func Serve(w http.ResponseWriter, r *http.Request, overview func() *admin.Overview) {
	w.Header().Set("Content-Security-Policy", policy)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-cache")
	if file, ok := strings.CutPrefix(r.URL.Path, "/page/"); ok {
		http.ServeFileFS(w, r, content, "files/"+file)
		return
	}
	var page bytes.Buffer
	if err := html.Execute(&page, newView(overview(), strings.TrimSpace(r.URL.Query().Get("q")))); err != nil {
		http.Error(w, "render the status page: "+err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Write(page.Bytes())
}
