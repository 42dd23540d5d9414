package admin

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// The status page trades a user's token for a session key, so a browser never stores the token. The
// key stands for the token on one node: each request is checked against the user's current role,
// and ends with the token's revocation.
//
// The page sends the key as a bearer token. A cookie would also go to every other port of the host,
// and browsers would attach it to the requests of other sites.

const (
	sessionPrefix      = "sheepsession1."
	sessionLife        = 12 * time.Hour
	sessionsPerUserMax = 32 // a further sign-in ends the oldest
)

// SignIn is the answer of POST /v1/session.
type SignIn struct {
	Key   string    `json:"key" description:"a bearer token for this node only"`
	User  string    `json:"user"`
	Role  string    `json:"role"`
	Until time.Time `json:"until"`
}

func (s *Server) sessionRoutes() []route {
	// As harmless routes they work without a quorum, when the page is needed most. They write the
	// audit log themselves.
	return []route{
		{pattern: "POST /v1/session", id: "signIn", need: access.Reader, tenants: true, strict: true, harmless: true, answer: s.postSession, out: SignIn{},
			summary: "Trade the bearer token for a session key, as the status page does"},
		{pattern: "DELETE /v1/session", id: "signOut", need: access.Client, strict: true, harmless: true, answer: s.deleteSession, out: manage.Done{},
			summary: "End the session whose key is the bearer token"},
	}
}

type session struct {
	hash  [sha256.Size]byte // of its key
	who   trust.Identity
	until time.Time
}

// sessions are kept in memory, so a restart of the node ends them.
type sessions struct {
	mu   sync.Mutex
	open []session // oldest first
}

func (ss *sessions) begin(who trust.Identity) (key string, until time.Time) {
	key, until = sessionPrefix+rand.Text(), time.Now().Add(sessionLife)
	ss.mu.Lock()
	defer ss.mu.Unlock()
	var kept []session
	own := 1
	for _, x := range slices.Backward(ss.open) {
		if x.who.Name == who.Name {
			own++
		}
		if time.Now().Before(x.until) && (x.who.Name != who.Name || own <= sessionsPerUserMax) {
			kept = append(kept, x)
		}
	}
	slices.Reverse(kept)
	ss.open = append(kept, session{sha256.Sum256([]byte(key)), who, until})
	return key, until
}

func (ss *sessions) identify(key string) trust.Identity {
	hash := sha256.Sum256([]byte(key))
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for _, x := range ss.open {
		if x.hash == hash && time.Now().Before(x.until) {
			return x.who
		}
	}
	return trust.Identity{Kind: trust.Refused, Fault: errors.New("the session has ended: sign in again"), TLS: true}
}

func (ss *sessions) end(key string) {
	hash := sha256.Sum256([]byte(key))
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.open = slices.DeleteFunc(ss.open, func(x session) bool { return x.hash == hash })
}

// sessionKey returns the request's session key, if it has one.
func sessionKey(r *http.Request) (key string, ok bool) {
	key, _ = tokenOf(r)
	return key, strings.HasPrefix(key, sessionPrefix)
}

// via is what the audit log calls the way that a request came.
func via(r *http.Request) string {
	if _, ok := sessionKey(r); ok {
		return "page"
	}
	return "http"
}

func (s *Server) postSession(w http.ResponseWriter, r *http.Request) (any, error) {
	v := visitOf(r.Context())
	if v == nil {
		return nil, errNotSecure
	}
	if _, again := sessionKey(r); again || v.caller.Kind != trust.Client || v.caller.Cert != nil {
		return nil, manage.Malformed("signing in needs https, and a user's token as the bearer token")
	}
	key, until := s.sessions.begin(v.caller.Identity)
	s.gate.Record(v.caller, audit.Entry{Kind: audit.Change, Action: "signIn"}, nil)
	w.Header().Set("Cache-Control", "no-store")
	return SignIn{Key: key, User: v.caller.Name, Role: v.rights.Rank.String(), Until: until}, nil
}

func (s *Server) deleteSession(_ http.ResponseWriter, r *http.Request) (any, error) {
	v := visitOf(r.Context())
	if v == nil {
		return nil, errNotSecure
	}
	key, ok := sessionKey(r)
	if !ok {
		return nil, manage.Malformed("signing out needs the session's key as the bearer token")
	}
	s.sessions.end(key)
	s.gate.Record(v.caller, audit.Entry{Kind: audit.Change, Action: "signOut"}, nil)
	return manage.Done{OK: true}, nil
}
