package replica_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// missReturn kills the only whole copy while it makes the other member equal, and restarts that
// member. The leader then writes the whole copy's registration while the command that makes the
// other member primary is still being agreed. So the registration lists no lease for the primary.
func (r layered) missReturn() (whole, half *world.Machine) {
	whole, half = r.primary, r.others[0]
	if r.stopAt(partIsLaid, whole, whole, half) == nil {
		r.T.Fatal("no takeover has copied anything")
	}
	var renews, registers atomic.Bool
	r.when(func(m *world.Message) world.Fate {
		switch {
		case m.From == half.Host && m.Kind == wire.KindRenew && !renews.Load():
			return m.Refuse(wire.StatusBusy)
		case m.From == whole.Host && m.Kind == wire.KindPropose:
			registers.Store(true)
			return world.Fate(500 * time.Millisecond)
		}
		return world.Arrives
	})
	r.Kill(world.Vanish, whole)
	r.Kill(world.Kill, half)
	half.Start()
	r.Until(time.Minute, "the set has no primary, and names a member that has no lease yet", func() bool {
		return r.group().Primary.Node == state.NoNode && slices.Contains(r.group().InSync, half.Node().Self())
	})
	whole.Start()
	r.Until(time.Minute, "the whole copy's node asks to be registered", registers.Load)
	for _, m := range r.Others(r.Leader()) {
		defer m.Log().Hang()()
	}
	renews.Store(true)
	r.Pass(600 * time.Millisecond)
	r.when(nil)
	return whole, half
}

func TestR6WholeCopyReturnsBeforeThePrimaryHasALease(t *testing.T) {
	withLayers(t, world.Options{Copies: 2}, func(t *testing.T, r layered) {
		r.missReturn()
		r.wantFlushedBlocks()
	})
}

func TestR6WholeCopyStopsAgainAfterAMissedReturn(t *testing.T) {
	withLayers(t, world.Options{Copies: 2}, func(t *testing.T, r layered) {
		whole, _ := r.missReturn()
		r.Until(time.Minute, "it is in service", func() bool { return r.AllServe(whole) })
		r.Kill(world.Kill, whole)
		r.Pass(20 * time.Second)
		r.wantFlushedBlocks()
	})
}
