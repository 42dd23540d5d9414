package staging

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// growPause is between two looks whether a disk has grown.
const growPause = time.Millisecond

// ErrExists says that the name is taken.
var ErrExists = manage.ErrNameTaken

// Make makes a disk that has no snapshots. After an error there is none, unless the error says so.
//
//	fill restoring/NAME ─▶ flush ─▶ rename
//	          └───────────────┴─────────┴─▶ abandon
func (d *Disk) Make(ctx context.Context, size uint64, copies int, fill func(context.Context, *client.Disk) error) error {
	made, err := d.beginEmpty(ctx, size, copies)
	if err != nil {
		return err
	}
	if err := d.whole(ctx, made, fill); err != nil {
		return errors.Join(err, d.Abandon(ctx))
	}
	return nil
}

// beginEmpty is Begin for a new disk, whose name must be free.
func (d *Disk) beginEmpty(ctx context.Context, size uint64, copies int) (*state.VDI, error) {
	m, err := d.Latest(ctx)
	if err != nil {
		return nil, err
	}
	if m.Working(d.Name) != nil {
		return nil, ErrExists
	}
	if err := d.Clear(ctx); err != nil {
		return nil, err
	}
	return d.Begin(ctx, state.Command{CreateVDI: &state.CreateVDI{Name: state.RestoringName(d.Name), Size: size, Copies: copies, Code: d.Code, Class: d.Class, Encryption: d.Encryption}})
}

// whole fills the disk and gives it its name.
func (d *Disk) whole(ctx context.Context, v *state.VDI, fill func(context.Context, *client.Disk) error) error {
	open, err := d.Client.Open(ctx, state.RestoringName(d.Name), "", client.OpenOptions{Identity: v.Identity(), Keys: d.Keys})
	if err != nil {
		return err
	}
	err = fill(ctx, open)
	if err == nil {
		err = vdi.NewStream(ctx, open).Flush()
	}
	if closed := Close(ctx, open); err == nil {
		err = closed
	}
	if err != nil {
		return err
	}
	r, err := d.Do(ctx, state.Command{RenameVDI: &state.RenameVDI{Name: v.Name, New: d.Name, Filled: v.Identity()}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	if _, err := d.Client.WaitMap(ctx, r.Index); err != nil {
		return fmt.Errorf("%s is whole, but this node does not list it yet: %w", d.Name, err)
	}
	return nil
}

// Grow makes the disk larger while it is filled. What it is opened as hears of it a moment after
// the map has it.
func (d *Disk) Grow(ctx context.Context, open *client.Disk, size uint64) error {
	if _, err := d.Do(ctx, state.Command{ResizeVDI: &state.ResizeVDI{Name: state.RestoringName(d.Name), Size: size}}); err != nil {
		return err
	}
	for open.Size() < size {
		if err := wait.Sleep(ctx, growPause); err != nil {
			return err
		}
	}
	return nil
}
