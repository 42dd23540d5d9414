package replica_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// withSmallestSet has a set that cannot shrink any further: the primary and others[0]. If that one
// ends, it stays named, and the group may later go on from its copy alone.
func withSmallestSet(t *testing.T, f func(t *testing.T, r *one)) {
	withOne(t, world.Options{Nodes: 5, Setup: world.Witnesses("n0", "n1")}, func(t *testing.T, r *one) {
		if err := r.disk.Flush(); err != nil {
			t.Fatal(err)
		}
		r.others[1].Kill()
		r.Until(time.Minute, "the set shrinks", func() bool { return len(r.group().InSync) == 2 })
		f(t, r)
	})
}

// resumeWithoutPrimary has the group go on from the copy of others[0].
func (r *one) resumeWithoutPrimary() {
	r.T.Helper()
	r.primary.CutPower()
	r.start(r.others[1])
	r.Until(time.Minute, "the set is lost", func() bool { return r.group().Primary.Node == state.NoNode })
	r.start(r.others[0])
	r.Until(10*time.Minute, "the group goes on", func() bool { return r.group().RecoveredAt > 0 })
	r.start(r.primary)
}

func TestR10FlushUnderWayWaitsForAnEndedMember(t *testing.T) {
	for name, goOn := range map[string]func(*one){
		"it returns":       func(r *one) { r.start(r.others...) },
		"the primary ends": (*one).resumeWithoutPrimary,
	} {
		t.Run(name, func(t *testing.T) {
			withSmallestSet(t, func(t *testing.T, r *one) {
				for block := range int64(20) {
					r.write(block, 2)
				}
				r.when(lose(wire.KindSync))
				done := make(chan struct{})
				go func() {
					defer close(done)
					if err := r.disk.Flush(); err != nil {
						t.Error(err)
					}
				}()
				r.Pass(10 * time.Millisecond)
				r.others[0].CutPower()
				r.when(nil)
				if answered(done, 10*time.Second) {
					t.Error("a flush was answered though a member of the set missed it")
				}
				goOn(r)
				if !answered(done, time.Minute) {
					t.Fatal("the flush waits though all are back")
				}
				for block := range int64(20) {
					if x := r.read(block); x != 2 {
						t.Fatalf("flushed block %d reads %d", block, x)
					}
				}
				r.Whole()
			})
		})
	}
}

func TestR10SnapshotWaitsForAnEndedMember(t *testing.T) {
	withSmallestSet(t, func(t *testing.T, r *one) {
		r.write(0, 2)
		r.others[0].CutPower()
		r.Pass(5 * time.Second)
		if _, ok := r.TrySnapshot("d", "early"); ok {
			t.Error("a snapshot was taken that a member of the set may lack")
		}
		r.start(r.others...)
		r.Whole()
		r.Snapshot("d", "late")
	})
}

func TestR24VidStaysWhileAnEndedMemberHoldsIt(t *testing.T) {
	withSmallestSet(t, func(t *testing.T, r *one) {
		r.guest.Kill()
		r.others[0].Kill()
		r.Pass(5 * time.Second)
		r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Force: true}})
		r.Pass(10 * time.Second)
		r.resumeWithoutPrimary()
		r.createAgain()
	})
}

// createAgain waits until the deleted disk is collected, and uses a new one with the same vid.
func (r *one) createAgain() {
	r.T.Helper()
	r.Whole()
	r.Until(time.Minute, "the disk is collected", func() bool { return len(r.Map().VDIs) == 0 })
	r.Create("d", 1<<30)
	r.come()
	if x := r.read(0); x != 0 {
		r.T.Errorf("the new disk reads %d", x)
	}
	r.write(0, 3)
}
