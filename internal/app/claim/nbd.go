package claim

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/internal/program"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// handshakeWait is how long a known guest's handshake waits for the VDI. Then it is completed from
// the record, and the guest's requests wait instead (G4).
const handshakeWait = time.Second

// List implements nbd.Backend.
func (k *Keeper) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	cl, err := k.connected(ctx)
	if err != nil {
		return nil, err
	}
	return cl.Backend.List(ctx)
}

// guestOf identifies the NBD client for which ctx was made.
func (k *Keeper) guestOf(ctx context.Context) (Guest, bool) {
	peer, _ := nbd.PeerFromContext(ctx)
	return k.identify(peer.Conn())
}

// recorded returns what the NBD client of ctx was told of an export, if it has a claim on that.
func (k *Keeper) recorded(ctx context.Context, export string) (info nbd.ExportInfo, known, held bool) {
	k.mu.Lock()
	claimed := k.find(func(c *claim) bool { return c.key == k.keyOf(c.Guest, export) }) != nil
	if k.mu.Unlock(); !claimed { // over TCP, finding the guest takes a search of /proc
		return info, false, false
	}
	g, ok := k.guestOf(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	if c := k.claims[k.keyOf(g, export)]; ok && c != nil {
		return c.Info, true, c.hold != nil
	}
	return info, false, false
}

// Knows says whether the NBD client of ctx has a claim on an export. Then it needs no cluster.
func (k *Keeper) Knows(ctx context.Context, export string) bool {
	_, known, _ := k.recorded(ctx, export)
	return known
}

// Info implements nbd.Backend.
func (k *Keeper) Info(ctx context.Context, export string) (nbd.ExportInfo, error) {
	last, known, held := k.recorded(ctx, export)
	if known && !held {
		return last, nil
	}
	cl, err := k.connected(ctx)
	if err != nil {
		return nbd.ExportInfo{}, err
	}
	info, err := cl.Backend.Info(ctx, export)
	if err != nil && known { // it may have been renamed; Open decides
		return last, nil
	}
	return info, err
}

// Open implements nbd.Backend.
func (k *Keeper) Open(ctx context.Context, export string) (nbd.Device, nbd.ExportInfo, error) {
	g, identified := k.guestOf(ctx)
	peer, _ := nbd.PeerFromContext(ctx)
	id, address := k.keyOf(g, export), addressOf(peer.Conn())
	if identified {
		k.endIfUnplugged(id, address)
		if c, info, err := k.join(id); err != nil {
			return nil, info, err
		} else if c != nil {
			return k.reconnect(ctx, c, info)
		}
	}
	cl, err := k.connected(ctx)
	if err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	if identified {
		ctx = vdi.WithClient(ctx, g.client())
	}
	d := newDevice(ctx, k)
	var disk *client.Disk
	var tool, restricted bool
	use := k.useOfNew(id, address)
	inner, info, err := cl.Backend.OpenBy(d.ctx, export, func(ctx context.Context, name, snap string, o client.OpenOptions) (_ *client.Disk, err error) {
		tool = o.Tentative || g.program().IsTool()
		restricted, o.Pins = o.ReadOnly, use.ReadOnly && !o.ReadOnly
		o.ReadOnly = o.ReadOnly || use.ReadOnly // G12
		disk, err = k.openNew(ctx, cl, g, name, snap, o)
		return disk, err
	})
	if errors.As(err, new(vdi.NamesakeError)) { // not every client shows why it was refused
		k.cfg.Logger.Warn("refusing a new guest", "err", err, "next", "restart this program in one of these ways")
	}
	if err != nil {
		return nil, info, err
	}
	if !info.ReadOnly {
		k.mu.Lock()
		k.writerBefore(tool, func(c *claim) bool { return k.isOn(c, disk.Ref()) })
		k.mu.Unlock()
	}
	d.watch(inner, disk)
	if !identified { // G8
		if program.Boots(peer.Process()) { // it uses an address other than loopback
			inner.(*vdi.Device).Boot()
		}
		return inner, info, nil
	}
	c, err := k.admit(id, g, disk, info)
	if err != nil {
		inner.Close()
		return nil, info, err
	}
	k.noteMode(c, use, address, restricted)
	if g.Boots {
		k.boot(c, inner.(*vdi.Device))
	}
	d.bind(c)
	d.inner, d.open, d.used = inner, inner, true
	close(d.settled)
	return d.followMode(ctx, info), info, nil
}

// admit counts the first connection of a guest, for which a disk was opened.
func (k *Keeper) admit(id key, g Guest, d *client.Disk, info nbd.ExportInfo) (*claim, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	known := k.claims[id] != nil
	c, err := k.begin(id, g, termsOf(k.cluster.Client, d), info)
	if err != nil {
		return nil, err
	}
	if c.here++; !known {
		c.hold = d.Share()
	}
	return c, nil
}

// join counts one more connection of a guest. It returns nil if that has no claim.
func (k *Keeper) join(id key) (*claim, nbd.ExportInfo, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.claims[id]
	if c == nil {
		return nil, nbd.ExportInfo{}, nil
	}
	if k.cfg.Target == "" && c.here > 0 && c.hold != nil && c.hold.Err() == nil {
		// A reconnect could not be told from a second disk that has taken the first one's name.
		if v, err := k.cluster.Maps.Map().Lookup(vdi.SplitName(id.export)); err == nil && !k.isOn(c, v.Ref()) {
			return nil, c.Info, fmt.Errorf("%s still uses the VDI that was called %s: %w", c.Guest.Label, id.export, syscall.EBUSY)
		}
	}
	k.learnMode(c) // a second disk must not be told that it can write, and then lose the lock
	c.here++
	return c, c.Info, nil
}

// reconnect completes the handshake of a guest that has joined its claim.
func (k *Keeper) reconnect(ctx context.Context, c *claim, last nbd.ExportInfo) (nbd.Device, nbd.ExportInfo, error) {
	d := newDevice(ctx, k)
	d.bind(c)
	k.mu.Lock()
	d.guarded = c.guarded()
	k.mu.Unlock()
	go d.attach()
	select {
	case <-d.settled:
	case <-time.After(handshakeWait):
	}
	info, err := d.offer(last)
	if err != nil {
		d.Close()
		return nil, info, err
	}
	return d.followMode(ctx, info), info, nil
}

// openClaimed opens the export of a connection on its guest's claim. The backend checks the
// client's rights as for any other.
func (k *Keeper) openClaimed(d *device) (nbd.Device, nbd.ExportInfo, error) {
	ctx, c := vdi.WithClient(d.ctx, d.c.Guest.client()), d.c
	disk, err := k.share(ctx, c)
	if err != nil {
		return nil, nbd.ExportInfo{}, err
	}
	defer closeHold(disk) // the claim has the VDI open too
	k.mu.Lock()
	b, export := k.cluster.Backend, c.Export
	if k.cfg.Target == "" {
		export = c.Name
	}
	k.mu.Unlock()
	dev, info, err := b.OpenBy(ctx, export, func(_ context.Context, _, _ string, o client.OpenOptions) (*client.Disk, error) {
		if o.ReadOnly && !disk.ReadOnly() {
			return nil, errReadOnly
		}
		return disk.Share(), nil
	})
	if err != nil {
		return nil, info, err
	}
	d.watch(dev, disk)
	k.mu.Lock()
	defer k.mu.Unlock()
	if c.guarded() {
		dev.(*vdi.Device).Guard()
	}
	return dev, info, nil
}
