package admin

import (
	"net/http"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func (s *Server) getSpace(_ http.ResponseWriter, r *http.Request) (any, error) {
	var q manage.SpaceRequest
	if err := bind(r, &q); err != nil {
		return nil, err
	}
	m, err := s.newest(r.Context())
	if err != nil {
		return nil, err
	}
	if !m.Formatted() {
		return nil, s.errNoMap()
	}
	space, err := manage.SelectedSpace(m, s.monitor.AskServing(r.Context(), m), time.Now(), q)
	if err == nil && ofTenant(r.Context()) {
		space = space.ForTenant(visible(r.Context(), m))
	}
	return space, err
}
