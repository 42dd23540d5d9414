// Package page is the status page that every node serves at http://NODE:7000/.
//
// The node renders the whole page from an [admin.Overview], so it can be read without scripts. It
// has buttons only for what its [admin.Viewer] may do. The scripts in the directory files fetch the
// page again every two seconds and change only what differs. For a button they open a dialog and
// call the public API, which checks the rights and writes the audit log: this package changes
// nothing itself. All links are relative, so a proxy can serve the page under any path.
//
// The dialogs get their consequences from the API, so they say what the commands say. An element of
// the class "live" states health or gives advice, and is hidden while the page is not up to date.
package page

import (
	"bytes"
	"embed"
	"html/template"
	"net/http"
	"strings"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
)

//go:embed *.html files
var content embed.FS

// html is parsed at its first use, so that other commands of the program start faster.
var html = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("page.html").Funcs(formats).ParseFS(content, "*.html"))
})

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
	viewer := admin.ViewerOf(r)
	var v any
	name, status, wanted := "page.html", http.StatusOK, listingOf(r.URL.Query())
	switch {
	case viewer.Stranger:
		v, status = &view{Viewer: viewer}, http.StatusUnauthorized
	case viewer.Tenant:
		v, name = newTenantView(overview(), wanted.Query, viewer), "tenant.html"
	default:
		v = newView(overview(), wanted, viewer)
	}
	var page bytes.Buffer
	if err := html().ExecuteTemplate(&page, name, v); err != nil {
		http.Error(w, "render the status page: "+err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	if viewer.Operates || viewer.Stranger { // a dashboard may still embed the read-only page
		w.Header().Set("Content-Security-Policy", policy+"; frame-ancestors 'none'")
	}
	w.WriteHeader(status)
	w.Write(page.Bytes())
}
