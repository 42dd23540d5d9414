package manage

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// ShareVDI lets several clients write a VDI at once. It is refused while the VDI has a writer,
// unless the VDI is shared already.
func (m *Manager) ShareVDI(ctx context.Context, r VDIRequest) (VDI, error) {
	v, err := m.changeVDI(ctx, nil, r.Name, shareCommand(r.Name, true))
	m.warnOfSectors(v)
	return v, err
}

// UnshareVDI limits a VDI to one writer at a time. It is refused while a shared VDI has a writer.
func (m *Manager) UnshareVDI(ctx context.Context, r VDIRequest) (VDI, error) {
	return m.changeVDI(ctx, nil, r.Name, shareCommand(r.Name, false))
}

func shareCommand(name string, shared bool) state.Command {
	return state.Command{SetShared: &state.SetShared{Name: name, Shared: shared}}
}

func (m *Manager) warnOfSectors(v VDI) {
	if v.MultiWriter && v.Encryption != nil {
		m.warn("", "%s is shared and encrypted, so it accepts only whole blocks: configure its clients with sectors of 4096 bytes.", v.Name)
	}
}

// createSharedCopy makes a full copy, and then shares it.
func (m *Manager) createSharedCopy(ctx context.Context, r CreateRequest) (VDI, error) {
	r.MultiWriter = false
	if _, err := m.createFilled(ctx, r); err != nil {
		return VDI{}, err
	}
	return m.ShareVDI(ctx, VDIRequest{Name: r.Name})
}
