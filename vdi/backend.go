package vdi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/program"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// Backend serves every VDI and snapshot of a cluster.
type Backend struct {
	c *client.Client
	o BackendOptions

	writers *writers // a pointer, so that Backend stays comparable

	served atomic.Pointer[served] // what Only named last, nil: nothing
}

// BackendOptions narrow what a Backend serves.
type BackendOptions struct {
	ReadOnly bool // working VDIs too are only read, without a session
	// serve this one (NAME or NAME:SNAPSHOT) alone, and as the default export too; "": all
	Only string
	As   string // with Only: the name it is exported by; "": its own
	// Identity, with Only, is that of the one meant (state.VDI): what has its name after it is not
	// opened. 0: whatever has the name.
	Identity uint64

	// Thin has zeros take no space even where the client asks for space to be provisioned. The
	// kernel asks for that for up to 4 GiB in one request, and sends it again from its beginning
	// when it has waited for long enough: zeros that are written would never end on a slow cluster.
	Thin bool

	// Steady has connections stay when the cluster wants the clients of a resized VDI to connect
	// anew: whoever serves them sees to it that they learn its size.
	Steady bool

	Description string // what clients are told of an export; "": its number and age

	Keys client.Keys // unlock encrypted VDIs; nil: these are listed, but refused

	// Gate checks the rights of NBD clients, and records what they open; nil: no checks.
	Gate *access.Gate
	// AccessFile says that the server has a list of its own of who may open what.
	AccessFile bool
}

// NewBackend serves the VDIs that c sees.
func NewBackend(c *client.Client, o BackendOptions) *Backend {
	b := &Backend{c: c, o: o, writers: &writers{c: c}}
	if o.Only != "" {
		name, snap := SplitName(o.Only)
		if v, err := c.Map().Lookup(name, snap); err == nil {
			b.remember(c.Map(), v)
		}
	}
	return b
}

// SplitName divides NAME:SNAPSHOT. A VDI's name holds no colon.
func SplitName(export string) (name, snap string) {
	name, snap, _ = strings.Cut(export, ":")
	return name, snap
}

// List names all working VDIs and snapshots.
func (b *Backend) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	m, who := b.c.Map(), b.visitor(ctx)
	if err := who.mayList(m); err != nil {
		return nil, err
	}
	if b.o.Only != "" {
		info, _, err := b.info(m, b.only(m))
		if err != nil || !who.sees(m, b.only(m)) {
			return nil, err
		}
		return []nbd.ExportInfo{info}, nil
	}
	var list []nbd.ExportInfo
	for _, v := range sorted(m) {
		if who.sees(m, v.Address()) {
			list = append(list, b.describe(m, v))
		}
	}
	return list, nil
}

// Info describes one export from the directory alone.
func (b *Backend) Info(ctx context.Context, export string) (nbd.ExportInfo, error) {
	target, err := b.resolve(export)
	if err != nil {
		return nbd.ExportInfo{}, err
	}
	name, snap := SplitName(target)
	_, m, _ := b.c.Lookup(ctx, name, snap)
	readOnly, err := b.visitor(ctx).mayOpen(m, target)
	if err != nil {
		return nbd.ExportInfo{}, err
	}
	info, v, err := b.info(m, target)
	if errors.Is(err, fs.ErrNotExist) && b.served.Load() != nil {
		gone := nbd.GoneError(state.Quote(target) + " no longer exists; `sheep vdi list --trash` shows whether it can be restored")
		err = fmt.Errorf("%w: %w", err, gone)
	}
	info.ReadOnly = info.ReadOnly || readOnly
	if err == nil && hasOneWriter(info, v) {
		info.MultiConn = clientOf(ctx) != ""
	}
	return info, err
}

// Open opens an export for one connection.
func (b *Backend) Open(ctx context.Context, export string) (nbd.Device, nbd.ExportInfo, error) {
	return b.OpenBy(ctx, export, b.c.Open)
}

// OpenBy is Open with a function in the place of [client.Client.Open].
func (b *Backend) OpenBy(ctx context.Context, export string,
	open func(ctx context.Context, name, snap string, o client.OpenOptions) (*client.Disk, error)) (nbd.Device, nbd.ExportInfo, error) {
	target, err := b.resolve(export)
	if err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	name, snap := SplitName(target)
	who := b.visitor(ctx)
	readOnly, err := who.mayOpen(b.c.Map(), target)
	if err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	o := client.OpenOptions{ReadOnly: b.o.ReadOnly || readOnly, Identity: b.o.Identity, Keys: b.o.Keys}
	peer, known := nbd.PeerFromContext(ctx)
	o.Tentative = !o.ReadOnly && program.Of(peer.Process()).IsTool() // G9
	d, err := open(ctx, name, snap, o)
	if m := b.c.Map(); errors.Is(err, fs.ErrInvalid) && !o.ReadOnly && b.offersReadOnly(m, m.Working(name)) {
		o.ReadOnly = true // only after the refusal, because this map may lack a promotion
		d, err = open(ctx, name, snap, o)
	}
	if err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	if known && !b.o.Steady {
		d.OnReconnect(peer.Reconnect)
	}
	m := b.c.Map()
	info, v, err := b.info(m, target)
	if err == nil && v.Identity() != d.Identity() {
		err = fmt.Errorf("export %q: it has just been deleted and recreated: %w", target, errNotExist)
	}
	if err == nil {
		err = who.opened(ctx, b.c, d)
	}
	if err != nil {
		d.Close(ctx)
		return nil, nbd.ExportInfo{}, err
	}
	b.remember(m, v)
	info.Size = d.Size()
	info.ReadOnly = d.ReadOnly()
	dev := NewDevice(d)
	dev.maps, dev.pins, dev.thin = b.c.Map, pinned(m, v), b.o.Thin
	if hasOneWriter(info, v) {
		client := clientOf(ctx)
		info.MultiConn = client != ""
		dev.seat = b.writers.sit(v.Ref(), client, peer, dev)
	}
	context.AfterFunc(ctx, func() {
		dev.gone.Store(true)
		dev.leave()
	})
	return dev, info, nil
}

func hasOneWriter(info nbd.ExportInfo, v *state.VDI) bool { return !info.ReadOnly && !v.Shared }

// offersReadOnly says that v is a standby VDI, and that its export is read-only. A server for one
// VDI refuses it instead: its user has said whether it is to be written.
func (b *Backend) offersReadOnly(m *state.Map, v *state.VDI) bool {
	return b.o.Only == "" && m.Standby(v)
}

// resolve says which VDI an export name means.
func (b *Backend) resolve(export string) (string, error) {
	// who may open snapshots alone would get the working VDI by it
	if strings.HasSuffix(export, ":") {
		return "", fmt.Errorf("export %q: the snapshot's tag or number is missing: %w", export, errNotExist)
	}
	if b.o.Only == "" {
		return export, nil
	}
	if export != "" && export != b.name() {
		return "", fmt.Errorf("export %q: this server has only %q: %w", export, b.name(), errNotExist)
	}
	return b.only(b.c.Map()), nil
}

// Current is the present name of what BackendOptions.Only names.
func (b *Backend) Current() string { return b.only(b.c.Map()) }

// only is where to find what Only names. What was served so goes on being served when it is
// renamed or rolled back, and a snapshot also when its disk is deleted, though another disk may
// take the name.
func (b *Backend) only(m *state.Map) string {
	last := b.served.Load()
	name, snap := SplitName(b.o.Only)
	ref := state.Ref{Name: b.o.Only, Identity: b.o.Identity} // it may have been renamed before NewBackend
	switch {
	case b.o.Identity == 0 && last == nil:
		return b.o.Only
	case b.o.Identity == 0 && snap == "":
		return last.currentName(m)
	case last != nil && (b.o.Identity == 0 || b.o.Identity == last.Identity):
		ref = last.Ref
	}
	v := m.Find(ref)
	if named, _ := m.Lookup(name, snap); v == nil || v == named {
		return b.o.Only
	}
	return v.Address()
}

// Follow notes that v was opened under the name Current, but not by Open. From now on Current
// follows v when it is renamed.
func (b *Backend) Follow(m *state.Map, v *state.VDI) {
	if last := b.served.Load(); last == nil || last.Identity != v.Identity() || last.Trace != v.Trace() {
		b.remember(m, v)
	}
}

func (b *Backend) remember(m *state.Map, v *state.VDI) {
	if b.o.Only != "" {
		b.served.Store(newServed(m, v))
	}
}

func (b *Backend) name() string { return cmp.Or(b.o.As, b.o.Only) }

func (b *Backend) info(m *state.Map, target string) (nbd.ExportInfo, *state.VDI, error) {
	name, snap := SplitName(target)
	v, err := m.Lookup(name, snap)
	if err != nil {
		return nbd.ExportInfo{}, nil, fmt.Errorf("export %q: %w", target, err)
	}
	info := b.describe(m, v)
	if b.o.Only != "" {
		info.Name = b.name()
	}
	for _, p := range pinned(m, v) {
		info.Contexts = append(info.Contexts, p.context)
	}
	return info, v, nil
}

func (b *Backend) describe(m *state.Map, v *state.VDI) nbd.ExportInfo {
	return nbd.ExportInfo{
		Name: v.Address(), Description: cmp.Or(b.o.Description, description(m, v)), Size: v.Size, ReadOnly: b.o.ReadOnly || v.State == state.Frozen || b.offersReadOnly(m, v), MultiConn: true,
		CanTrim: true, CanZero: true, CanFastZero: true, CanCache: true, BlockStatus: true,
	}
}

func description(m *state.Map, v *state.VDI) string {
	if v.State == state.Frozen {
		of := ""
		if m.Outlived(v) {
			of = " of a deleted VDI"
		}
		return fmt.Sprintf("snapshot %d%s, %s", v.SnapID, of, v.Frozen.Local().Format("2006-01-02 15:04"))
	}
	return fmt.Sprintf("vid %06x, created %s", v.Vid, v.Created.Local().Format("2006-01-02 15:04"))
}

// sorted are all VDIs that have a name, each followed by its snapshots in order.
func sorted(m *state.Map) []*state.VDI {
	var list []*state.VDI
	for _, v := range m.VDIs {
		if v.State != state.Deleted && v.Name != "" && !m.Transient(v) {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, func(a, b *state.VDI) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(order(a), order(b)))
	})
	return list
}

// order puts the working VDI, whose number is 0, first.
func order(v *state.VDI) uint32 { return v.SnapID }
