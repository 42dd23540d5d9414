package admin

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// namedNode is a node with a host name. Only Met may be called.
type namedNode struct{ LocalNode }

func (namedNode) Met() []monitor.Peer { return []monitor.Peer{{Addr: "store1.example:7000"}} }

func TestOpenClusterTakesChangesOnlyFromLocalBrowsers(t *testing.T) {
	const local, remote = "127.0.0.1:50000", "192.0.2.77:50000"
	for _, c := range []struct {
		name, from, host string
		headers          []string
		allowed          bool
	}{
		{"a script on another host", remote, "any.example", nil, true},
		{"Node.js, which is no browser", remote, "any.example", []string{"Sec-Fetch-Mode", "cors"}, true},
		{"a browser on the node", local, "store1.example:7000", []string{"Origin", "http://store1.example:7000"}, true},
		{"an SSH tunnel", "[::1]:50000", "localhost:8000", []string{"Sec-Fetch-Site", "same-origin"}, true},
		{"a browser on another host", remote, "store1.example:7000", []string{"Origin", "http://store1.example:7000"}, false},
		{"a proxy on the node", local, "127.0.0.1:7000", []string{"Sec-Fetch-Site", "same-origin", "X-Forwarded-For", "192.0.2.77"}, false},
		{"DNS rebinding", local, "other.example:7000", []string{"Origin", "http://other.example:7000"}, false},
		{"another origin", local, "127.0.0.1:7000", []string{"Origin", "http://other.example"}, false},
	} {
		s := New(namedNode{}, Config{Logger: slog.New(slog.DiscardHandler)})
		r := httptest.NewRequest(http.MethodPost, "/v1/vdis", nil) // without a body, it ends with status 400
		r.RemoteAddr, r.Host = c.from, c.host
		for i := 0; i < len(c.headers); i += 2 {
			r.Header.Set(c.headers[i], c.headers[i+1])
		}
		w := httptest.NewRecorder()
		s.http.Handler.ServeHTTP(w, r)
		if want := map[bool]int{true: http.StatusBadRequest, false: http.StatusForbidden}[c.allowed]; w.Code != want {
			t.Errorf("%s: status %d: %s", c.name, w.Code, w.Body)
		}
	}
}

// Without force, a shrink only asks its question.
func TestLogOfActionsShowsTheQuery(t *testing.T) {
	var log strings.Builder
	s := New(namedNode{}, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	r := httptest.NewRequest(http.MethodPost, "/v1/vdis/a/shrink?force=1", nil)
	r.RemoteAddr, r.Host = "127.0.0.1:50000", "localhost:7000"
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	if err := s.admitBrowser(r); err != nil || !strings.Contains(log.String(), "POST /v1/vdis/a/shrink?force=1") {
		t.Errorf("%v, and the log has %q", err, log.String())
	}
}

func TestSessionsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ss sessions
		begin := func(user string) string {
			key, _ := ss.begin(trust.Identity{Kind: trust.Client, Name: user})
			return key
		}
		expect := func(why, key, user string) {
			t.Helper()
			if who := ss.identify(key); who.Name != user || (user == "") != (who.Kind == trust.Refused) {
				t.Errorf("%s: %+v", why, who)
			}
		}
		ann, oldest, second := begin("ann"), begin("bob"), begin("bob")
		for range sessionsPerUserMax - 1 {
			begin("bob")
		}
		expect("the oldest of too many", oldest, "")
		expect("the next", second, "bob")
		ss.end(second)
		expect("after signing out", second, "")
		time.Sleep(sessionLife - time.Second)
		expect("another user's", ann, "ann")
		time.Sleep(time.Second)
		expect("at its end", ann, "")
	})
}
