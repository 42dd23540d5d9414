package staging

import (
	"context"
	"errors"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Fillable returns the newest map, or an error if the cluster is not formatted.
func (c Cluster) Fillable(ctx context.Context) (*state.Map, error) {
	m := c.current(ctx)
	if !m.Formatted() {
		return nil, state.ErrUnformatted
	}
	return m, nil
}

// BeginImport makes the VDI at once, above a fill, and returns that fill. The fill is nil if
// nothing is pending.
func (d *Disk) BeginImport(ctx context.Context, size uint64, copies int, fill state.Fill) (*state.VDI, error) {
	if _, err := d.beginEmpty(ctx, size, copies); err != nil {
		return nil, err
	}
	return d.BeginFill(ctx, fill, nil)
}

// BeginFill turns the empty VDI that Begin made into a fill, and returns it as BeginImport does.
func (d *Disk) BeginFill(ctx context.Context, fill state.Fill, restore *state.RestoreVDI) (*state.VDI, error) {
	r, err := d.Do(ctx, state.Command{BeginFill: &state.BeginFill{Name: d.Name, Staged: d.made, Parent: d.parent, Fill: fill, Restore: restore}})
	if err != nil {
		return nil, errors.Join(err, d.Abandon(ctx))
	}
	m, err := d.Client.WaitMap(ctx, r.Index)
	if err != nil {
		return nil, err
	}
	if v := m.VDI(r.Vid); v != nil && v.Gen == d.made && v.Fill != nil {
		return v, nil
	}
	return nil, nil
}
