package archive_test

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A run purges the snapshot that it needs no more, also of a protected VDI.
func TestRunsLeaveNoTrash(t *testing.T) {
	run(t, func(b *bench) {
		b.w.Propose(&state.Command{Set: &state.Set{Key: "trash-time", Value: "default"}})
		b.w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "alpha", Settings: map[string]string{state.ProtectedSetting: "true"}}})
		for value := range byte(2) {
			b.touch(1 + value)
			b.backup()
		}
		if m := b.w.Map(); len(m.Trash()) > 0 || len(m.Snapshots("alpha")) != 1 {
			t.Errorf("%d items in the trash, %d snapshots", len(m.Trash()), len(m.Snapshots("alpha")))
		}
	})
}
