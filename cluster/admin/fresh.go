package admin

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	freshWait  = 10 * time.Second // that a node may take to learn what its cluster agreed on
	freshPause = 100 * time.Millisecond
)

// newest is newestOfAnyLevel, but refuses a cluster whose level has yet to be raised.
func (s *Server) newest(ctx context.Context) (*state.Map, error) {
	m, err := s.newestOfAnyLevel(ctx)
	if err == nil && m.Outdated() {
		return nil, state.ErrOutdated
	}
	return m, err
}

// newestOfAnyLevel is the agreed map, with everything that was agreed before the call. A node that
// was just started, or is cut off, has an older one, which lacks disks.
func (s *Server) newestOfAnyLevel(ctx context.Context) (*state.Map, error) {
	if s.can.Replacing() && s.node.Cluster() == "" {
		return nil, s.errNoMap()
	}
	if s.can.Latest == nil || !s.node.Map().Formatted() && s.node.Cluster() == "" {
		return s.node.Map(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, freshWait)
	defer cancel()
	for {
		index, err := s.can.Latest(ctx)
		if err == nil && s.node.Wait(ctx, index) == nil {
			return s.node.Map(), nil
		}
		d := s.monitor.Condition()
		switch {
		case d != nil && (hopeless(d.Is) || ctx.Err() != nil && d.Is.Waits()):
			return nil, refuse(manage.ErrStarting, "%s. Next step: %s", d.Text, d.Next)
		case ctx.Err() != nil:
			return nil, fmt.Errorf("%w: %w", manage.ErrStarting, err)
		}
		wait.Sleep(ctx, freshPause)
	}
}

// caughtUp is for requests that use the node's own map, and so work without a quorum. After a start
// that map is empty or old, so they wait until the node has had the newest map once.
func (s *Server) caughtUp(ctx context.Context) error {
	if s.hadNewest.Load() || s.node.Self().Lease {
		s.hadNewest.Store(true)
		return nil
	}
	m, err := s.newest(ctx)
	if err == nil && m.Formatted() {
		s.hadNewest.Store(true)
	}
	return err
}

// afterStart makes a handler wait for caughtUp.
func (s *Server) afterStart(f func(http.ResponseWriter, *http.Request) (any, error)) func(http.ResponseWriter, *http.Request) (any, error) {
	return func(w http.ResponseWriter, r *http.Request) (any, error) {
		if err := s.caughtUp(r.Context()); err != nil {
			return nil, err
		}
		return f(w, r)
	}
}
