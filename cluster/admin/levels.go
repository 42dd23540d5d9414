package admin

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// postUpgrade raises the cluster's level to the newest that all programs can do.
func (s *Server) postUpgrade(_ http.ResponseWriter, r *http.Request) (any, error) {
	if !s.node.Map().Formatted() {
		return nil, s.errNoMap()
	}
	ctx, cancel := context.WithTimeoutCause(r.Context(), proposeWait, ErrNoAnswer)
	defer cancel()
	m := s.node.Map()
	l := monitor.LevelsOf(m, s.monitor.Nodes(ctx))
	switch {
	case l.Now == l.Newest:
		return l, nil
	case l.Can <= l.Now:
		return nil, fmt.Errorf("the cluster stays at level %d: install the newer release first for %s", l.Now, manage.BehindNames(l.Behind))
	}
	raise := &state.Raise{Level: l.Can}
	for _, n := range m.Nodes { // as they were before they were asked
		if !n.Removed {
			raise.Members = append(raise.Members, state.Member{Node: n.ID, Inc: n.Inc})
		}
	}
	res, err := s.node.Propose(ctx, &state.Command{ID: rand.Text(), Time: time.Now(), Raise: raise})
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("raise the cluster's level to %d: %w", l.Can, err)
	}
	l.Now = l.Can
	return l, nil
}
