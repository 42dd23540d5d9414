package admin

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// postUpgrade raises the cluster's level to the newest that all programs can do.
func (s *Server) postUpgrade(_ http.ResponseWriter, r *http.Request) (any, error) {
	m, err := s.newestOfAnyLevel(r.Context())
	if err != nil {
		return nil, err
	}
	if !m.Formatted() {
		return nil, s.errNoMap()
	}
	ctx, cancel := context.WithTimeoutCause(r.Context(), proposeWait, manage.ErrNoAnswer)
	defer cancel()
	nodes := s.monitor.Nodes(ctx)
	l := monitor.LevelsOf(m, nodes)
	switch {
	case l.Now == l.Newest:
		return l, nil
	case l.Can <= l.Now, l.Can < state.OldestLevel:
		return nil, fmt.Errorf("the cluster stays at level %d: install the newer release first for %s", l.Now, manage.BehindNames(l.Behind))
	}
	if m.Outdated() {
		if err := confirmAbsent(r, nodes, l.Can); err != nil {
			return nil, err
		}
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

// confirmAbsent refuses to raise the level without some nodes, unless the request has force.
func confirmAbsent(r *http.Request, nodes []manage.Node, level int) error {
	var flags struct {
		Force bool `query:"force"`
	}
	if err := bind(r, &flags); err != nil {
		return err
	}
	var absent []string
	for _, n := range nodes {
		if n.Self == nil {
			absent = append(absent, n.Addr())
		}
	}
	if len(absent) == 0 || flags.Force {
		return nil
	}
	return refuse(manage.ErrUnconfirmed, "These nodes do not respond: %s. At level %d they can return only with this release, "+
		"and the level cannot be lowered.", strings.Join(absent, ", "), level)
}
