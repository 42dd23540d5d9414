// Package staging fills a disk under the name restoring/NAME, which gets its own name when it is
// whole. So what broke off is never taken for a disk, and the next try deletes it.
package staging

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// endTimeout bounds how long it takes to give up what was made.
	endTimeout = 15 * time.Second
	// againPause is before a snapshot is tried again that not every group could take part in.
	againPause = time.Second
)

// Disk is the disk restoring/Name.
type Disk struct {
	Client *client.Client
	// Propose has a command agreed on. A refusal is no error: the Result's Code says so.
	Propose func(ctx context.Context, cmd *state.Command) (state.Result, error)
	Name    string // that the disk gets when it is whole

	// Encryption, if not nil, has Make make an encrypted disk, which Keys unlock.
	Encryption *state.Encryption
	Keys       client.Keys
}

// Do has a command done. A refusal is an error.
func (d *Disk) Do(ctx context.Context, cmd state.Command) (state.Result, error) {
	cmd.ID, cmd.Time = rand.Text(), time.Now()
	r, err := d.Propose(ctx, &cmd)
	if err == nil {
		err = r.Err()
	}
	return r, err
}

// Latest is the newest map, if the cluster can have such disks.
func (d *Disk) Latest(ctx context.Context) (*state.Map, error) {
	// A name that is not known is looked for in the newest map.
	_, m, err := d.Client.Lookup(ctx, state.RestoringName(d.Name), "")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if !m.AtLevel(2) {
		return nil, errors.New("restoring and importing need level 2, and the cluster is at level 1: `sheep cluster upgrade` raises it")
	}
	return m, state.CheckName(d.Name)
}

// Clear deletes what an earlier try left.
func (d *Disk) Clear(ctx context.Context) error {
	err := d.remove(ctx, false)
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("another restore or import of %s is under way, or was killed a moment ago: %w", d.Name, err)
	}
	if err != nil {
		return fmt.Errorf("delete what an earlier restore or import of %s left: %w", d.Name, err)
	}
	return nil
}

// Freeze takes a snapshot of what was written.
func (d *Disk) Freeze(ctx context.Context) error {
	_, err := d.Snapshot(ctx, state.RestoringName(d.Name), "")
	return err
}

// Snapshot takes a snapshot of any disk, and tries again while not every group can take part.
func (d *Disk) Snapshot(ctx context.Context, name, tag string) (*state.VDI, error) {
	for {
		r, err := d.Do(ctx, state.Command{CloseVDI: &state.CloseVDI{Name: name, Tag: tag}})
		if err != nil {
			return nil, err
		}
		m, err := d.Client.WaitMap(ctx, r.Index)
		for err == nil && m.VDI(r.Vid) != nil && m.VDI(r.Vid).State == state.Closing {
			m, err = d.Client.WaitMap(ctx, m.Index+1)
		}
		if err != nil {
			return nil, err
		}
		switch v := m.VDI(r.Vid); {
		case v == nil || v.State == state.Deleted:
			return nil, fmt.Errorf("%s was deleted meanwhile", name)
		case v.State == state.Frozen:
			return v, nil
		}
		select {
		case <-time.After(againPause):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// Abandon deletes what there is of the disk.
func (d *Disk) Abandon(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	if err := d.remove(ctx, true); err != nil {
		return fmt.Errorf("%s is left, until %s is restored or imported again: %w", state.RestoringName(d.Name), d.Name, err)
	}
	return nil
}

// remove deletes the disk and its snapshot, if there are any.
func (d *Disk) remove(ctx context.Context, force bool) error {
	name := state.RestoringName(d.Name)
	_, m, _ := d.Client.Lookup(ctx, name, "") // also what was made a moment ago
	if m.Working(name) == nil && len(m.Snapshots(name)) == 0 {
		return nil
	}
	_, err := d.Do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Force: force, Snapshots: m.Index}})
	return err
}

// Close gives an opened disk back, also when ctx has ended.
func Close(ctx context.Context, d *client.Disk) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	return d.Close(ctx)
}
