package replica

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A transfer (R25) arrives as ordinary entries, which a replica cannot refuse (R4). So replicas
// report with their acknowledgements that a drive has reached the fill limit, and the primary
// numbers no more entries of transfers (R33). Each attempt has one message under way at a time.

// Flags of KindAcks, beside those of pressure.go. Older programs leave them zero and ignore them.
const (
	flagFilled       = 32 // the drive has reached the fill limit
	flagFilledUrgent = 16 // it has no room for urgent copies either
)

// arrivalSize is what the primary of a new group knows of the room that a family needs there.
type arrivalSize struct {
	transfer uint64 // its ID
	bytes    int64
	full     []state.NodeID // the members that had no room at the last attempt
}

// filledFlags describes a drive while a transfer is under way, or a pool has a code.
func (e *Engine) filledFlags(s *objstore.Store) (flags uint8) {
	m := e.agreed()
	if flags = e.crowding(s); len(m.Transfers) == 0 {
		return flags
	}
	flags &= flagCrowded
	r := e.disks.room(s)
	if r.left(m.Settings, false) < r.claimed.Load()+copyFrame {
		flags |= flagFilled
		if r.left(m.Settings, true) < r.claimed.Load()+copyFrame {
			flags |= flagFilledUrgent
		}
	}
	return flags
}

// roomForTransfer says whether all members may take more of a family: nil, errFillLimit or
// errAsked. A transfer that frees space on the same drives in the end counts as urgent. So does
// every transfer below level 3, where the limit cannot be raised. mu is held.
func (l *leading) roomForTransfer(root uint32) (err error) {
	m := l.e.agreed()
	t := m.TransferOf(root)
	if t == nil {
		return nil
	}
	flag := uint8(flagFilled)
	if from, to := m.Pools[t.From], m.Pools[t.To]; savesSpace(from, to) && to.Class == from.Class || !m.AtLevel(3) {
		flag = flagFilledUrgent
	}
	var full []state.NodeID
	if l.e.filledFlags(l.local.store)&flag != 0 {
		full = append(full, l.node())
	}
	for _, x := range l.members {
		switch {
		case !x.inSync() || x.room == nil || uint8(x.room.filled.Load())&flag == 0:
		case time.Since(x.asked) >= roomFresh:
			l.askRoom(x)
			err = errAsked
		default:
			full = append(full, x.Node)
		}
	}
	if err != nil || full == nil {
		return err
	}
	if l.encoding.gainsRoom() {
		return errLater
	}
	if s := l.arrivalSizes[root]; s != nil {
		s.full = full
	}
	return errFillLimit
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

// noteArrival follows the steps of an attempt, for transferShortages. mu is held.
func (l *leading) noteArrival(m *wire.Transfer, data []byte) {
	if bytes, ok := parseSize(data); ok && m.Step == wire.TransferBegin {
		if l.arrivalSizes == nil {
			l.arrivalSizes = map[uint32]*arrivalSize{}
		}
		if s := l.arrivalSizes[m.Root]; s == nil || s.transfer != m.Attempt.ID {
			l.arrivalSizes[m.Root] = &arrivalSize{transfer: m.Attempt.ID}
		}
		l.arrivalSizes[m.Root].bytes = bytes
	} else if m.Step == wire.TransferFlush {
		delete(l.arrivalSizes, m.Root)
	}
}

// transferShortages lists the members for whose room transfers wait. mu is held.
func (l *leading) transferShortages(m *state.Map) (list []Shortage) {
	for root, s := range l.arrivalSizes {
		if t := m.TransferOf(root); t == nil || t.ID != s.transfer || t.Switched.Has(l.id.Index()) {
			delete(l.arrivalSizes, root)
			continue
		}
		for _, id := range s.full {
			if isTarget(l.agree.Target, id) {
				list = append(list, Shortage{l.id, id, max(s.bytes, 1)})
			}
		}
	}
	return list
}

// size is what the old group holds of the family.
func (d *departure) size() (bytes int64) {
	d.l.mu.Lock()
	data := d.l.local.data
	d.l.mu.Unlock()
	if data == nil {
		return 0
	}
	m := d.l.e.agreed()
	for vid, u := range data.UsedAll {
		if v := m.VDI(uint32(vid)); v != nil && v.Root == d.root {
			bytes += u.Present * objstore.BlockSize
		}
	}
	return bytes
}
