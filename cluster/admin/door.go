package admin

import (
	"io/fs"
	"net"
	"net/http"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// Door decides who may use a private node without credentials.
type Door interface {
	// Shut reports whether strangers are refused at the moment.
	Shut() bool
	// Admit returns nil if the peer of a connection is no stranger.
	Admit(peer, local net.Addr) error
}

// doorKey has, in a request's context, a function that returns the door's verdict.
type doorKey struct{}

// behindDoor refuses the requests without TLS that a private node does not admit. Those with TLS
// need credentials anyway.
func (s *Server) behindDoor(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := s.checkDoor(r)
		if err == nil {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Connection", "close")
		if strings.Contains(r.Header.Get("Accept"), "text/html") {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		e, status := encodeError(err)
		writeJSON(w, r, status, e)
	})
}

// checkDoor also refuses a web page in an admitted user's browser. The page's site can point its
// own name at this node (DNS rebinding), and the page could then read the answers.
func (s *Server) checkDoor(r *http.Request) error {
	if s.door == nil || !s.door.Shut() || identityOf(r).TLS {
		return nil
	}
	if err := r.Context().Value(doorKey{}).(func() error)(); err != nil {
		return refuse(fs.ErrPermission, "%v", err)
	}
	if r.Host != "" && r.Header.Get(manage.ProgramHeader) == "" && !s.ownHost(r.Host) {
		return refuse(fs.ErrPermission, "%.100q is not a name of this node: use its address", r.Host)
	}
	return nil
}
