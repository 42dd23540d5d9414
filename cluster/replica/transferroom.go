package replica

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A transfer (R25) arrives as ordinary entries, which a replica cannot refuse (R4). So replicas
// report with their acknowledgements that a drive has reached the fill limit, and the primary
// numbers no more entries of transfers (R33). Each attempt has one message under way at a time.

// Flags of KindAcks, beside those of pressure.go.
const (
	flagFilled       = 32 // the drive has reached the fill limit
	flagFilledUrgent = 16 // it has no room for urgent copies either
)

// TransferBytes is about how much one message of a transfer carries.
const TransferBytes = copier.FrameBytes

// filledFlags describes a drive while a transfer or a fill is under way, or a pool has a code.
func (e *Engine) filledFlags(s *objstore.Store) (flags uint8) {
	m := e.agreed()
	if flags = e.crowding(s); len(m.Transfers) == 0 && !m.HasFills() {
		return flags
	}
	flags &= flagCrowded
	r := e.disks.room(s)
	if r.left(m.Settings, false) < r.claimed.Load()+TransferBytes {
		flags |= flagFilled
		if r.left(m.Settings, true) < r.claimed.Load()+TransferBytes {
			flags |= flagFilledUrgent
		}
	}
	return flags
}

// Filled lists the members whose drives take no more of a transfer; urgent transfers get more room.
// After an error the job has to wait: a member is being asked, or the encoder is about to free
// space. Change.Number returns that error as it is.
func (tx Tx) Filled(urgent bool) (full []state.NodeID, err error) { return tx.l.filled(urgent) }

// filled is Tx.Filled. mu is held.
func (l *leading) filled(urgent bool) (full []state.NodeID, err error) {
	invariant.Held(&l.mu)
	flag := uint8(flagFilled)
	if urgent {
		flag = flagFilledUrgent
	}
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
	switch {
	case err != nil:
		return nil, err
	case full != nil && l.gainsRoom():
		return nil, errLater
	}
	return full, nil
}
