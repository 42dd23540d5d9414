package server

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// QEMU's savevm writes the machine's memory, and then takes a snapshot. The memory goes to a thin
// disk of its own. That disk is named after the vid and the generation that the snapshot will have:
//
//	vmstate.7c2b25.118:  0 the header that QEMU wrote, with size and clock │ 4 MiB the memory
const (
	vmstateFormat = "vmstate.%06x.%d"
	vmstateStart  = client.ObjectSize
)

var errVMStateSplit = errors.New("another snapshot was taken while the machine's memory was saved: try again")

func vmstateName(v *state.VDI) string { return fmt.Sprintf(vmstateFormat, v.Vid, v.Gen) }

// vmstateOwner reads such a name.
func vmstateOwner(name string) (of state.VidGen, ok bool) {
	_, err := fmt.Sscanf(name, vmstateFormat, &of.Vid, &of.Gen)
	return of, err == nil && name == fmt.Sprintf(vmstateFormat, of.Vid, of.Gen)
}

func (c *conn) readVMState(r *request) error {
	v, err := c.living(r.Object.Vid())
	if err != nil {
		return err
	}
	memory := c.c.Map().Working(vmstateName(v))
	if memory == nil {
		return sheepdog.NoObject
	}
	return c.handles.with(c.ctx, memory, false, func(d *client.Disk) error { return c.read(d, r.data, vmstateStart+r.position()) })
}

func (c *conn) writeVMState(r *request) error {
	if _, err := c.writer(r); err != nil {
		return err
	}
	v, err := c.target(r)
	if err != nil {
		return err
	}
	m := c.c.Map()
	memory := m.Working(vmstateName(v))
	if memory == nil && r.position() > 0 {
		return errVMStateSplit
	}
	if memory == nil {
		c.sweepVMStates()
		create := &state.CreateVDI{Name: vmstateName(v), Size: sizeMax, Copies: int(copies(m, v))}
		if m.CheckCopies(create.Copies) != nil { // nodes were removed since the VDI was created
			create.Copies = 0
		}
		if memory, err = c.do(c.ctx, state.Command{CreateVDI: create}); err != nil {
			return err
		}
	}
	return c.handles.with(c.ctx, memory, true, func(d *client.Disk) error {
		return c.write(d, r.data, vmstateStart+r.position(), !r.has(sheepdog.FlagCache))
	})
}

// sealVMState makes the saved memory and its header durable, before their snapshot is taken.
func (c *conn) sealVMState(v *state.VDI, n sheepdog.Inode) error {
	memory := c.c.Map().Working(vmstateName(v))
	switch {
	case memory == nil && n.VMState > 0:
		return errVMStateSplit
	case memory == nil:
		return nil
	}
	return c.handles.with(c.ctx, memory, true, func(d *client.Disk) error {
		if err := c.write(d, n.Bytes()[:], 0, false); err != nil {
			return err
		}
		return c.submit(d, &client.Op{Kind: wire.KindFlush})
	})
}

// describeVMState adds the size and the clock of a snapshot's saved memory to its header.
func (c *conn) describeVMState(v *state.VDI, n *sheepdog.Inode) error {
	memory := c.c.Map().Working(vmstateName(v))
	if memory == nil || v.State != state.Frozen {
		return nil
	}
	var b [sheepdog.HeaderBytes]byte
	err := c.handles.with(c.ctx, memory, false, func(d *client.Disk) error { return c.read(d, b[:], 0) })
	// A savevm that failed leaves its header. The snapshot that came instead has another tag.
	if saved := sheepdog.ParseInode(&b); saved.Tag == v.Tag {
		n.VMState, n.VMClock = saved.VMState, saved.VMClock
	}
	return err
}

// sweepVMStates deletes the saved memory of snapshots that are gone.
func (c *conn) sweepVMStates() {
	m := c.c.Map()
	for _, memory := range m.VDIs {
		if memory.State != state.Working {
			continue
		}
		of, ok := vmstateOwner(memory.Name)
		if !ok {
			continue
		}
		if v := m.VDI(of.Vid); v != nil && v.Gen == of.Gen && v.State != state.Deleted {
			continue
		}
		_, err := c.do(c.ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: memory.Name, Force: true}})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			c.cfg.Logger.Warn("the saved memory of a deleted snapshot is left", "vdi", memory.Name, "err", err,
				"next", "delete it with `sheep vdi delete`")
		}
	}
}
