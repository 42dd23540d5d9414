package node

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// follow gives newer maps to the engine, and wakes the joiner for them.
func (s *service) follow() {
	sub := s.cons.Subscribe()
	defer sub.Cancel()
	for {
		s.use(s.cons.Map())
		s.wake()
		select {
		case <-sub.C:
		case <-s.life.ctx.Done():
			return
		}
	}
}

// use gives the engine a map. A lease that waits for the map becomes valid after that: reads and
// writes must be judged by the map of the lease's index (R12 d), and it is not enough that raft has
// applied it here.
//
// The engine takes each map once, and reads it as this incarnation. So it gets no map that names
// another incarnation of this node. From the end of one incarnation until the next is registered,
// the engine keeps its last map, and has no lease.
func (s *service) use(m *state.Map) {
	self := s.Self()
	if self.Node == state.NoNode || m.Outdated() {
		return
	}
	if me := m.Node(self.Node); me == nil || me.Inc != self.Inc {
		return
	}
	s.useMu.Lock()
	defer s.useMu.Unlock()
	s.usingSince.Store(int64(s.clock()))
	s.engine.MapChanged(m)
	s.usingSince.Store(0)
	s.inUse.Store(max(s.inUse.Load(), m.Index))
	s.holder.Applied()
}

const (
	// If the engine has not looked at its groups for this long, or takes this long to use a map,
	// then a disk hangs and holds up more than its own groups.
	ticksLateMax = 2 * time.Second
	mapLateMax   = 3 * time.Second
)

// stuck is how long the engine or a disk has hung. It is 0 if that is bearable. A node that hangs
// serves nobody, so it asks for no lease, and others serve instead.
func (s *service) stuck() time.Duration {
	if d := s.engine.Stuck(); d > s.pulse.Stretch(ticksLateMax) {
		return d
	}
	if since := s.usingSince.Load(); since != 0 {
		if d := s.clock() - time.Duration(since); d > s.pulse.Stretch(mapLateMax) {
			return d
		}
	}
	// A store has its own limits, which depend on --disk-timeout.
	if d := s.stores.late(); d > 0 && d >= s.pulse.Stretch(min(d, ticksLateMax)) {
		return d
	}
	return 0
}
