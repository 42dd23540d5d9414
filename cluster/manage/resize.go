package manage

import (
	"context"
	"io/fs"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// ResizeRequest makes a VDI larger.
type ResizeRequest struct {
	Size uint64 `json:"size" required:"true" description:"bytes"`

	Name      string `path:"name" json:"-"`
	Reconnect bool   `json:"reconnect,omitempty" description:"close its NBD connections, so that clients reconnect and see the new size"`
}

// WouldShrink is a resize to a smaller size. ShrinkVDI does that.
const WouldShrink Reason = "would-shrink"

// ResizeVDI makes a VDI larger, also while it is in use.
func (m *Manager) ResizeVDI(ctx context.Context, r ResizeRequest) (VDI, error) {
	size, err := state.RoundSize(r.Size)
	if err != nil {
		return VDI{}, malformed(err)
	}
	return Decide(ctx, m, []string{r.Name}, func(m *Manager, now *state.Map) (VDI, error) {
		if v := now.Working(r.Name); v != nil && size < v.Size {
			return VDI{}, Refuse(fs.ErrInvalid, WouldShrink, "the VDI has %d bytes, so this would shrink it", v.Size)
		}
		return m.changeVDI(ctx, now, r.Name, state.Command{ResizeVDI: &state.ResizeVDI{Name: r.Name, Size: size, Reconnect: r.Reconnect}})
	})
}

// ShrinkRequest makes a VDI smaller.
type ShrinkRequest struct {
	Name string `path:"name" json:"-"`
	Size uint64 `json:"size" required:"true" description:"bytes"`
}

// ShrinkVDI cuts off the end of a VDI that no client has open. Its snapshots keep their data.
func (m *Manager) ShrinkVDI(ctx context.Context, r ShrinkRequest) (_ VDI, err error) {
	if r.Size, err = state.RoundSize(r.Size); err != nil {
		return VDI{}, malformed(err)
	}
	return Decide(ctx, m, []string{r.Name}, func(m *Manager, now *state.Map) (VDI, error) { return m.shrink(ctx, now, r) })
}

func (m *Manager) shrink(ctx context.Context, now *state.Map, r ShrinkRequest) (VDI, error) {
	v, err := Lookup(now, r.Name, "")
	if err != nil {
		return VDI{}, err
	}
	open := append(now.SessionsOf(v.Vid), now.ReadersOf(v.Vid)...)
	switch {
	case now.ViewerTenant() != "": // before any data is emptied
		err = state.ErrTenantShrinks
	case now.Standby(v):
		err = now.CheckWritable(v)
	case now.ExportOf(v) != nil:
		err = now.CheckUnexported(v)
	case r.Size >= v.Size:
		err = Refuse(fs.ErrInvalid, "", "the VDI has only %d bytes", v.Size)
	case v.Shared:
		err = Refuse(fs.ErrInvalid, "", "a VDI that allows several writers cannot shrink")
	case len(open) > 0:
		err = Refuse(syscall.EBUSY, "", "a VDI can shrink only while it is closed, and it is in use by %s", open[0].Owner)
	default:
		err = m.mover().Shrink(ctx, m, r)
	}
	if err == nil {
		now, err = m.Cluster.Family(ctx, r.Name)
	}
	if err != nil {
		return VDI{}, err
	}
	return describe(now, r.Name, nil), nil
}
