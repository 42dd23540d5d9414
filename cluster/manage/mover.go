package manage

import (
	"context"
	"errors"
	"net/http"
	"net/url"
)

// DataMover does the parts of operations that read or write the data of VDIs. Package vdi/image has
// one that works in the caller's process. A Client has the node do it.
type DataMover interface {
	// Fill creates a preallocated VDI or a full copy. After an error there is no such VDI.
	Fill(ctx context.Context, m *Manager, r CreateRequest) error
	// Shrink empties the end of a VDI and cuts it off, after m's observer has confirmed that.
	Shrink(ctx context.Context, m *Manager, r ShrinkRequest) error
}

// NeedsKey is an operation on the data of an encrypted VDI, by a DataMover without its key. Nodes
// never get a key by HTTP.
const NeedsKey Reason = "needs-key"

func (m *Manager) mover() DataMover {
	if m.Data == nil {
		return noMover{}
	}
	return m.Data
}

type noMover struct{}

var errNoMover = errors.New("this program has no access to the data of VDIs")

func (noMover) Fill(context.Context, *Manager, CreateRequest) error   { return errNoMover }
func (noMover) Shrink(context.Context, *Manager, ShrinkRequest) error { return errNoMover }

// nodeMover has a node move the data.
type nodeMover struct{ *Client }

func (c nodeMover) Fill(ctx context.Context, m *Manager, r CreateRequest) error {
	return c.Stream(ctx, m.Observer, http.MethodPost, "/v1/vdis", r, new(VDI))
}

func (c nodeMover) Shrink(ctx context.Context, m *Manager, r ShrinkRequest) error {
	path := "/v1/vdis/" + url.PathEscape(r.Name) + "/shrink"
	c.Client = c.sendingIfMatch(m.preconditions)
	err := c.Stream(ctx, m.Observer, http.MethodPost, path, r, new(VDI))
	if !errors.Is(err, ErrUnconfirmed) {
		return err
	}
	if err := m.confirm(ReasonOf(err), "%v", err); err != nil {
		return err
	}
	return c.Stream(ctx, m.Observer, http.MethodPost, path+"?force=1", r, new(VDI))
}
