package simulation

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// With resizing, each volume has one more register, the tail, which lies behind the VDI's first
// end. Programs use it once they know that the VDI has grown. While the VDI is small the tail
// counts as zero. So a shrink is a write of zeros, and old data must not return when it grows.

// resize lets a volume grow, and sometimes asks its client to make way for a shrink.
func (w *sim) resize(r *rand.Rand) {
	s := w.anySlot(r)
	if s == nil {
		return
	}
	d := w.Map().Working(s.v.name)
	if d == nil {
		return
	}
	if d.Size > volumeBytes && !s.v.shared && r.IntN(3) > 0 {
		s.shrinks.Store(true)
		return
	}
	grow := &state.ResizeVDI{Name: s.v.name, Size: d.Size + uint64(1+r.IntN(1500))*blockBytes, Reconnect: r.IntN(3) == 0}
	_, err := w.try(&state.Command{ResizeVDI: grow})
	if w.event("resize %+v: %v", *grow, err); err == nil {
		w.seen.add(resizing)
	}
}

// registers is how many of them the session can use now.
func (s *session) registers() int {
	if d, ok := s.d.(*world.Disk); ok && d.Size() > volumeBytes {
		return len(s.v.regs)
	}
	return s.v.fixed
}

// shrink does what `sheep vdi resize` does to cut the tail off. The session must end afterwards.
func (s *session) shrink() {
	w, v := s.p.w, s.v
	if s.registers() == v.fixed {
		return
	}
	e := &event{kind: wire.KindZero, sess: s, first: v.fixed, last: len(v.regs), began: w.Now(), call: w.seq.Add(1)}
	e.value = uint64(e.call)
	v.begin(e)
	err := vdi.Shrink(w.Ctx, s.d.(*world.Disk).Disk, volumeBytes, func(_ context.Context, cmd *state.Command) (state.Result, error) {
		if s.p.dead.Load() {
			return state.Result{}, world.ErrUnknown
		}
		v.mu.Lock()
		e.ret, e.fua = w.seq.Add(1), true
		v.mu.Unlock()
		if w.stranded.Load() {
			return state.Result{}, world.ErrUnknown
		}
		return w.Try(time.Second, cmd)
	})
	if w.event("shrink %s: %v", v.name, err); err == nil {
		w.seen.add("resize: a VDI shrank")
	} else if e.ret == 0 && !s.p.dead.Load() {
		s.refused(e, err)
	}
}
