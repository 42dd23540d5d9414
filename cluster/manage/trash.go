package manage

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Trash is the size of the trash.
type Trash struct {
	Items int    `json:"items"`
	Bytes uint64 `json:"bytes" description:"of one copy; purging frees less where snapshots share blocks with other VDIs"`
}

// TrashItem is what one deletion or rollback put into the trash.
type TrashItem struct {
	ID        uint64          `json:"id"`
	Name      string          `json:"name"`
	Kind      state.TrashKind `json:"kind" enum:"vdi,snapshot,rollback"`
	Size      uint64          `json:"size" description:"bytes"`
	Used      *uint64         `json:"used,omitempty" description:"bytes of one copy; only while all primaries answer"`
	Deleted   time.Time       `json:"deleted"`
	Seconds   int64           `json:"seconds" description:"about how long it is still kept, unless space runs short"`
	Snapshots []Snapshot      `json:"snapshots" description:"oldest first; they have no export name"`

	Encryption *Encryption `json:"encryption,omitempty"`
}

// UndeleteRequest brings a VDI or a snapshot back from the trash.
type UndeleteRequest struct {
	Snapshot string `json:"snapshot,omitempty" description:"a tag or a number; absent: the VDI"`
	As       string `json:"as,omitempty" description:"another name for the VDI, or another tag for the snapshot"`
	ID       uint64 `json:"id,omitempty" description:"an item of /v1/trash; absent: the newest that fits"`
}

// Trash lists the trash, oldest first: the items of one name, or all for "".
func (c *Client) Trash(ctx context.Context, name string) ([]TrashItem, error) {
	var list []TrashItem
	err := c.Call(ctx, http.MethodGet, "/v1/trash?vdi="+url.QueryEscape(name), nil, &list)
	return list, err
}

// PurgeTrash destroys an item of the trash.
func (c *Client) PurgeTrash(ctx context.Context, id uint64) error {
	return c.Call(ctx, http.MethodDelete, "/v1/trash/"+strconv.FormatUint(id, 10), nil, new(Done))
}

// Undelete brings a VDI or a snapshot back from the trash, and returns the VDI.
func (c *Client) Undelete(ctx context.Context, name string, req UndeleteRequest) (VDI, error) {
	var v VDI
	err := c.Call(ctx, http.MethodPost, "/v1/vdis/"+url.PathEscape(name)+"/undelete", req, &v)
	return v, err
}

// UndoRollback returns a VDI to what it held before its last rollback.
func (c *Client) UndoRollback(ctx context.Context, name string) (VDI, error) {
	var v VDI
	err := c.Call(ctx, http.MethodPost, "/v1/vdis/"+url.PathEscape(name)+"/undo-rollback", nil, &v)
	return v, err
}
