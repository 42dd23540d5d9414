// Package staging fills a disk under the name restoring/NAME, which gets its own name when it is
// whole. So what broke off is never taken for a disk, and the next try deletes it.
package staging

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// endTimeout bounds how long it takes to give up what was made.
const endTimeout = 15 * time.Second

// Disk is the disk restoring/Name.
type Disk struct {
	Cluster
	Name string // that the disk gets when it is whole

	// Encryption, if not nil, has Make make an encrypted disk, which Keys unlock.
	Encryption *state.Encryption
	Keys       client.Keys

	// Class is that of the drives on which Make keeps the disk; "": the cluster's default.
	Class string
	// Code is that of the disk that Make makes, as in state.CreateVDI.
	Code *state.Coding

	made   uint64 // the identity of the VDI that Begin made; 0: none
	parent uint32 // its parent at that time
}

// ErrReplaced says that the staging VDI is no longer the one that Begin made.
var ErrReplaced = errors.New("it was deleted meanwhile, or another restore or import has replaced it")

// Latest is Cluster.Latest, and also checks the disk's name.
func (d *Disk) Latest(ctx context.Context) (*state.Map, error) {
	m, err := d.latest(ctx, d.Name)
	if err != nil {
		return nil, err
	}
	return m, state.CheckName(d.Name)
}

// Clear deletes what an earlier try left.
func (d *Disk) Clear(ctx context.Context) error {
	err := d.remove(ctx, d.current(ctx), false)
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("another restore or import of %s is under way, or was killed a moment ago: %w", d.Name, err)
	}
	if err != nil {
		return fmt.Errorf("delete what an earlier restore or import of %s left: %w", d.Name, err)
	}
	return nil
}

// Begin makes the staging VDI with a CreateVDI or CloneVDI command, and remembers which VDI that
// is. Two programs may compete for one name: later steps use Own to touch only their own VDI.
func (d *Disk) Begin(ctx context.Context, cmd state.Command) (*state.VDI, error) {
	r, err := d.Do(ctx, cmd)
	if err != nil {
		return nil, err
	}
	d.made = r.Index
	if _, err := d.Client.WaitMap(ctx, r.Index); err != nil {
		return nil, errors.Join(err, d.Abandon(ctx))
	}
	v, err := d.Own(ctx)
	if err == nil {
		d.parent = v.Parent
	}
	return v, err
}

// Resume is Begin for a staging VDI that an earlier try left.
func (d *Disk) Resume(v *state.VDI) { d.made = v.Identity() }

// Own returns the staging VDI if it is still the one that Begin made.
func (d *Disk) Own(ctx context.Context) (*state.VDI, error) {
	name := state.RestoringName(d.Name)
	if v := d.current(ctx).Working(name); v != nil && v.Identity() == d.made {
		return v, nil
	}
	return nil, fmt.Errorf("%s: %w", name, ErrReplaced)
}

// Freeze takes a snapshot of what was written.
func (d *Disk) Freeze(ctx context.Context) error {
	_, err := d.Snapshot(ctx, state.RestoringName(d.Name), "")
	return err
}

// Abandon deletes what there is of the disk. It leaves alone one that replaced the VDI of Begin.
func (d *Disk) Abandon(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	m := d.current(ctx)
	if v := m.Working(state.RestoringName(d.Name)); d.made != 0 && v != nil && v.Identity() != d.made {
		return nil
	}
	if err := d.remove(ctx, m, true); err != nil {
		return fmt.Errorf("%s is left, until %s is restored or imported again: %w", state.RestoringName(d.Name), d.Name, err)
	}
	return nil
}

// remove deletes the disk and its snapshot as m has them, if there are any.
func (d *Disk) remove(ctx context.Context, m *state.Map, force bool) error {
	name := state.RestoringName(d.Name)
	snaps := m.Snapshots(name)
	if m.Working(name) == nil && len(snaps) == 0 {
		return nil
	}
	for _, v := range snaps {
		if readers := m.ReadersOf(v.Vid); len(readers) > 0 && !force { // a restore verifies its data
			return &state.Error{Code: state.Busy, Text: fmt.Sprintf("%s is read by %s", name, readers[0].Owner)}
		}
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
