package state

import (
	"slices"
)

// Only the primaries know how much a tenant stores. The leader's node measures it, and records the
// result in the map. A measurement is always a little old, so a tenant with a limit also has a
// counter of the space that it was given to write to:
//
//	Holds            + Allowed - Counted                     ≤ limit: it may keep more (T6)
//	as measured        new writable layers, at their full size
//
// If only the second part is in the way, the command waits for the next measurement.

// StoredLimit is the key of Quota.Stored.
const StoredLimit = "stored"

// Holdings is what a tenant's data takes. A block counts for the VDI or the snapshot that was being
// written when the block was stored.
type Holdings struct {
	VDIs      uint64 `json:"vdis" description:"bytes on all drives, with copies and parity, after compression: written since each VDI's last snapshot"`
	Snapshots uint64 `json:"snapshots" description:"likewise, in snapshots"`
	Trash     uint64 `json:"trash" description:"likewise, in the trash"`
	Data      uint64 `json:"data" description:"bytes of one copy of all three, before compression"`
}

// Stored is the sum of the bytes on all drives. h may be nil.
func (h *Holdings) Stored() uint64 {
	if h == nil {
		return 0
	}
	return plus(plus(h.VDIs, h.Snapshots), h.Trash)
}

// StoredFigure pairs the limit of the stored bytes with their last measurement.
func (t *Tenant) StoredFigure() Figure { return Figure{StoredLimit, t.Quota.Stored, t.Holds.Stored()} }

// AwaitsMeasuring reports whether only a new measurement can show that the tenant is within its
// limit of stored bytes.
func (t *Tenant) AwaitsMeasuring() bool {
	f := t.StoredFigure()
	return f.Limit != nil && !f.Exceeded() && t.Allowed-t.Counted > *f.Limit-f.Used
}

// RecordHoldings records a measurement. The leader's node proposes it.
type RecordHoldings struct{ Tenants []Measured }

// Measured is the measurement of one tenant.
type Measured struct {
	Tenant string
	Holds  Holdings
	// Allowed is Tenant.Allowed as it was before the measurement began.
	Allowed uint64 `json:",omitempty"`
}

func (e *edit) recordHoldings(c *RecordHoldings) *Error {
	e.m.Tenants = slices.Clone(e.m.Tenants)
	for _, x := range c.Tenants {
		if i, ok := e.m.tenantAt(x.Tenant); ok {
			t := *e.m.Tenants[i]
			t.Holds, t.Counted = &x.Holds, x.Allowed
			e.m.Tenants[i] = &t
		}
	}
	return nil
}

// allow adds to Tenant.Allowed if v can take more writes than was, which is nil for a new layer.
func (e *edit) allow(was, v *VDI) {
	size := v.Size
	if was != nil && was.State <= Closing {
		size -= min(size, was.Size)
	}
	if size == 0 || v.State > Closing {
		return
	}
	i, ok := e.m.tenantAt(TenantOf(v.Name))
	if !ok || e.m.Tenants[i].Quota.Stored == nil {
		return
	}
	t, p := *e.m.Tenants[i], e.m.Pools[v.Pool]
	bytes := size * uint64(p.Copies)
	if p.Code.Encodes() { // the copies go only after the shards are written
		bytes += size / uint64(p.Code.Data) * uint64(p.Code.Shards())
	}
	t.Allowed += min(bytes, *t.Quota.Stored+1) // it may wrap around: only differences count
	e.m.Tenants = slices.Clone(e.m.Tenants)
	e.m.Tenants[i] = &t
}

// keepsMore reports whether a command that was just applied lets the cluster keep more data.
func (e *edit) keepsMore(c *Command) bool {
	switch {
	case c.rollbacks() != nil:
		return slices.ContainsFunc(c.rollbacks(), func(r Rollback) bool { return r.Undo || !r.Purge && e.m.Trashes(r.Name) })
	case c.ResizeVDI != nil:
		return e.m.Working(c.ResizeVDI.Name).Size > e.old.Working(c.ResizeVDI.Name).Size
	case c.SetVDI != nil && c.SetVDI.Snap != "": // it may have protected an operator's snapshot
		return e.m.UseOf(e.tenant.Name).Snapshots > e.old.UseOf(e.tenant.Name).Snapshots
	}
	return c.CreateVDI != nil || c.CloneVDI != nil || c.CloseVDI != nil || c.Undelete != nil
}

// checkStored refuses to keep more data for a tenant that is, or may be, above its limit (T6).
func (t *Tenant) checkStored() *Error {
	switch f := t.StoredFigure(); {
	case f.Exceeded():
		return refuse(OverQuota, "tenant %s stores %s with a limit of %s, so it cannot keep more data: delete snapshots or VDIs, or ask an operator for a larger quota",
			t.Name, sizeText(f.Used), sizeText(*f.Limit))
	case t.AwaitsMeasuring():
		return blocked(BlockerMeasuring, "the data of tenant %s%s", t.Name, textMeasuring)
	}
	return nil
}

// RulePauses reports whether the quota keeps the rule of a working VDI from taking a snapshot. A
// tenant's own rule may exceed the number by one, since it deletes only after it has added.
func (m *Map) RulePauses(v *VDI) bool {
	t := m.Tenant(TenantOf(v.Name))
	if t == nil {
		return false
	}
	return t.checkStored() != nil || v.OwnRule && t.Quota.Snapshots != nil && m.UseOf(t.Name).Snapshots > *t.Quota.Snapshots
}
