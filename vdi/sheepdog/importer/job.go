package importer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// busyWait is how long a run waits for the session of a run that was killed.
const busyWait = time.Minute

// job imports one disk.
type job struct {
	*Importer
	*disk
	catalog catalog
	stage   *staging.Disk
}

func (j *job) run(ctx context.Context) error {
	if j.problem != nil {
		return j.problem
	}
	if err := state.CheckName(j.unfinished()); err != nil {
		return fmt.Errorf("give it a shorter name with `sheep vdi import`: %w", err)
	}
	m, err := j.stage.Latest(ctx)
	if err != nil {
		return err
	}
	if m.Working(j.name) != nil || j.working == nil && len(m.Snapshots(j.name)) > 0 {
		return j.compare(ctx)
	}
	if err := j.adopt(ctx); err != nil {
		return err
	}
	for _, n := range j.snapshots {
		if err := j.snapshot(ctx, n); err != nil {
			return fmt.Errorf("snapshot %d: %w", n.Number, err)
		}
	}
	if j.SnapshotsOnly {
		return nil
	}
	return j.finish(ctx)
}

// adopt takes over what an earlier run has left.
func (j *job) adopt(ctx context.Context) error {
	wait, cancel := context.WithTimeout(ctx, busyWait)
	defer cancel()
	m := j.Client.Map()
	for _, name := range []string{j.unfinished(), state.RestoringName(j.unfinished())} {
		for v := m.Working(name); v != nil && (len(m.UsersOf(v.Vid)) > 0 || v.State == state.Closing); v = m.Working(name) {
			var err error
			if m, err = j.Client.WaitMap(wait, m.Index+1); err != nil {
				return errors.Join(ctx.Err(), fmt.Errorf("%s is in use, maybe by another import: %w", name, syscall.EBUSY))
			}
		}
	}
	// Snapshots that the source has deleted since stay. But one must show that it is this disk.
	have := m.Snapshots(j.unfinished())
	ours := slices.ContainsFunc(j.snapshots, func(n sheepdog.Inode) bool { return copyOf(have, n) != nil })
	if len(have) > 0 && (!ours || m.Working(j.unfinished()) == nil) {
		return fmt.Errorf("%s is left from another import: finish that one, or delete the VDI with its snapshots", j.unfinished())
	}
	return nil
}

// copyOf finds the copy of a snapshot of the source in a list, or returns nil.
func copyOf(list []*state.VDI, n sheepdog.Inode) *state.VDI {
	want := origin(n)
	for _, v := range list {
		if v.State == state.Frozen && v.Origin == want {
			return v
		}
	}
	return nil
}

func number(v *state.VDI) string { return strconv.FormatUint(uint64(v.SnapID), 10) }

// do has a command agreed on, and waits until the map here shows it.
func (j *job) do(ctx context.Context, cmd state.Command) error {
	r, err := j.stage.Do(ctx, cmd)
	if err == nil {
		_, err = j.Client.WaitMap(ctx, r.Index)
	}
	return err
}

// base is the snapshot here on which a state is built, or nil. It is the copy of the state's parent
// where possible. Any other gives the same bytes and takes more space.
func (j *job) base(n sheepdog.Inode) *state.VDI {
	m := j.Client.Map()
	own := m.Snapshots(j.unfinished())
	candidates := own
	if len(own) == 0 { // only a disk's first state can stand on another disk
		candidates = m.VDIs
	}
	if parent, ok := j.catalog.parent(n); ok {
		if v := copyOf(candidates, parent); v != nil {
			return v
		}
	}
	if len(own) > 0 {
		return own[len(own)-1]
	}
	return nil
}

// place makes a working VDI of this name that stands on base. It keeps one that does already.
func (j *job) place(ctx context.Context, name string, base *state.VDI, size uint64) error {
	switch v := j.Client.Map().Working(name); {
	case v == nil:
	case base == nil && v.Parent == 0, base != nil && v.Parent == base.Vid:
		return nil
	case base != nil && base.Name == name:
		return j.do(ctx, state.Command{Rollback: &state.Rollback{Name: name, Snap: number(base), Purge: true}})
	default:
		if err := j.remove(ctx, name); err != nil {
			return err
		}
	}
	if base == nil {
		return j.create(ctx, name, size)
	}
	return j.do(ctx, state.Command{CloneVDI: &state.CloneVDI{Name: base.Name, Snap: number(base), New: name}})
}

// create makes an empty VDI with the redundancy that the disk is to have.
func (j *job) create(ctx context.Context, name string, size uint64) error {
	c := &state.CreateVDI{Name: name, Size: size, Copies: j.Copies, Code: j.Code, Class: j.Class}
	source := j.working
	if source == nil {
		source = &j.snapshots[len(j.snapshots)-1]
	}
	if j.KeepCode && source.Code() != "" {
		code, err := state.ParseCoding(source.Code())
		if err != nil {
			return fmt.Errorf("its code cannot be kept: %w", err)
		}
		if j.Code != nil {
			code.Compress = j.Code.Compress
		}
		c.Copies, c.Code = 0, &code
	}
	return j.do(ctx, state.Command{CreateVDI: c})
}

// remove deletes an unfinished disk, if there is one.
func (j *job) remove(ctx context.Context, name string) error {
	m := j.Client.Map()
	if m.Working(name) == nil {
		return nil
	}
	return j.do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: m.Index, Purge: true}})
}

// snapshot adds one snapshot to the unfinished disk.
func (j *job) snapshot(ctx context.Context, n sheepdog.Inode) error {
	name := j.unfinished()
	if v := copyOf(j.Client.Map().Snapshots(name), n); v != nil {
		j.report(n, v, present)
		return nil
	}
	base := j.base(n)
	if err := j.fill(ctx, state.RestoringName(name), base, n); err != nil {
		return err
	}
	err := j.stage.Freeze(ctx)
	// The restored disk replaces a working VDI that has the same base, or none if it has no base.
	if err == nil && base == nil {
		err = j.remove(ctx, name)
	} else if err == nil {
		err = j.place(ctx, name, base, n.Size)
	}
	if err != nil {
		return err
	}
	m := j.Client.Map()
	restore := &state.RestoreVDI{Name: name, Tag: localTag(m, name, n), Origin: origin(n), Taken: n.Frozen.Time(), Number: n.Number}
	if v := m.Working(name); v != nil {
		restore.Gen, restore.SessGen = v.Gen, v.SessGen
	}
	if err := j.do(ctx, state.Command{RestoreVDI: restore}); err != nil {
		return err
	}
	v := copyOf(j.Client.Map().Snapshots(name), n)
	if v == nil {
		return errors.New("it was deleted here just now")
	}
	j.report(n, v, imported)
	return nil
}

// finish copies the working state, and gives the disk its name.
func (j *job) finish(ctx context.Context) error {
	if err := j.stage.Clear(ctx); err != nil {
		return err
	}
	if j.working != nil {
		if err := j.fill(ctx, j.unfinished(), j.base(*j.working), *j.working); err != nil {
			return err
		}
	} else if _, err := j.From.Lookup(ctx, j.snapshots[0].Name, ""); err == nil {
		return errChanging // the list was read in the middle of a snapshot
	}
	if err := j.do(ctx, state.Command{RenameVDI: &state.RenameVDI{Name: j.unfinished(), New: j.name}}); err != nil {
		return err
	}
	if j.working == nil {
		return j.do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: j.name, Purge: true}})
	}
	j.report(*j.working, nil, imported)
	return nil
}

// compare looks at a disk that has its name here already. It must equal the source: a machine may
// have gone on writing there after the import.
func (j *job) compare(ctx context.Context) error {
	have := j.Client.Map().Snapshots(j.name)
	for _, n := range j.snapshots {
		v := copyOf(have, n)
		if v == nil {
			return fmt.Errorf("%w, and it lacks snapshot %d: rename it to import the VDI again; deleting it gives up what was written since", staging.ErrExists, n.Number)
		}
		j.report(n, v, present)
	}
	if j.working == nil || j.SnapshotsOnly {
		return nil
	}
	err := j.equal(ctx, *j.working)
	if errors.Is(err, errDiffers) {
		return fmt.Errorf("%w, and it differs from the source: rename it to import the VDI again; deleting it gives up what was written since", staging.ErrExists)
	}
	if err == nil {
		j.report(*j.working, nil, present)
	}
	return err
}

// report tells of a state that is here. snapshot is nil for the working state.
func (j *job) report(n sheepdog.Inode, snapshot *state.VDI, status string) {
	name := j.name
	var notes []string
	if n.Name != j.name {
		notes = append(notes, fmt.Sprintf("its name was %q", n.Name))
	}
	if snapshot != nil {
		name += strings.TrimPrefix(snapshot.Address(), snapshot.Name)
		if snapshot.Tag != n.Tag {
			notes = append(notes, fmt.Sprintf("its tag was %q", n.Tag))
		}
		if snapshot.SnapID != n.Number {
			notes = append(notes, fmt.Sprintf("its number was %d", n.Number))
		}
		if n.VMState > 0 {
			notes = append(notes, "without the machine's saved memory")
		}
	}
	j.Report(Outcome{name, status, strings.Join(notes, "; ")})
}
