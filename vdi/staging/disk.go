// Package staging fills a disk under the name restoring/NAME, which gets its own name when it is
// whole. So what broke off is never taken for a disk, and the next try deletes it.
package staging

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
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

	// Class is that of the drives on which Make keeps the disk; "": the cluster's default.
	Class string
	// Code is that of the disk that Make makes, as in state.CreateVDI.
	Code *state.Coding

	made uint64 // the identity of the VDI that Begin made; 0: none
}

// ErrReplaced says that the staging VDI is no longer the one that Begin made.
var ErrReplaced = errors.New("it was deleted meanwhile, or another restore or import has replaced it")

// Do has a command done. A refusal is an error.
func (d *Disk) Do(ctx context.Context, cmd state.Command) (state.Result, error) {
	return d.manager().Do(ctx, cmd)
}

func (d *Disk) manager() *manage.Manager { return &manage.Manager{Cluster: wired{d}} }

// wired is the cluster as the Disk's client sees it.
type wired struct{ d *Disk }

func (w wired) Map(ctx context.Context) (*state.Map, error)              { return w.d.current(ctx), nil }
func (w wired) Family(ctx context.Context, _ string) (*state.Map, error) { return w.Map(ctx) }

func (w wired) FamilyAfter(ctx context.Context, _ string, index uint64) (*state.Map, error) {
	return w.d.Client.WaitMap(ctx, index+1)
}

func (w wired) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	return w.d.Propose(ctx, cmd)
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
	return d.Own(ctx)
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

func (d *Disk) current(ctx context.Context) *state.Map { return Newest(ctx, d.Client) }

// Newest returns the cluster's newest map, or the client's own if the leader does not answer.
func Newest(ctx context.Context, c *client.Client) *state.Map {
	_, m, _ := c.Lookup(ctx, state.RestoringName(""), "") // no VDI has this name, so the leader is asked
	return m
}

// Freeze takes a snapshot of what was written.
func (d *Disk) Freeze(ctx context.Context) error {
	_, err := d.Snapshot(ctx, state.RestoringName(d.Name), "")
	return err
}

// Snapshot takes a snapshot of any disk, and tries again while not every group can take part.
func (d *Disk) Snapshot(ctx context.Context, name, tag string) (*state.VDI, error) {
	return d.Snapshots(ctx, []string{name}, tag)
}

// Snapshots takes snapshots of several VDIs at one moment, and returns that of the first.
func (d *Disk) Snapshots(ctx context.Context, names []string, tag string) (*state.VDI, error) {
	for {
		v, err := d.manager().Freeze(ctx, manage.GroupSnapshotRequest{VDIs: names, Tag: tag})
		if manage.ReasonOf(err) != manage.SnapshotAborted {
			return v, err
		}
		if err := wait.Sleep(ctx, againPause); err != nil {
			return nil, err
		}
	}
}

// Discard purges a tagged snapshot that the program took for its own use. It may be gone already.
func (d *Disk) Discard(ctx context.Context, snap *state.VDI) error {
	m := d.Client.Map()
	v := m.VDI(snap.Vid) // it may have been renamed
	if v == nil || v.Gen != snap.Gen || v.State != state.Frozen {
		return nil
	}
	_, err := d.Do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: v.Name, Snap: v.Tag, Purge: m.AtLevel(3)}})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete the snapshot %s: %w", v.Address(), err)
	}
	return nil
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
