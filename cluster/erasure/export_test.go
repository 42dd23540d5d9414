package erasure

import "github.com/sheepdog-go/sheepdog/cluster/state"

// SweepSoon has the primary of a group look for shards without a record.
func (svc *Service) SweepSoon(id state.GroupID) {
	pg := svc.served(id)
	pg.mu.Lock()
	defer pg.mu.Unlock()
	pg.sweepSoon()
}
