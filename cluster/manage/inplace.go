package manage

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// These are the steps of a restore in place that concern the cluster map. The data is staged by a
// client (package backup), so they have no routes.

// PrepareRestores refuses VDIs whose contents cannot be replaced now.
func (m *Manager) PrepareRestores(ctx context.Context, names []string) error {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return err
	}
	if !now.AtLevel(12) {
		return Refuse(fs.ErrInvalid, NeedsUpgrade, "a restore in place needs level 12, and the cluster is at level %d", now.Level())
	}
	for _, name := range names {
		if _, _, err := m.change(ctx, now, "", state.Command{PrepareRollback: &state.PrepareRollback{Name: name}}); err != nil {
			return err
		}
	}
	return nil
}

// RestoreInPlace rolls all the VDIs back to their staging VDIs, or none.
func (m *Manager) RestoreInPlace(ctx context.Context, list []state.Rollback) error {
	var names []string
	for _, one := range list {
		names = append(names, one.Name)
	}
	if err := m.PrepareRestores(ctx, names); err != nil { // the trash is ordered by this step
		return err
	}
	_, _, err := m.change(ctx, nil, "", state.Command{GroupRollback: &state.GroupRollback{VDIs: list}})
	return err
}

// RestoreConsequences is the question before a restore in place. sizes are those of the backups.
func RestoreConsequences(now *state.Map, vdis []*state.VDI, sizes []uint64, taken time.Time) string {
	var names, notes []string
	for i, v := range vdis {
		names, notes = append(names, v.Name), append(notes, rollbackNote(now, v))
		if v.Size != sizes[i] {
			notes = append(notes, fmt.Sprintf(" The size of %s returns from %s to %s.", v.Name, units.Human(v.Size), units.Human(sizes[i])))
		}
	}
	fate := "are lost"
	if now.Trashes(names[0]) {
		fate = "go to the trash for " + units.Duration(now.Settings.TrashTime) + ", unless space runs short"
	}
	return fmt.Sprintf("This returns %s to the backup of %s. The changes since the last snapshot %s.%s",
		strings.Join(names, ", "), units.Second(taken), fate, strings.Join(slices.Compact(notes), ""))
}

// RestoreWarnings name the tenants whose limit of stored bytes the restored blocks may exceed. The
// cluster then purges their trash, and with it the way back (T6).
func RestoreWarnings(now *state.Map, vdis []*state.VDI, sizes []uint64) (warnings []string) {
	for _, t := range now.Tenants {
		var most uint64
		for i, v := range vdis {
			if state.TenantOf(v.Name) == t.Name {
				most += sizes[i] * uint64(now.Pool(v.Pool).Copies)
			}
		}
		f := t.StoredFigure()
		mayExceed := most > 0 && f.Limit != nil && f.Used+most > *f.Limit
		if mayExceed && now.Settings.TrashTime > 0 {
			warnings = append(warnings, fmt.Sprintf("tenant %s stores %s with a limit of %s, and its trash is purged within seconds if the restored blocks exceed that: "+
				"to be sure of the present state, take a snapshot first", t.Name, f.Amount(f.Used), f.Amount(*f.Limit)))
		}
	}
	return warnings
}
