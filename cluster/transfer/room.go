package transfer

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A transfer stops at the fill limit of the new group's drives, and leaves the rest to guests
// (R33). The new group's primary remembers for which nodes it waits, so that the balancer can act.

// arrivalSize is what the primary of a new group knows of the room that a family needs there.
type arrivalSize struct {
	transfer uint64 // its ID
	bytes    int64
	full     []state.NodeID // the members that had no room at the last attempt
}

// checkRoom returns nil if all members may take more of a family.
func (s *Service) checkRoom(tx replica.Tx, family arrivalID) error {
	m := tx.Map
	t := m.TransferOf(family.root)
	if t == nil {
		return nil
	}
	full, err := tx.Filled(urgent(m, t))
	if err != nil || full == nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if size := s.sizes[family]; size != nil {
		size.full = full
	}
	return replica.ErrFillLimit
}

// urgent reports whether a transfer may use a part of the guests' reserve. It may if it frees space
// on the same drives in the end.
func urgent(m *state.Map, t *state.Transfer) bool {
	from, to := m.Pools[t.From], m.Pools[t.To]
	return savesSpace(from, to) && to.Class == from.Class
}

// savesSpace says that data at rest takes less space in one pool than in another.
func savesSpace(from, to *state.Pool) bool {
	factor := func(p *state.Pool) float64 {
		if p.Code.Encodes() {
			return float64(p.Code.Shards()) / float64(p.Code.Data)
		}
		return float64(p.Copies)
	}
	return factor(to) < factor(from) || factor(to) == factor(from) && to.Code.Compress && !from.Code.Compress
}

// noteSize follows the steps of an attempt, for Shortages.
func (s *Service) noteSize(family arrivalID, m *wire.Transfer, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bytes, ok := replica.ParseSize(data); ok && m.Step == wire.TransferBegin {
		if size := s.sizes[family]; size == nil || size.transfer != m.Attempt.ID {
			s.sizes[family] = &arrivalSize{transfer: m.Attempt.ID}
		}
		s.sizes[family].bytes = bytes
	} else if m.Step == wire.TransferFlush {
		delete(s.sizes, family)
	}
}

// Shortages lists the nodes for whose room transfers wait, in the groups that this node leads.
func (s *Service) Shortages() (list []replica.Shortage) {
	self := s.rt.Self()
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.rt.Map() // under the lock, so that it has every transfer in sizes
	for family, size := range s.sizes {
		if t := m.TransferOf(family.root); t == nil || t.ID != size.transfer || t.Switched.Has(family.group.Index()) {
			delete(s.sizes, family)
			continue
		}
		for _, node := range size.full {
			if sg := m.Group(family.group); sg != nil && sg.Primary == self && slices.Contains(sg.Target, node) {
				list = append(list, replica.Shortage{Group: sg.ID, Node: node, Bytes: max(size.bytes, 1)})
			}
		}
	}
	return list
}

// size is what the old group holds of the family.
func (d *departure) size() (bytes int64) {
	now := d.tenure.State()
	if now.Data == nil {
		return 0
	}
	for vid, u := range now.Data.UsedAll {
		if v := now.Map.VDI(vid); v != nil && v.Root == d.root {
			bytes += u.Present * objstore.BlockSize
		}
	}
	return bytes
}
