package objstore

import (
	"sync"
	"sync/atomic"
)

// Memory is a budget for block tables and staged writes. The open stores that have it in their
// Config get equal shares. Changed tables may exceed a share by half until their checkpoint.
type Memory struct {
	bytes  int64
	stores atomic.Int64
	open   atomic.Pointer[sync.Map] // by store; the pointer keeps Memory comparable
}

// NewMemory returns a budget of so many bytes.
func NewMemory(bytes int64) *Memory { return &Memory{bytes: bytes} }

func (m *Memory) openStores() *sync.Map {
	m.open.CompareAndSwap(nil, new(sync.Map))
	return m.open.Load()
}

// join is called when a store has opened.
func (m *Memory) join(s *Store) {
	if m != nil {
		m.stores.Add(1)
		m.openStores().Store(s, nil)
	}
}

// leave is called when it closes.
func (m *Memory) leave(s *Store) {
	if m != nil {
		m.stores.Add(-1)
		m.openStores().Delete(s)
	}
}

// Yield is for a machine that is short of memory. It drops tables of up to so many bytes, and
// returns their size. The stores then keep no more than they have, until a call with a negative
// number lets them grow by so much. They may always use a sixteenth of the budget for tables.
func (m *Memory) Yield(bytes int64) (dropped int64) {
	each := bytes / max(1, m.stores.Load())
	for key := range m.openStores().Range {
		s := key.(*Store)
		had := s.tables.bytes()
		s.tables.yielded.Store(max(0, s.tableCacheMax()-had+each))
		if bytes > 0 {
			s.cacheShrink(nil)
			dropped += max(0, had-s.tables.bytes())
		}
	}
	return dropped
}

// keptPart of the table cache stays however short of memory the machine is.
const keptPart = 16

// tablesKept is the size above which tables leave memory now. Changed ones cannot leave, and must
// not push out the part that stays.
func (s *Store) tablesKept() int64 {
	most := s.tableCacheMax()
	least := min(most, most/keptPart+s.checkpoints.objects.Load()*tableCost)
	return max(least, most-s.tables.yielded.Load())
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
