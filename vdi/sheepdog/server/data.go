package server

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// position is where in its disk a request begins.
func (r *request) position() uint64 { return uint64(r.Object.Index())*client.ObjectSize + r.Offset }

// source says what a read means: the disk of the client's lock, or else a VDI.
func (c *conn) source(r *request) (*lock, *state.VDI, error) {
	vid := r.Object.Vid()
	// Tools such as our importer read without a lock, maybe on the host of a client that has one.
	if r.Version != sheepdog.Version {
		if l := c.locks.byVid(c, vid); l != nil {
			// The only writer names a snapshot's vid for objects that it has not written since. So
			// the working disk has the same bytes, and stands in when the snapshot is gone.
			if v := c.c.Map().VDI(vid); !l.Follows && v != nil && v.State == state.Frozen && v.Disk == l.Disk {
				return l, v, nil
			}
			return l, nil, nil
		}
	}
	if r.has(sheepdog.FlagTGT) {
		return nil, nil, sheepdog.NotLocked // its vid may be an old one
	}
	v, err := c.living(vid)
	return nil, v, err
}

// living finds a VDI that is not deleted.
func (c *conn) living(vid uint32) (*state.VDI, error) {
	v := c.c.Map().VDI(vid)
	if v == nil || v.State == state.Deleted {
		m, err := c.latest(c.ctx)
		if err != nil {
			return nil, err
		}
		v = m.VDI(vid)
	}
	if v == nil || v.State == state.Deleted {
		return nil, sheepdog.NoObject
	}
	return v, nil
}

func (c *conn) readData(r *request) error {
	l, v, err := c.source(r)
	if err != nil {
		return err
	}
	read := func(d *client.Disk) error { return c.read(d, r.data, r.position()) }
	if l == nil {
		if gen, _ := c.seen.LoadOrStore(v.Vid, v.Gen); gen != v.Gen {
			return errDeleted // and its vid was used again
		}
		return c.handles.with(c.ctx, v, false, read)
	}
	if v != nil {
		err := c.handles.with(c.ctx, v, false, read)
		if err == nil {
			return nil
		}
		if m, late := c.latest(c.ctx); late != nil || !gone(m, v) {
			return err
		}
	}
	return l.with(c, true, read)
}

// gone says whether a VDI has been deleted or renamed.
func gone(m *state.Map, v *state.VDI) bool {
	now := m.VDI(v.Vid)
	return now == nil || now.Gen != v.Gen || now.State == state.Deleted || now.Name != v.Name
}

// read fills p. The part of an object that lies beyond the disk's end reads as zeros.
func (c *conn) read(d *client.Disk, p []byte, off uint64) error {
	size := d.Size()
	if off >= size {
		return nil
	}
	n := min(uint64(len(p)), size-off)
	return c.submit(d, &client.Op{Kind: wire.KindRead, Off: off, Len: n, Data: p[:n]})
}

// writer is the lock under which a request may change its object.
func (c *conn) writer(r *request) (*lock, error) {
	if l := c.locks.byVid(c, r.Object.Vid()); l != nil {
		return l, nil
	}
	// ReadOnly would make tgt lock the name anew, after it has lost the disk to another client.
	if v := c.c.Map().VDI(r.Object.Vid()); v != nil && v.State == state.Frozen && !r.has(sheepdog.FlagTGT) {
		return nil, sheepdog.ReadOnly
	}
	return nil, sheepdog.NotLocked
}

// durable says whether a change must be durable before its answer. A client has to ask for a cache,
// and to show that it flushes. tgt always asks for one, and drops the FUA bit of its initiators.
func (l *lock) durable(r *request) bool {
	return !r.has(sheepdog.FlagCache) || r.has(sheepdog.FlagDirect|sheepdog.FlagTGT) || !l.flushes.Load()
}

// current says whether a request names the vid that the disk has now.
func (l *lock) current(r *request, d *client.Disk) bool {
	return l.Follows || d.Vid() == r.Object.Vid()
}

// writeData also serves OpCreate: the store copies from snapshots by itself.
func (c *conn) writeData(r *request) error {
	l, err := c.writer(r)
	if err != nil {
		return err
	}
	return l.changing(c, func(d *client.Disk) error {
		if !l.current(r, d) {
			return sheepdog.ReadOnly
		}
		err := c.write(d, r.data, r.position(), l.durable(r))
		if err == nil && !l.current(r, d) {
			// The write may have landed above the new snapshot. The client's index must learn that.
			return sheepdog.ReadOnly
		}
		return err
	})
}

func (c *conn) write(d *client.Disk, p []byte, off uint64, durable bool) error {
	if off+uint64(len(p)) > d.Size() {
		return fmt.Errorf("%w: write %s at %d+%d: it has %d bytes", sheepdog.Invalid, d.Name(), off, len(p), d.Size())
	}
	return c.submit(d, &client.Op{Kind: wire.KindWrite, Off: off, Len: uint64(len(p)), Data: p, FUA: durable})
}

// discard empties a data object. A snapshot's vid changes nothing.
func (c *conn) discard(r *request, index uint32) error {
	l, err := c.writer(r)
	if err == sheepdog.ReadOnly {
		return nil
	} else if err != nil {
		return err
	}
	return l.changing(c, func(d *client.Disk) error {
		off, size := uint64(index)*client.ObjectSize, d.Size()
		if off >= size || !l.current(r, d) {
			return nil
		}
		return c.submit(d, &client.Op{Kind: wire.KindZero, Off: off, Len: min(client.ObjectSize, size-off), FUA: l.durable(r)})
	})
}

func (c *conn) flush(r *request) error {
	l, err := c.writer(r)
	if err == sheepdog.ReadOnly {
		return nil
	} else if err != nil {
		return err
	}
	l.flushes.Store(true)
	return l.with(c, true, func(d *client.Disk) error { return c.submit(d, &client.Op{Kind: wire.KindFlush}) })
}

// submit waits for an Op, even if the connection ends: its memory counts until it is done. A
// connection that has ended begins nothing, since the client may have repeated the request.
func (c *conn) submit(d *client.Disk, op *client.Op) error {
	if err := c.ctx.Err(); err != nil {
		return err
	}
	done := make(chan struct{})
	op.Done = func(*client.Op, *wire.Batch) { close(done) }
	var b wire.Batch
	d.Submit(op, &b)
	b.End()
	<-done
	return op.Err
}
