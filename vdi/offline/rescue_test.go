package offline_test

import (
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// TestTwoSidesOfARescue: both sides have written the VDI, and have given a snapshot the same tag.
func TestTwoSidesOfARescue(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		survivor, a, b := r.Machine(0), r.Machine(1), r.Machine(2)
		r.create("vm")
		r.write("vm")
		r.snapshot("vm", "before")
		r.write("vm")
		atFork := slices.Clone(r.want["vm"])
		r.leave(survivor)
		r.write("vm")
		r.snapshot("vm", "after")
		r.write("vm")
		old := r.want
		r.guest.Close()
		r.stop()

		r.want = map[string][]byte{"vm": atFork, "vm:before": old["vm:before"]}
		survivor.Start()
		r.Until(2*time.Minute, "the rescue", func() bool { _, err := survivor.Rescue(); return err == nil })
		r.Propose(&state.Command{Set: &state.Set{Key: "min-copies", Value: "1"}})
		r.guest = r.Program("second")
		r.write("vm")
		r.snapshot("vm", "after")
		r.write("vm")
		r.stop()

		r.holdsAll(r.open(survivor.OfflineDirs()))
		r.holdsAll(r.open(withoutLog(survivor)))
		view := r.open(a.OfflineDirs(), survivor.OfflineDirs(), b.OfflineDirs())
		warns(t, view, "did not take part in the rescue")
		r.holdsAll(view)

		// By the rescued map, the old side has only the snapshot from before the two parted.
		view = r.open(a.OfflineDirs(), logOf(survivor))
		holds(t, view, "vm:before", offline.Options{}, old["vm:before"])
		fails(t, view, "vm:after", offline.Options{}, "stale")
		fails(t, view, "vm", offline.Options{}, "stale")

		r.want = old
		r.holdsAll(r.open(a.OfflineDirs()))
	})
}
