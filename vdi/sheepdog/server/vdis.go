package server

import (
	"fmt"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// named is a request whose payload names a VDI.
type named struct {
	*request
	name, tag string
	m         *state.Map // as new as the leader's
}

// byName has f serve such a request, and answers with the VDI that f returns.
func (c *conn) byName(r *request, f func(named) (*state.VDI, error)) error {
	name, tag, err := sheepdog.ParseNames(r.data)
	if err != nil {
		return err
	}
	if err := state.CheckName(name); err != nil {
		return err
	}
	m, err := c.latest(c.ctx)
	if err != nil {
		return err
	}
	v, err := f(named{r, name, tag, m})
	if err != nil {
		return fmt.Errorf("VDI %s: %w", name, err)
	}
	r.answer.Vid, r.answer.Copies = v.Vid, copies(c.c.Map(), v)
	return nil
}

// find is the VDI or snapshot that a request names.
func (q named) find() (*state.VDI, error) {
	work := q.m.Working(q.name)
	if q.tag == "" && q.Snapshot == 0 {
		if work == nil {
			return nil, sheepdog.NoVDI
		}
		return work, nil
	}
	snapshots := q.m.Snapshots(q.name)
	for _, v := range snapshots {
		if q.tag != "" && v.Tag == q.tag || q.tag == "" && v.SnapID == q.Snapshot {
			return v, nil
		}
	}
	if work == nil && len(snapshots) == 0 {
		return nil, sheepdog.NoVDI
	}
	return nil, sheepdog.NoTag
}

// followRename gives a request the name that its disk has now. A client goes on using the name by
// which it locked the disk, and another disk may have that name.
func (c *conn) followRename(q *named) {
	if l := c.locks.byName(c, q.name); l != nil && q.Version != sheepdog.Version {
		if v := l.working(q.m); v != nil {
			q.name = v.Name
		}
	}
}

// number is how commands name a snapshot. It is "" for a working VDI.
func number(v *state.VDI) string {
	if v.State != state.Frozen {
		return ""
	}
	return strconv.FormatUint(uint64(v.SnapID), 10)
}

func (c *conn) lookup(q named) (*state.VDI, error) {
	c.followRename(&q)
	v, err := q.find()
	if err != nil {
		return nil, err
	}
	if v.State == state.Frozen {
		c.locks.namesSnapshot(c, v, q.Version != sheepdog.Version)
		return v, nil
	}
	return v, c.locks.catchUp(c, v)
}

func (c *conn) lock(q named) (*state.VDI, error) {
	v, err := q.find()
	switch {
	case err != nil:
		return nil, err
	case v.Size > sizeMax:
		return nil, errTooLarge
	case v.State == state.Frozen: // anybody may read it
		c.locks.namesSnapshot(c, v, false)
		return v, c.locks.freeVid(c, v)
	}
	return v, c.locks.take(c, v, v.Name, q.Lock == sheepdog.LockShared)
}

// newVDI serves OpNew, which has many meanings:
//
//	base                    Snapshot  meaning
//	none                    0         create
//	a snapshot              0         clone; roll back, if the client has just deleted the disk
//	the working VDI         not 0     take a snapshot
//	a snapshot of the disk  not 0     take a snapshot, then roll back
func (c *conn) newVDI(q named) (*state.VDI, error) {
	switch {
	case q.Size > sizeMax:
		return nil, errTooLarge
	case q.Base == 0 && q.Snapshot == 0:
		return c.create(q)
	case q.Base > state.MaxVid:
		return nil, sheepdog.NoBase
	}
	asked := q.name
	c.followRename(&q)
	base, work := q.m.VDI(q.Base), q.m.Working(q.name)
	var before announcement
	if work != nil {
		before = c.announced.take(work.Disk, c.who())
	}
	switch {
	case q.Snapshot != 0 && before.snapshot != nil && before.snapshot.Vid == q.Base:
		return c.snapshot(work, *before.snapshot) // also if the client's vid is an old one
	case base == nil || base.State == state.Deleted:
		return nil, sheepdog.NoBase
	case q.Snapshot != 0 && base == work:
		return c.snapshot(work, sheepdog.Inode{})
	case q.Snapshot != 0 && base.Name != q.name:
		return nil, sheepdog.NoBase
	case work != nil && (q.Snapshot != 0 || before.rollback == q.Base):
		return c.rollback(work, base, asked, q.Snapshot != 0)
	}
	q.name = asked
	return c.clone(q, base)
}

// create ignores the size of objects that the client asks for. Clients read it from the inode.
func (c *conn) create(q named) (*state.VDI, error) {
	if q.Erasure != 0 {
		return nil, fmt.Errorf("%w: erasure coding is not supported: use copies", sheepdog.Invalid)
	}
	if err := state.CheckNoDots(q.name); err != nil {
		return nil, err
	}
	// QEMU creates a disk without a size for a format such as qcow2, and lets it grow.
	create := &state.CreateVDI{Name: q.name, Size: max(q.Size, state.SectorSize)}
	if q.Copies != q.answer.Copies { // the default is allowed even with too few nodes
		create.Copies = int(q.Copies)
	}
	return c.do(c.ctx, state.Command{CreateVDI: create})
}

func (c *conn) clone(q named, base *state.VDI) (*state.VDI, error) {
	back := base.Name == q.name // the client has deleted the disk to go back to this snapshot
	if err := state.CheckNoDots(q.name); err != nil && !back {
		return nil, err
	}
	v, err := c.do(c.ctx, state.Command{CloneVDI: &state.CloneVDI{Name: base.Name, Snap: number(base), New: q.name, Adopt: back}})
	if err == nil && q.Size > v.Size {
		v, err = c.grow(v, q.Size)
	}
	if err == nil && back {
		err = c.locks.take(c, v, q.name, false)
	}
	return v, err
}

// snapshot freezes a working VDI with the header that its client wrote, and returns the next one.
func (c *conn) snapshot(v *state.VDI, n sheepdog.Inode) (*state.VDI, error) {
	if err := c.sealVMState(v, n); err != nil {
		return nil, err
	}
	frozen, err := c.admin.Snapshot(c.ctx, v.Name, n.Tag)
	if err != nil {
		return nil, err
	}
	if n.VMState > 0 && frozen.Gen != v.Gen {
		return nil, errVMStateSplit
	}
	next := c.c.Map().Find(v.Ref())
	if next == nil {
		return nil, errDeleted
	}
	return next, c.locks.catchUp(c, next)
}

// rollback begins a disk anew as one of its snapshots. With keep, its present state becomes a
// snapshot first. The client writes the result without asking for a lock, so it gets one.
func (c *conn) rollback(work, to *state.VDI, lockedAs string, keep bool) (*state.VDI, error) {
	var v *state.VDI
	err := c.locks.replace(c, work, func() (err error) {
		if keep {
			if _, err := c.admin.Snapshot(c.ctx, work.Name, ""); err != nil {
				return err
			}
		}
		v, err = c.do(c.ctx, state.Command{Rollback: &state.Rollback{Name: work.Name, Snap: number(to)}})
		return err
	})
	if err != nil {
		return nil, err
	}
	return v, c.locks.take(c, v, lockedAs, false)
}

func (c *conn) deleteVDI(q named) (*state.VDI, error) {
	if q.Base != 0 || q.Snapshot != 0 || q.tag != "" {
		c.followRename(&q)
	}
	v, err := q.find()
	if err != nil {
		return nil, err
	}
	remove := func() error {
		_, err := c.do(c.ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: v.Name, Snap: number(v)}})
		if err == nil {
			c.sweepVMStates()
		}
		return err
	}
	switch {
	case v.State == state.Frozen:
		return v, remove()
	case q.Base == 0 || q.Base == v.Vid:
		return v, c.locks.replace(c, v, remove)
	}
	// QEMU names the snapshot that it goes back to. The disk stays until OpNew rolls it back.
	if base := q.m.VDI(q.Base & state.MaxVid); base == nil || base.State != state.Frozen || base.Name != v.Name {
		return nil, sheepdog.NoBase
	}
	c.announced.put(v.Disk, announcement{by: c.who(), rollback: q.Base})
	return v, nil
}
