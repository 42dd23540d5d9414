package offline_test

import (
	"slices"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// Two clones share an identity. The old node has a layer of each, which the cluster has merged.
func TestOlderCopyKeepsASiblingsLayerOut(t *testing.T) {
	t.Run("the mirror tells them apart", func(t *testing.T) { siblingsLayer(t, false) })
	t.Run("nothing does", func(t *testing.T) { siblingsLayer(t, true) })
}

func siblingsLayer(t *testing.T, leaveSet bool) {
	run(t, world.Options{}, func(t *testing.T, r *rig) {
		r.create("image")
		r.snapshot("image", "base")
		names := []string{"a", "b"}
		for _, name := range names {
			r.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "image", Snap: "base", New: name}})
			r.want[name] = slices.Clone(r.want["image"])
		}
		r.ShareIdentity(names...)
		r.write("a")
		r.write("b")
		then := slices.Clone(r.want["a"])
		r.leave(r.Machine(0))
		for _, name := range names {
			r.snapshot(name, "x")
			r.merge(name, "x")
		}
		if leaveSet {
			r.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "a", Settings: map[string]string{state.MirrorSetting: ""}}})
		}
		r.write("a")
		r.stop()
		view := r.open(r.Machine(0).OfflineDirs(), logOf(r.Machine(1)))
		if leaveSet {
			fails(t, view, "a", offline.Options{Stale: true}, "no map shows")
		} else {
			holds(t, view, "a", offline.Options{Stale: true}, then)
		}
	})
}
