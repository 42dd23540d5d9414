package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	freshWait  = 10 * time.Second // that a node may take to learn what its cluster agreed on
	freshPause = 100 * time.Millisecond
)

// newest is the agreed map, with everything that was agreed before the call. A node that was just
// started, or is cut off, has an older one, which lacks disks.
func (s *Server) newest(ctx context.Context) (*state.Map, error) {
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
		d := s.known.Load()
		switch {
		case d != nil && (d.hopeless() || ctx.Err() != nil && d.Waits()):
			return nil, fmt.Errorf("%w: %s. Next step: %s", manage.ErrStarting, d.text, d.next)
		case ctx.Err() != nil:
			return nil, fmt.Errorf("%w: %w", manage.ErrStarting, err)
		}
		wait.Sleep(ctx, freshPause)
	}
}
