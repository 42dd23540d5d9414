package staging

import (
	"context"
	"errors"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// CheckReplaceable refuses VDIs whose contents cannot be replaced now.
func (c Cluster) CheckReplaceable(ctx context.Context, names []string) error {
	return c.manager().PrepareRestores(ctx, names)
}

// Replacement is a complete staging VDI, and the working VDI whose place it is to take.
type Replacement struct {
	Staged *Disk
	Old    *state.VDI
}

// Replace has all the staging VDIs take their places in one step. After an error none has, and they
// are deleted, unless the error says otherwise.
func (c Cluster) Replace(ctx context.Context, list []Replacement) error {
	var rollbacks []state.Rollback
	for _, r := range list {
		rollbacks = append(rollbacks, state.Rollback{Name: r.Old.Name,
			InPlace: &state.InPlace{Staged: r.Staged.made, Replaces: r.Old.Identity(), SessGen: r.Old.SessGen}})
	}
	err := c.manager().RestoreInPlace(ctx, rollbacks)
	if err == nil {
		return nil
	}
	// The command may have been applied without an answer. It cannot be once the VDIs are deleted.
	left := AbandonAll(ctx, list)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	if v := c.current(ctx).Working(list[0].Old.Name); v != nil && v.Identity() == list[0].Staged.made {
		return nil
	}
	return errors.Join(err, left)
}

// AbandonAll deletes the staging VDIs.
func AbandonAll(ctx context.Context, list []Replacement) (err error) {
	for _, r := range list {
		err = errors.Join(err, r.Staged.Abandon(ctx))
	}
	return err
}
