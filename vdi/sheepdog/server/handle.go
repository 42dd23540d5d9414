package server

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// sizeMax is the largest disk that an index has room for.
const sizeMax = sheepdog.IndexEntries * client.ObjectSize

var (
	errDeleted  = fmt.Errorf("%w: it was deleted or rolled back", sheepdog.NoVDI)
	errTooLarge = fmt.Errorf("%w: this protocol serves VDIs of up to 4 TiB", sheepdog.Invalid)
)

// handle does what a request asks for.
func (c *conn) handle(r *request) error {
	if err := c.validate(r); err != nil {
		return err
	}
	select {
	case <-c.ready:
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
	m := c.c.Map()
	if !m.Formatted() {
		return sheepdog.WaitForFormat
	}
	r.answer = sheepdog.Answer{Epoch: uint32(m.Epoch), Copies: uint8(m.Pools[m.DefaultPool].Copies), Shift: sheepdog.ObjectShift}
	switch r.Op {
	case sheepdog.OpDefaults:
		return nil
	case sheepdog.OpRead, sheepdog.OpWrite, sheepdog.OpCreate:
		return c.object(r)
	case sheepdog.OpDiscard:
		return c.discard(r, r.Object.Index())
	case sheepdog.OpFlush:
		return c.flush(r)
	case sheepdog.OpReadVDIs:
		return c.readVDIs(r)
	case sheepdog.OpRelease:
		return c.locks.release(c, r.Base, r.Lock == sheepdog.LockShared)
	case sheepdog.OpLookup:
		return c.byName(r, c.lookup)
	case sheepdog.OpLock:
		return c.byName(r, c.lock)
	case sheepdog.OpNew:
		return c.byName(r, c.newVDI)
	case sheepdog.OpDelete:
		return c.byName(r, c.deleteVDI)
	}
	return fmt.Errorf("%w: unknown operation", sheepdog.Invalid)
}

// validate holds the refusals that need no look at the cluster.
func (c *conn) validate(r *request) error {
	reads := r.Op == sheepdog.OpRead || r.Op == sheepdog.OpReadVDIs
	writes := r.Op == sheepdog.OpWrite || r.Op == sheepdog.OpCreate
	objectBytes := uint64(client.ObjectSize)
	if r.Object.Kind() == sheepdog.KindInode {
		objectBytes = sheepdog.StoredInodeBytes
	}
	switch {
	case c.denied != nil:
		return fmt.Errorf("%w (%w)", c.denied, sheepdog.SystemError)
	case r.Version > sheepdog.Version:
		return sheepdog.WrongVersion
	case (reads || writes) && writes != r.has(sheepdog.FlagWrite):
		return fmt.Errorf("%w: invalid flags", sheepdog.Invalid)
	case r.Offset > objectBytes || uint64(r.Length) > objectBytes-r.Offset:
		return fmt.Errorf("%w: it goes beyond the object's end", sheepdog.Invalid)
	case r.Op == sheepdog.OpReadVDIs && r.Length != sheepdog.BitmapBytes, r.Op == sheepdog.OpNew && r.Length != sheepdog.NameBytes:
		return fmt.Errorf("%w: invalid length", sheepdog.Invalid)
	case r.Op == sheepdog.OpDiscard && r.Object.Kind() != sheepdog.KindData:
		return fmt.Errorf("%w: only data can be discarded", sheepdog.Invalid)
	case !c.cfg.Formatted():
		return sheepdog.WaitForFormat
	}
	return nil
}

// object reads or writes an object.
func (c *conn) object(r *request) error {
	switch kind, read := r.Object.Kind(), r.Op == sheepdog.OpRead; {
	case kind == sheepdog.KindData && read:
		return c.readData(r)
	case kind == sheepdog.KindData:
		return c.writeData(r)
	case kind == sheepdog.KindInode && read:
		return c.readInode(r)
	case kind == sheepdog.KindInode:
		return c.writeInode(r)
	case kind == sheepdog.KindVMState && read:
		return c.readVMState(r)
	case kind == sheepdog.KindVMState:
		return c.writeVMState(r)
	}
	return sheepdog.NoObject
}

// resultOf is the one place where errors become results.
func resultOf(err error) sheepdog.Result {
	var r sheepdog.Result
	switch {
	case err == nil:
		return sheepdog.Success
	case errors.As(err, &r):
		return r
	case errors.Is(err, fs.ErrNotExist):
		return sheepdog.NoVDI
	case errors.Is(err, fs.ErrExist):
		return sheepdog.Exists
	case errors.Is(err, syscall.EBUSY):
		return sheepdog.Locked
	case errors.Is(err, syscall.ENOSPC):
		return sheepdog.NoSpace
	case errors.Is(err, fs.ErrInvalid), errors.Is(err, syscall.EINVAL):
		return sheepdog.Invalid
	case errors.Is(err, state.ErrUnformatted):
		return sheepdog.WaitForFormat
	}
	return sheepdog.IOError
}
