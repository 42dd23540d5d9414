package nvme

import (
	"context"
	"errors"
	"slices"
)

// slotIDs is how many controller IDs a slot has. The first is not used.
const slotIDs = 4096

var (
	errSuperseded = errors.New("the host has a newer controller on this server")
	errTooMany    = errors.New("the host has too many controllers on this server")
)

// subsystem is what a server knows of one subsystem's controllers. Server.mu guards it.
type subsystem struct {
	byID    map[uint16]*controller // from Connect until their end
	enabled []*controller          // oldest first
	turns   []*turn                // those that have not drained
}

// register gives a new controller its ID. It reports false if none is free.
func (s *Server) register(c *controller, slot int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	sub := s.subsystems[c.subsystem]
	if sub == nil {
		sub = &subsystem{byID: map[uint16]*controller{}}
		s.subsystems[c.subsystem] = sub
	}
	for range slotIDs {
		s.nextID = s.nextID%(slotIDs-1) + 1
		if id := uint16(slot*slotIDs + s.nextID); sub.byID[id] == nil {
			c.id, c.sub, sub.byID[id] = id, sub, c
			return true
		}
	}
	return false
}

// find returns an enabled controller, or nil.
func (s *Server) find(subsystem string, id uint16) *controller {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sub := s.subsystems[subsystem]; sub != nil && slices.Contains(sub.enabled, sub.byID[id]) {
		return sub.byID[id]
	}
	return nil
}

// enable makes c its host's newest controller, and so starts its turns.
func (s *Server) enable(c *controller) {
	s.mu.Lock()
	if c.ctx.Err() != nil {
		s.mu.Unlock()
		return
	}
	c.sub.enabled = append(c.sub.enabled, c)
	var own []*controller
	if !c.discovery {
		own = c.sub.electLocked(c.host)
	}
	s.mu.Unlock()
	if len(own) > hostControllersMax {
		own[0].close(errTooMany)
	}
}

// unregister removes a controller that has ended. Its last turn may still drain.
func (s *Server) unregister(c *controller) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.sub.byID[c.id] != c {
		return
	}
	delete(c.sub.byID, c.id)
	c.sub.enabled = slices.DeleteFunc(c.sub.enabled, func(o *controller) bool { return o == c })
	if !c.discovery {
		c.sub.electLocked(c.host)
	}
	s.tidyLocked(c)
}

func (s *Server) tidyLocked(c *controller) {
	if len(c.sub.byID) == 0 && len(c.sub.turns) == 0 && s.subsystems[c.subsystem] == c.sub {
		delete(s.subsystems, c.subsystem)
	}
}

// electLocked lets only a host's newest controller take turns (NV1). A host that has restarted thus
// need not wait for its old controller's keep-alive time. It returns the host's controllers.
func (sub *subsystem) electLocked(host string) []*controller {
	own := slices.DeleteFunc(slices.Clone(sub.enabled), func(c *controller) bool { return c.host != host })
	for i, c := range own {
		newest := i == len(own)-1
		switch {
		case newest && c.depose == nil:
			var lead context.Context
			lead, c.depose = context.WithCancelCause(c.ctx)
			c.leads <- lead
		case !newest && c.depose != nil:
			c.depose(errSuperseded)
			c.depose = nil
			select {
			case <-c.leads: // it had not noticed yet
			default:
			}
		}
	}
	return own
}

// beginTurn records a turn, and returns those that must drain before it (NV3): all that have ended,
// and those of the same host, which are about to.
func (s *Server) beginTurn(t *turn) (earlier []*turn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.ctx.Err() != nil {
		return nil
	}
	for _, o := range t.c.sub.turns {
		if o.ctx.Err() != nil || o.c.host == t.c.host {
			earlier = append(earlier, o)
		}
	}
	t.c.sub.turns = append(t.c.sub.turns, t)
	return earlier
}

// forgetTurn removes a turn that has drained.
func (s *Server) forgetTurn(t *turn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.c.sub.turns = slices.DeleteFunc(t.c.sub.turns, func(o *turn) bool { return o == t })
	s.tidyLocked(t.c)
}
