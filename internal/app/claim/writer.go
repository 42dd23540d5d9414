package claim

import (
	"fmt"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// The clients of one server share its session, and a vdi.Backend lets one of them write. It forgets
// a client with its connections, so the claims remember who writes and who was refused (G5).

// errOvertaken is "no space" like the Backend's own refusal, so that QEMU stays paused.
var errOvertaken = fmt.Errorf("another client has changed the VDI since this guest opened it: stop the guest, or restart it when the other has ended: %w", syscall.ENOSPC)

// noteChange records that a client's change begins, or is held up by another writer. c is nil for a
// client without a claim.
func (k *Keeper) noteChange(ref state.Ref, c *claim, begins bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c != nil && c.Plugging != "" { // its disk is writable
		c.Plugging = ""
		k.notify()
	}
	if begins {
		k.changes++
	}
	for _, o := range k.claims {
		switch {
		case o == c && begins:
			o.Refused, o.Second, o.Overtaken = false, false, false
			k.makeWriter(o)
		case o == c:
			o.Refused = true
		case begins && k.isOn(o, ref):
			o.Overtaken = o.guarded()
		}
		k.save(o)
	}
}

// guarded says that another client's change overtakes the guest.
func (c *claim) guarded() bool { return c.Refused || c.Second }

// boot notes whether a new guest has found another client at its VDI. It is not refused yet,
// because both may only read, as from a common backing store.
func (k *Keeper) boot(c *claim, d *vdi.Device) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c.Second = d.Boot()
	k.save(c)
}

// isOn says whether a claim is on a VDI. mu is held.
func (k *Keeper) isOn(c *claim, ref state.Ref) bool {
	if c.Identity != ref.Identity || k.cluster == nil {
		return c.Identity == ref.Identity
	}
	return k.cluster.Maps.Map().Same(c.ref(), ref)
}

// overtaken is for a guest that was guarded on an earlier connection, which the Backend has
// forgotten.
func (d *device) overtaken() bool {
	d.k.mu.Lock()
	defer d.k.mu.Unlock()
	d.guarded = d.c.guarded()
	return d.c.Overtaken
}

// makeWriter gives a guest the writer's place, unless another one has it. mu is held.
func (k *Keeper) makeWriter(c *claim) {
	if c.Wrote.IsZero() {
		c.Wrote = time.Now().Round(0)
		k.save(c)
		k.reserve(c)
	}
}

// writerBefore returns the chosen claim whose guest keeps a new client from writing, or nil. A QEMU
// does that even before its first change. It admits a tool unless it is libvirt's, because it may
// only read the disk, as with a cloud-init image that is rewritten. mu is held.
func (k *Keeper) writerBefore(tool bool, chosen func(*claim) bool) *claim {
	c := k.find(func(c *claim) bool { return chosen(c) && k.writes(c) })
	if c != nil {
		return c
	}
	c = k.find(func(c *claim) bool {
		return chosen(c) && c.mayWrite() && (!tool && c.Guest.program().IsQEMU() || k.cfg.Host.OfLibvirt(c.Guest.Process))
	})
	if c != nil {
		k.makeWriter(c)
	}
	return c
}

func (c *claim) mayWrite() bool {
	return c.Lost == "" && !c.Refused && !c.Overtaken && !c.Shared && !c.ReadOnly && c.Guest.PID != 0
}

// writes says that of all guests of its VDI, this one became the writer first. mu is held.
func (k *Keeper) writes(c *claim) bool {
	wrote := func(o *claim) bool { return k.isOn(o, c.ref()) && o.mayWrite() && !o.Wrote.IsZero() }
	return wrote(c) && k.find(func(o *claim) bool { return wrote(o) && o.Wrote.Before(c.Wrote) }) == nil
}

// reserve keeps the writer's place for it, whether or not it is connected. mu is held.
func (k *Keeper) reserve(c *claim) {
	switch wanted := k.claims[c.key] == c && c.lent == 0 && k.writes(c); {
	case c.seat == nil && wanted && k.cluster != nil:
		c.seat = k.cluster.Backend.ReserveRef(c.ref(), c.Guest.client())
		c.seat.Hold() // or a client without a claim writes, and this one has to wait for it
	case c.seat != nil && !wanted:
		c.seat.End()
		c.seat = nil
	}
}

// client is the guest as nbd.Peer.Client names it.
func (g Guest) client() string { return fmt.Sprint("process ", g.PID) }
