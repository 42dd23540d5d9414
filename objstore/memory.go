package objstore

import "sync/atomic"

// Memory is a budget for block tables and staged writes. The open stores that have it in their
// Config get equal shares. Changed tables may exceed a share by half until their checkpoint.
type Memory struct {
	bytes  int64
	stores atomic.Int64
}

// NewMemory returns a budget of so many bytes.
func NewMemory(bytes int64) *Memory { return &Memory{bytes: bytes} }

// join is called with 1 when a store has opened, and with -1 when it closes.
func (m *Memory) join(d int64) {
	if m != nil {
		m.stores.Add(d)
	}
}

func (m *Memory) share() int64 { return m.bytes / max(1, m.stores.Load()) }

// tableCacheMax bounds the tables in memory.
func (s *Store) tableCacheMax() int64 {
	if m := s.cfg.Memory; m != nil {
		return m.share() - s.pendingMax()
	}
	return s.cfg.TableCacheBytes
}

// changedObjectsMax is how many changed objects start a checkpoint. Their tables cannot leave
// memory, and more objects change while it runs.
func (s *Store) changedObjectsMax() int64 {
	if s.cfg.Memory != nil {
		return max(1, min(int64(s.cfg.CheckpointObjects), s.tableCacheMax()/tableCost/3))
	}
	return int64(s.cfg.CheckpointObjects)
}

// pendingMax bounds the staged records that are not yet in the journal's file.
func (s *Store) pendingMax() int64 {
	if m := s.cfg.Memory; m != nil {
		return min(s.cfg.PendingBytesMax, m.share()/16)
	}
	return s.cfg.PendingBytesMax
}

// memoryUsed is for back pressure (rule 22). The objects that change during a checkpoint may pin
// half of the table cache. It returns the part of that which they use, as a part of the
// checkpoint's budget.
func (s *Store) memoryUsed(run *progress) int64 {
	if s.cfg.Memory == nil {
		return 0
	}
	pinned := (s.checkpoints.objects.Load() - run.objects) * tableCost
	return int64(float64(run.budget) * float64(pinned) / float64(max(1, s.tableCacheMax()/2)))
}
