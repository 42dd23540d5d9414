package admin

import (
	"fmt"
	"net/http"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func (s *Server) getFindings(http.ResponseWriter, *http.Request) (any, error) {
	if a := s.monitor.Latest(); a != nil {
		return a, nil
	}
	return nil, manage.Refuse(manage.ErrStarting, "", "this node has no current assessment yet")
}

func (s *Server) getHealth(_ http.ResponseWriter, r *http.Request) (any, error) {
	d := s.monitor.Condition()
	why := "it was just started"
	if below(r.Context(), access.Reader) != nil {
		d, why = nil, "`sheep status` shows the reason"
	}
	if !s.node.Self().Lease {
		if d != nil && d.Is.State() != "running" {
			why = d.Text
		}
		return nil, fmt.Errorf("this node has no lease and is not serving (%s)", why)
	}
	if d == nil {
		return manage.Done{OK: true}, nil
	}
	return Healthy{true, *d}, nil
}

// getCondition answers at once, however the cluster is.
func (s *Server) getCondition(http.ResponseWriter, *http.Request) (any, error) {
	if d := s.monitor.Condition(); d != nil {
		return *d, nil
	}
	return manage.Told{Is: manage.Joining, Text: "this node was just started"}, nil
}

// hopeless says that nothing can be agreed on until a person has done something.
func hopeless(is manage.Condition) bool {
	return is == manage.NoMajority || is == manage.NoRoomToVote || is == manage.Superseded || is == manage.Forked || is == manage.Rescuing
}
