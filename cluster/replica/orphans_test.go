package replica_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// forceOlderCopy has the smallest set go on with the copy of others[1].
func (r *one) forceOlderCopy() {
	r.T.Helper()
	r.Kill(world.Power, r.primary, r.others[0])
	r.start(r.others[1])
	r.Pass(20 * time.Second)
	r.Propose(&state.Command{Force: &state.Force{Groups: []state.GroupTerm{{Group: r.id, Term: r.group().Term}}}})
	r.Pass(5 * time.Second)
	r.start(r.primary, r.others[0])
	r.Whole()
	r.Pass(5 * time.Second)
}

// deleteDisk returns when the disk is collected.
func (r *one) deleteDisk() {
	r.T.Helper()
	r.guest.Kill()
	r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Force: true}})
	r.Until(time.Minute, "the disk is collected", func() bool { return len(r.Map().VDIs) == 0 })
}

func TestR24OrphansAreFreed(t *testing.T) {
	withSmallestSet(t, func(t *testing.T, r *one) {
		vid := r.Map().Working("d").Vid
		r.deleteDisk()
		r.forceOlderCopy()
		if u := r.others[1].Node().Stores()[0].Group(objstore.GroupID(r.id)).Used(vid); u.Objects != 0 {
			t.Errorf("%d objects of the deleted disk are back", u.Objects)
		}
		r.createAgain()
	})
}

func TestR24OrphansLeaveTheirVidToItsNewOwner(t *testing.T) {
	withSmallestSet(t, func(t *testing.T, r *one) {
		r.deleteDisk()
		r.Create("d", 1<<30)
		r.forceOlderCopy()
		r.come()
		if x := r.read(0); x != 0 {
			t.Errorf("the new disk reads %d", x)
		}
	})
}

func TestLivingLayersAreNoOrphans(t *testing.T) {
	withSmallestSet(t, func(t *testing.T, r *one) {
		r.Snapshot("d", "kept")
		r.forceOlderCopy()
		if x := r.read(0); x != 1 {
			t.Errorf("reads %d", x)
		}
	})
}

// A force brings back objects of a VDI that has moved to another pool since.
func TestR25OrphansOfAnotherPoolAreFreed(t *testing.T) {
	withSmallestSet(t, func(t *testing.T, r *one) {
		vid := r.Map().Working("d").Vid
		r.Propose(&state.Command{AlterCopy: &state.AlterCopy{Name: "d", Copies: 2}})
		r.Until(5*time.Minute, "the VDI has moved", func() bool { return len(r.Map().Transfers) == 0 })
		r.forceOlderCopy()
		if u := r.others[1].Node().Stores()[0].Group(objstore.GroupID(r.id)).Used(vid); u.Objects != 0 {
			t.Errorf("%d objects are back in the VDI's old pool", u.Objects)
		}
	})
}
