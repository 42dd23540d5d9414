package simulation

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// migrate hands a volume over, as for the live migration of its virtual machine. The old client
// continues until it is refused, and its slot then ends. The volume's history must not notice.
func (w *sim) migrate(r *rand.Rand) {
	s := w.anySlot(r)
	if s == nil || s.v.shared || s.v.users.Load() != 1 {
		return
	}
	res, err := w.try(&state.Command{HandoverVDI: &state.HandoverVDI{Name: s.v.name, For: time.Duration(1+r.IntN(20)) * time.Second}})
	w.event("hand %s over: %v", s.v.name, err)
	if err != nil {
		return
	}
	s.v.mu.Lock()
	goesOn := !s.v.closed
	if goesOn {
		s.retired.Store(true)
		s.v.users.Add(1) // until the heir's slot counts
		defer s.v.users.Add(-1)
	}
	s.v.mu.Unlock()
	if goesOn {
		w.startSlot(&slot{w: w, v: s.v, handover: res.Index})
	}
}

// anySlot returns one that is in use, or nil.
func (w *sim) anySlot(r *rand.Rand) *slot {
	w.mu.Lock()
	list := slices.Clone(w.slots)
	w.mu.Unlock()
	if list = slices.DeleteFunc(list, (*slot).stopped); len(list) == 0 {
		return nil
	}
	return list[r.IntN(len(list))]
}

// takeOver makes a session's first write. Before it the session may be an heir, whose reads are not
// ordered with the writes of the old client, and fence none of them.
func (s *session) takeOver(r *rand.Rand) {
	w, d := s.p.w, s.p.w.Map().Working(s.v.name)
	heir := d != nil && w.Map().HeirOf(d.Vid) != nil
	time.Sleep(time.Duration(r.Int64N(int64(time.Second))))
	s.endSourceHere()
	for s.lives() {
		if first := r.IntN(s.v.fixed); s.do(wire.KindWrite, first, first+1, false, false) {
			if s.wrote.Store(true); heir {
				w.seen.add(migration)
			}
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// endSourceHere ends the earlier guests of the same node, as the source's QEMU exits after a
// migration. A node does not fence one of its own guests for another, but waits for it to leave.
func (s *session) endSourceHere() {
	s.v.mu.Lock()
	earlier := slices.Clone(s.v.sessions[:s.id-1])
	s.v.mu.Unlock()
	for _, o := range earlier {
		if s.p.at != nil && o.p.at == s.p.at {
			o.p.kill()
		}
	}
}

// tooLate reports that an heir's first write was refused because its handover has expired, or has
// been replaced by the next one.
func (s *session) tooLate(err error) bool {
	if s.slot.handover == 0 || s.wrote.Load() {
		return false
	}
	d := s.p.w.Map().Working(s.v.name)
	ended := d == nil || d.Handover == nil || d.Handover.Began != s.slot.handover
	return errors.Is(err, syscall.EROFS) || ended && errors.Is(err, syscall.ENOSPC)
}

// lostInHandover reports that an heir's flush has failed because a group lost power during the
// handover. The fenced client could not send its unflushed writes again. NBD does not say why.
func (s *session) lostInHandover(e *event, err error) bool {
	if s.slot.handover == 0 || !errors.Is(err, syscall.EIO) || !s.p.w.resumed() {
		return false
	}
	return s.p.at != nil && (e.kind == wire.KindFlush || e.fua) || strings.Contains(err.Error(), "during the handover")
}
