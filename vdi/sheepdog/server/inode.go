package server

import (
	"encoding/binary"
	"errors"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// header describes a VDI.
func header(m *state.Map, v *state.VDI) sheepdog.Inode {
	n := sheepdog.Inode{
		Name: v.Name, Created: sheepdog.TimeOf(v.Created), Size: v.Size, Hyper: v.Size > sizeMax,
		Copies: copies(m, v), Shift: sheepdog.ObjectShift, Number: v.LastSnap + 1, Vid: v.Vid,
	}
	if v.State == state.Frozen {
		n.Tag, n.Number, n.Frozen = v.Tag, v.SnapID, sheepdog.TimeOf(v.Frozen)
	}
	for p := m.VDI(v.Parent); p != nil && n.Parent == 0; p = m.VDI(p.Parent) {
		if p.State == state.Frozen {
			n.Parent = p.Vid
		}
	}
	return n
}

func copies(m *state.Map, v *state.VDI) uint8 {
	if p := m.Pool(v.Pool); p != nil {
		return uint8(p.Copies)
	}
	return 1 // the cluster was formatted anew a moment ago
}

// put copies bytes that lie at off in an object into the answer, as far as they were asked for.
func (r *request) put(off uint64, b []byte) {
	from, to := max(off, r.Offset), min(off+uint64(len(b)), r.Offset+uint64(r.Length))
	if from < to {
		copy(r.data[from-r.Offset:], b[from-off:to-off])
	}
}

// putEntries marks the objects of a range of the disk as present.
func (r *request) putEntries(off, n int64) error {
	entry := binary.LittleEndian.AppendUint32(nil, r.Object.Vid())
	for i := off / client.ObjectSize; i*client.ObjectSize < min(off+n, sizeMax); i++ {
		r.put(uint64(sheepdog.HeaderBytes+i*sheepdog.EntryBytes), entry)
	}
	return nil
}

func (c *conn) readInode(r *request) error {
	if r.Offset+uint64(r.Length) <= sheepdog.HeaderBytes && !r.has(sheepdog.FlagTGT) {
		return c.readHeader(r)
	}
	l, v, err := c.source(r)
	if err != nil {
		return err
	}
	holes := func(d *client.Disk) error { return vdi.NewStream(c.ctx, d).EachData(r.putEntries) }
	if v != nil {
		c.seen.Store(v.Vid, v.Gen)
		if err := c.putHeader(r, v); err != nil {
			return err
		}
		return c.handles.with(c.ctx, v, false, holes)
	}
	return l.with(c, false, func(d *client.Disk) error {
		m := c.c.Map()
		v := l.working(m)
		if v == nil {
			return errDeleted
		}
		n := header(m, v)
		n.Vid = r.Object.Vid()
		r.put(0, n.Bytes()[:])
		if l.Follows {
			return r.putEntries(0, int64(v.Size))
		}
		return holes(d)
	})
}

// readHeader also serves the vids that only the list has.
func (c *conn) readHeader(r *request) error {
	m, vid := c.c.Map(), r.Object.Vid()
	v := m.VDI(vid)
	if v == nil || v.State == state.Deleted {
		if filler, ok := c.list.Load().filler(vid); ok {
			return c.putHeader(r, filler)
		}
	}
	v, err := c.living(vid)
	if err != nil {
		return err
	}
	return c.putHeader(r, v)
}

// putHeader answers with a VDI's header. nil leaves it empty, as that of a deleted VDI is.
func (c *conn) putHeader(r *request, v *state.VDI) error {
	if v == nil || internal(v) {
		return nil
	}
	n := header(c.c.Map(), v)
	err := c.describeVMState(v, &n)
	r.put(0, n.Bytes()[:])
	return err
}

// writeInode takes a new size or an announced snapshot from the header, and a discard from the
// index. It ignores all else.
func (c *conn) writeInode(r *request) error {
	if r.Offset < sheepdog.HeaderBytes {
		return c.writeHeader(r)
	}
	at := r.Offset - sheepdog.HeaderBytes
	if r.Length != sheepdog.EntryBytes || at%sheepdog.EntryBytes != 0 || binary.LittleEndian.Uint32(r.data) != 0 {
		return nil
	}
	// One entry of zero is a discard. But before QEMU deletes a snapshot, it zeroes the index of
	// the disk that it has open, which is usually the working one. The last run of those zeros may
	// be one entry long. It has ID 0, and comes on a connection of its own.
	index := at / sheepdog.EntryBytes
	if index >= sheepdog.IndexEntries || r.ID == 0 && !c.carriesData.Load() {
		return nil
	}
	return c.discard(r, uint32(index))
}

// target is the VDI whose inode or saved memory a client writes.
func (c *conn) target(r *request) (*state.VDI, error) {
	l := c.locks.byVid(c, r.Object.Vid())
	if l == nil {
		return c.living(r.Object.Vid())
	}
	if v := l.working(c.c.Map()); v != nil {
		return v, nil
	}
	return nil, errDeleted
}

func (c *conn) writeHeader(r *request) error {
	v, err := c.target(r)
	if err != nil {
		return err
	}
	if v.State == state.Frozen {
		return sheepdog.ReadOnly
	}
	b := header(c.c.Map(), v).Bytes()
	copy(b[r.Offset:], r.data)
	n := sheepdog.ParseInode(b)
	if n.Size > sizeMax {
		return errTooLarge
	}
	if n.Size <= v.Size { // it is smaller if the client has not heard of a resize
		n.Vid = r.Object.Vid()
		c.announced.put(v.Disk, announcement{by: c.who(), snapshot: &n})
		return nil
	}
	if c.locks.byDisk(c, v) == nil {
		return sheepdog.NotLocked
	}
	if v, err = c.grow(v, n.Size); err != nil {
		return err
	}
	return c.locks.catchUp(c, v)
}

// grow enlarges a disk. It waits while a snapshot is being taken.
func (c *conn) grow(v *state.VDI, size uint64) (*state.VDI, error) {
	for {
		grown, err := c.do(c.ctx, state.Command{ResizeVDI: &state.ResizeVDI{Name: v.Name, Size: size}})
		if !errors.Is(err, syscall.EBUSY) || wait.Sleep(c.ctx, retryPause) != nil {
			return grown, err
		}
	}
}
