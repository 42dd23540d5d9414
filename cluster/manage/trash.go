package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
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

// Trash lists the trash, oldest first: the items of one name, or all for "".
func (c *Client) Trash(ctx context.Context, name string) (list []TrashItem, err error) {
	path := "/v1/trash"
	if name != "" {
		path += "?vdi=" + url.QueryEscape(name)
	}
	err = c.Call(ctx, http.MethodGet, path, nil, &list)
	return list, err
}

// Reasons for refusals that concern the trash.
const (
	// NotInTrash: the trash has no such item.
	NotInTrash Reason = "not-in-trash"
	// NameReused: the name or tag of an item is in use again.
	NameReused Reason = "name-reused"
	// AlsoInTrash: a name to purge means both a living VDI or snapshot and a deleted one.
	AlsoInTrash Reason = "also-in-trash"
	// OnlyInTrash: a name to purge means nothing but items of the trash.
	OnlyInTrash Reason = "only-in-trash"
)

// UndeleteRequest brings a VDI or a snapshot back from the trash.
type UndeleteRequest struct {
	Name     string `path:"name" json:"-"`
	Snapshot string `json:"snapshot,omitempty" description:"a tag or a number; absent: the VDI"`
	As       string `json:"as,omitempty" description:"another name for the VDI, or another tag for the snapshot"`
	ID       uint64 `json:"id,omitempty" description:"an item of /v1/trash; absent: the newest that fits"`
}

// Undelete brings a VDI or a snapshot back from the trash, and returns the VDI.
func (m *Manager) Undelete(ctx context.Context, r UndeleteRequest) (VDI, error) {
	if err := state.CheckNewName(r.As); err != nil && r.As != "" && r.Snapshot == "" {
		return VDI{}, malformed(err)
	}
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return VDI{}, err
	}
	cmd := &state.Undelete{Name: r.Name, Snap: r.Snapshot, As: r.As, Item: r.ID}
	it, err := cmd.Find(now)
	if err != nil {
		for _, it := range now.Trash() {
			if it.ID == r.ID && it.Name != r.Name && it.Last().Trash.Home != r.Name {
				return VDI{}, Refuse(fs.ErrNotExist, "", "item %d is in the trash under the name %s", it.ID, it.Name)
			}
		}
		// The cluster refuses it, and records it if the caller lacks the right.
		return m.undelete(ctx, now, cmp.Or(r.As, r.Name), cmd)
	}
	cmd.Item = it.ID
	name, snapshots := cmp.Or(r.As, it.Name), r.Snapshot != "" || it.Kind == state.TrashedSnapshots
	if snapshots {
		name = it.Last().Trash.Home
	} else if users := grantees(now, name); users != nil && now.Working(name) == nil {
		if err := m.confirm("", "These users have a grant for the name %s, and will have access to the data: %s.", name, strings.Join(users, ", ")); err != nil {
			return VDI{}, err
		}
	}
	v, err := m.undelete(ctx, now, name, cmd)
	if err == nil && snapshots && name != r.Name {
		m.warn("", "It belongs to an earlier VDI of that name, so it is listed under %s.", name)
	}
	if err == nil && !snapshots {
		m.warnOfSet(it, v)
	}
	return v, err
}

// undelete proposes the command, and gives the usual refusals their reasons.
func (m *Manager) undelete(ctx context.Context, now *state.Map, name string, cmd *state.Undelete) (VDI, error) {
	v, err := m.changeVDI(ctx, now, name, state.Command{Undelete: cmd})
	if errors.Is(err, fs.ErrExist) {
		err = Refuse(err, NameReused, "%v", err)
	} else if errors.Is(err, fs.ErrNotExist) {
		err = Refuse(err, NotInTrash, "%v", err)
	}
	return v, err
}

// grantees are the users with a grant for a name. It may be newer than the deletion. The tenant
// that owns the name needs none.
func grantees(m *state.Map, name string) (users []string) {
	for _, u := range m.Access.Users {
		if !u.Operates() && u.Knows(name) && (u.Tenant == "" || u.Tenant != state.TenantOf(name)) {
			users = append(users, u.Name)
		}
	}
	return users
}

// PurgeRequest destroys an item of the trash.
type PurgeRequest struct {
	ID   uint64 `path:"id" json:"-"`
	Name string `query:"vdi" json:"-" description:"refuse an item that does not have this name"`
}

// PurgeTrash destroys an item of the trash.
func (m *Manager) PurgeTrash(ctx context.Context, r PurgeRequest) (Done, error) {
	now, err := m.Cluster.Family(ctx, "")
	if err == nil {
		err = needFormat(now)
	}
	if err != nil {
		return Done{}, err
	}
	items, err := m.Reports.Trash(ctx, r.Name)
	if err != nil {
		return Done{}, err
	}
	if items = slices.DeleteFunc(items, func(it TrashItem) bool { return it.ID != r.ID }); len(items) == 0 {
		return Done{}, Refuse(fs.ErrNotExist, NotInTrash, "the trash has no item %d of that name", r.ID)
	}
	err = m.purge(ctx, now, "", cmp.Or(r.Name, items[0].Name), items)
	return Done{OK: err == nil}, err
}

// purgeDeleted destroys what the trash has of the request's VDI or snapshot, unless that is living.
// It refuses to guess between a living one and a deleted one.
func (m *Manager) purgeDeleted(ctx context.Context, now *state.Map, r DeleteRequest, living bool) (purged bool, err error) {
	items, err := m.Reports.Trash(ctx, r.Name)
	if err == nil {
		items, err = m.meantItems(ctx, items)
	}
	items = slices.DeleteFunc(items, func(it TrashItem) bool {
		if r.Snapshot == "" {
			return living && it.Kind != state.TrashedVDI
		}
		return it.Kind != state.TrashedSnapshots || len(it.Snapshots) != 1 || it.Snapshots[0].Tag != r.Snapshot && fmt.Sprint(it.Snapshots[0].ID) != r.Snapshot
	})
	switch {
	case err != nil || len(items) == 0:
		return false, err
	case living:
		return false, Refuse(fs.ErrInvalid, AlsoInTrash, "it exists, and the trash has an earlier one as item %d", items[0].ID)
	}
	if now.UID(r.Name) == "" { // only the items are left of it, and their ids are never used again
		m = m.Unconditional()
	}
	err = m.purge(ctx, now, OnlyInTrash, r.Name, items)
	return err == nil, err
}

func (m *Manager) purge(ctx context.Context, now *state.Map, reason Reason, name string, items []TrashItem) error {
	cmd := &state.PurgeTrash{Name: name}
	var words []string
	for _, it := range items {
		cmd.Items, words = append(cmd.Items, it.ID), append(words, fmt.Sprintf("item %d (%s, %s)", it.ID, it.Contents(), units.Minute(it.Deleted)))
	}
	err := m.confirm(reason, "This destroys what the trash has of %s: %s.", name, strings.Join(words, ", "))
	if err == nil {
		_, _, err = m.change(ctx, now, "", state.Command{PurgeTrash: cmd})
	}
	return err
}

// Contents describes the item in a few words.
func (it TrashItem) Contents() string {
	switch n := len(it.Snapshots); {
	case it.Kind == state.TrashedRollback:
		return "state before a rollback"
	case it.Kind == state.TrashedVDI && n == 0:
		return "VDI"
	case it.Kind == state.TrashedVDI:
		return "VDI with " + Snapshots(n)
	case n == 1:
		return "snapshot " + cmp.Or(it.Snapshots[0].Tag, fmt.Sprint(it.Snapshots[0].ID))
	default:
		return Snapshots(n)
	}
}
