package manage

import (
	"context"
	"net/http"
	"net/url"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// VDIHealth has the health of VDIs and snapshots by vid: healthy, moving, degraded, full, paused,
// damaged or unknown.
type VDIHealth map[uint32]string

// VDIHealth returns the health of the VDI with that name and of its snapshots; "": of all VDIs that
// the caller may see.
func (c *Client) VDIHealth(ctx context.Context, name string) (VDIHealth, error) {
	path := "/v1/vdi-health"
	if name != "" {
		path += "?vdi=" + url.QueryEscape(name)
	}
	return fetch[VDIHealth](ctx, c, http.MethodGet, path, nil)
}

// KnownHealth is [Client.VDIHealth] for a listing, which can do without it. It returns nil if the
// node does not answer.
func (m *Manager) KnownHealth(ctx context.Context, name string) VDIHealth {
	reports, ok := m.Reports.(interface {
		VDIHealth(ctx context.Context, name string) (VDIHealth, error)
	})
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	if all, err := reports.VDIHealth(ctx, name); err == nil {
		return all
	}
	return nil
}

// AddTo completes VDIs of m with their health. A deleted VDI has that of its newest snapshot.
func (all VDIHealth) AddTo(m *state.Map, list []VDI) []VDI {
	byName := map[string]string{}
	for _, v := range Living(m) {
		byName[v.Name] = all[v.Vid]
	}
	for i := range list {
		list[i].Health = byName[list[i].Name]
	}
	return list
}
