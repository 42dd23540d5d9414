package replica_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func setMinCopies(w *world.World, value string) {
	w.Propose(&state.Command{Set: &state.Set{Key: "min-copies", Value: value}})
}

// A write that waits for a second copy is answered once min-copies is 1. The member that missed it
// has left the set by then, so it never serves alone (R6, R10).
func TestMinCopiesLetsALoneMemberWrite(t *testing.T) {
	for name, whileUnderWay := range map[string]bool{"parked": false, "under way": true} {
		t.Run(name, func(t *testing.T) {
			withSmallestSet(t, func(t *testing.T, r *one) {
				r.others[0].CutPower()
				if !whileUnderWay {
					r.Pass(10 * time.Second)
				}
				done := r.writing(0, 2)
				if answered(done, 10*time.Second) {
					t.Fatal("a write was answered with one copy")
				}
				setMinCopies(r.World, "1")
				if !answered(done, 5*time.Second) {
					t.Fatal("the write still waits")
				}
				if err := r.disk.Flush(); err != nil || len(r.group().InSync) != 1 {
					t.Fatalf("flush: %v, set %v", err, r.group().InSync)
				}

				setMinCopies(r.World, "default")
				r.Pass(time.Second)
				done = r.writing(1, 3)
				if answered(done, 10*time.Second) {
					t.Fatal("a write was answered with one copy after the limit was raised")
				}

				r.primary.CutPower()
				r.start(r.others...)
				r.Pass(2 * time.Minute)
				if p := r.group().Primary; p.Node != state.NoNode {
					t.Fatalf("node %d serves, though it missed a write", p.Node)
				}
				r.start(r.primary)
				if !answered(done, time.Minute) {
					t.Fatal("the write waits though all are back")
				}
				if a, b := r.read(0), r.read(1); a != 2 || b != 3 {
					t.Errorf("read %d and %d", a, b)
				}
				r.Whole()
			})
		})
	}
}

func TestMinCopiesChangesUnderLoad(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		want := make([]byte, 16<<20)
		w.Create("d", uint64(len(want)))
		disk := w.Program("guest").Disk("d")
		for round, value := range []string{"3", "1", "2", "3", "default"} {
			done := make(chan struct{})
			go func() {
				defer close(done)
				disk.Exercise(want, 40, uint64(round))
			}()
			victim := w.Machine(round % 3)
			w.Pass(time.Millisecond)
			setMinCopies(w, value)
			victim.CutPower()
			w.Pass(5 * time.Second)
			setMinCopies(w, "1")
			victim.Start()
			setMinCopies(w, value)
			if !answered(done, time.Minute) {
				t.Fatalf("min-copies %s: requests wait though all nodes run", value)
			}
			w.Whole()
			disk.Holds(want, 0, "with min-copies "+value)
		}
	})
}
