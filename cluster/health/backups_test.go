package health

import (
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestBackupNotes(t *testing.T) {
	then := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	m := &state.Map{
		BackupTargets: []state.BackupTarget{{Name: "/good"}, {Name: "/bad", Failure: &state.BackupFailure{Time: then, Why: "full", VDIs: []string{"vm"}}}},
		VDIs: []*state.VDI{{Name: "vm", LastBackup: then}, {Name: "new", Created: then.Add(2 * time.Hour)},
			{Name: "exempt", LastBackup: then, Settings: map[string]string{state.BackupSetting: "false"}}},
	}
	for age, want := range map[time.Duration]Key{time.Hour: {BackupFailed, Subject{Kind: KindTarget, Name: "/bad"}}, 27 * time.Hour: {Code: BackupLate}} {
		got := backupFindings(m, then.Add(age))
		if len(got) != 1 || got[0].Key != want || !slices.Equal(got[0].VDIs, []string{"vm"}) || len(got[0].Remedies) == 0 {
			t.Errorf("after %v: %+v", age, got)
		}
	}
	if !isBackupLate(m.VDIs[0], then.AddDate(-1, 0, 0)) || isBackupLate(m.VDIs[0], then.Add(-time.Hour)) {
		t.Error("only a backup that is dated far in the future is late")
	}
}
