package lead_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// TestRuleWhenLeadersDie: one snapshot is taken when it is due, whenever the leader dies.
func TestRuleWhenLeadersDie(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		for i := range 4 {
			name := fmt.Sprint("disk", i)
			w.Create(name, 8<<20)
			w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: name, Settings: map[string]string{state.SnapshotsSetting: "24 hourly"}}})
			w.Pass(time.Duration(i) * 350 * time.Millisecond)
			leader := w.Leader()
			leader.Kill()
			w.Until(time.Minute, "a snapshot", func() bool { return len(w.Map().Snapshots(name)) > 0 })
			leader.Start()
			w.Whole()
			w.Pass(5 * time.Second)
			if snaps := w.Map().Snapshots(name); len(snaps) != 1 || !snaps[0].ByRule {
				t.Errorf("disk %d has %d snapshots", i, len(snaps))
			}
		}
	})
}

// TestRulesAfterAGroupSnapshot: one VDI's snapshot does not put off that of another.
func TestRulesAfterAGroupSnapshot(t *testing.T) {
	world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
		w.Create("a", 8<<20)
		w.Create("b", 8<<20)
		w.Propose(&state.Command{CloseVDI: &state.CloseVDI{Name: "a", Also: []string{"b"}}})
		w.Until(time.Minute, "the group snapshot", func() bool { return len(w.Map().Snapshots("b")) == 1 })
		for _, name := range []string{"a", "b"} {
			w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: name, Settings: map[string]string{state.SnapshotsSetting: "24 hourly"}}})
			w.Until(time.Minute, "the rule's snapshot of "+name, func() bool { return len(w.Map().Snapshots(name)) == 2 })
		}
	})
}
