package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// BackupAgeMax is when a backup is late, as in the alert BackupLate. A failed run is a finding for
// as long, so that a target that is no longer used does not stay one.
const BackupAgeMax = 26 * time.Hour

// isBackupLate reports whether a VDI had backups, but has no recent one. A backup that a wrong
// clock dated far in the future is not recent: it would hide that the runs have stopped.
func isBackupLate(v *state.VDI, now time.Time) bool {
	return v.ExpectsBackup() && !v.LastBackup.IsZero() && now.Sub(v.LastBackup).Abs() > BackupAgeMax
}

// backupFindings returns the findings about backup runs that failed, or did not take place.
func backupFindings(m *state.Map, now time.Time) (list []Finding) {
	for _, t := range m.BackupTargets {
		if f := t.Failure; f != nil && now.Sub(f.Time) <= BackupAgeMax {
			list = append(list, Finding{Key: Key{BackupFailed, Subject{Kind: KindTarget, Name: t.Name}}, VDIs: f.VDIs,
				Text:     fmt.Sprintf("the last backup run to %s failed: %s", t.Name, f.Why),
				Remedies: Advice(cmp.Or(f.Next, "remove that cause") + "; then repeat the run, or wait for the next one")})
		}
	}
	var late []string
	for _, v := range m.VDIs {
		if isBackupLate(v, now) {
			late = append(late, v.Name)
		}
	}
	if slices.Sort(late); len(late) > 0 {
		list = append(list, Finding{Key: Key{Code: BackupLate}, VDIs: late,
			Text:     fmt.Sprintf("%s no backup from the last %.0f hours", units.Count(len(late), "VDI has", "VDIs have"), BackupAgeMax.Hours()),
			Remedies: Advice("check the log of the job that runs `sheep backup run`, or exempt a VDI with `sheep vdi set NAME backup=false`")})
	}
	// New VDIs get a day, and a cluster without any backups is left to the doctor.
	if slices.ContainsFunc(m.VDIs, func(v *state.VDI) bool { return !v.LastBackup.IsZero() }) {
		list = append(list, MissingBackups(m, now.Add(-BackupAgeMax))...)
	}
	return list
}

// MissingBackups returns the finding about VDIs from before a time that have no backup, if any.
func MissingBackups(m *state.Map, before time.Time) []Finding {
	var never []string
	for _, v := range m.VDIs {
		if v.ExpectsBackup() && v.LastBackup.IsZero() && v.Created.Before(before) {
			never = append(never, v.Name)
		}
	}
	if slices.Sort(never); len(never) == 0 {
		return nil
	}
	return []Finding{{Key: Key{Code: BackupMissing}, VDIs: never, Text: units.Count(len(never), "VDI has", "VDIs have") + " no backup",
		Remedies: Advice("schedule `sheep backup run TARGET`, or exempt a VDI with `sheep vdi set NAME backup=false`")}}
}
