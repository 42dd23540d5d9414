package lead

import (
	"context"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// poolRest is how long a pool stays after its last VDI has left it.
	poolRest = 3 * time.Second
	// poolRestLong applies instead to a pool that this leader never saw in use: it may have been
	// added for a VDI that is about to be created. It also applies while a shared VDI is open,
	// because only the old group knows the outcome of an unanswered write (R25).
	poolRestLong = time.Minute
)

// idlePools tracks the pools that are not in use. Only Run uses it.
type idlePools struct {
	used map[uint16]bool      // this leader has seen it in use
	due  map[uint16]time.Time // when to remove it
}

// look notes which pools a new map leaves unused.
func (ip *idlePools) look(m *state.Map) {
	unused, used, due := m.UnusedPools(), map[uint16]bool{}, map[uint16]time.Time{}
	shared := func(s *state.Session) bool { return !s.Read && m.VDI(s.Vid).Shared }
	for _, p := range m.LivePools() {
		switch at, known := ip.due[p.ID]; {
		case !slices.Contains(unused, p):
			used[p.ID] = true
		case known:
			due[p.ID] = at
		case ip.used[p.ID] && !slices.ContainsFunc(m.Sessions, shared):
			due[p.ID] = time.Now().Add(poolRest)
		default:
			due[p.ID] = time.Now().Add(poolRestLong)
		}
	}
	ip.used, ip.due = used, due
}

// removePools removes the pools that have been unused for long enough. Apply refuses a pool that
// has come into use meanwhile.
func (l *Leader) removePools(ctx context.Context) {
	for id, at := range l.pools.due {
		if time.Now().Before(at) {
			continue
		}
		l.task(ctx, "remove pool", func(ctx context.Context) bool {
			ok := l.propose(ctx, "remove pool", &state.Command{RemovePool: &state.RemovePool{Pool: id}})
			if ok {
				l.log.Info("removed a pool that has no VDIs", "pool", id)
			}
			return ok
		})
	}
}
