package claim

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/vhost"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// Vhost is the vhost.Backend of a Keeper for one VDI.
type Vhost struct {
	*Keeper
	Timeout time.Duration // of one attempt to open the VDI
}

// Open implements vhost.Backend.
func (b Vhost) Open(ctx context.Context, signature string) (vhost.Disk, error) {
	peer := vhost.PeerFromContext(ctx)
	ctx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()
	g, identified := b.identify(peer.Conn())
	id := b.keyOf(g, "")
	if c, last, _ := b.join(id); c != nil {
		d, err := b.share(ctx, c)
		if err != nil && c.failure.Load() == nil {
			return nil, errors.Join(err, b.leave(c, time.Time{}))
		}
		return &vhostDisk{k: b.Keeper, c: c, peer: peer, disk: d, size: last.Size}, nil
	}
	d, err := b.openUnclaimed(ctx, g, signature)
	if err != nil {
		return nil, err
	}
	disk := &vhostDisk{k: b.Keeper, peer: peer, disk: d}
	if identified {
		if disk.c, err = b.admit(id, g, d, nbd.ExportInfo{Size: d.Size(), ReadOnly: d.ReadOnly()}); err != nil {
			return nil, errors.Join(err, closeHold(d))
		}
	}
	return disk, nil
}

// openUnclaimed opens the VDI for a guest that is new, cannot be identified, or was started under a
// release without claims. The last two bring a signature, which names their VDI and their last
// server (G8).
func (b Vhost) openUnclaimed(ctx context.Context, g Guest, signature string) (*client.Disk, error) {
	cl, err := b.connected(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.vacant(ctx); err != nil {
		return nil, err
	}
	number, last, _ := strings.Cut(signature, " ")
	identity, _ := strconv.ParseUint(number, 10, 64) // 0 stands for any
	err = cl.endSessions(ctx, func(s *state.Session) bool {
		v := cl.Maps.Map().VDI(s.Vid)
		return s.Client == last && last != cl.Client.ID() && v != nil && v.Identity() == identity
	})
	if err != nil {
		return nil, err
	}
	name, snap := vdi.SplitName(cl.Backend.Current())
	d, err := b.openNew(ctx, cl, g, name, snap, client.OpenOptions{ReadOnly: b.cfg.ReadOnly, Identity: identity, Keys: cl.Keys})
	if err != nil {
		return nil, err
	}
	m := cl.Maps.Map()
	if v := m.Disk(name, d.Identity()); v != nil && snap == "" {
		cl.Backend.Follow(m, v)
	}
	return d, nil
}

// vacant refuses a second guest while the first one is disconnected. Both would write in one
// session (G5).
func (b Vhost) vacant(ctx context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.await(ctx, func() bool { return b.find((*claim).pending) == nil }); err != nil {
		return err
	}
	if c := b.find(func(c *claim) bool { return c.Lost == "" && b.cfg.Host.Lives(c.Guest.Process) }); c != nil {
		return fmt.Errorf("VDI %s is already locked by %s: %w", c.Name, c.Guest.Label, syscall.EBUSY)
	}
	return nil
}

// vhostDisk is a VDI on one connection of a hypervisor.
type vhostDisk struct {
	k    *Keeper
	c    *claim // nil: the guest has none
	peer vhost.Peer
	disk *client.Disk // nil: the claim is lost
	size uint64       // then
}

func (d *vhostDisk) NewDevice() block.Device {
	if d.disk == nil {
		return failing{*d.c.failure.Load()}
	}
	return vdi.NewBlockDevice(d.disk)
}

func (d *vhostDisk) Size() uint64 {
	if d.disk == nil {
		return d.size
	}
	return d.disk.Size()
}

// Signature names no server for a lost claim, so that the guest can end no session.
func (d *vhostDisk) Signature() string {
	d.k.mu.Lock()
	defer d.k.mu.Unlock()
	if d.disk == nil {
		return fmt.Sprint(d.c.Identity)
	}
	return fmt.Sprint(d.disk.Identity(), " ", d.k.cluster.Client.ID())
}

func (d *vhostDisk) Close() error {
	err := closeHold(d.disk)
	if d.c != nil {
		err = errors.Join(err, d.k.leave(d.c, partedAt(d.peer.Parted(), false)))
	}
	return err
}

// failing is the device of a lost claim.
type failing struct{ err error }

func (f failing) Submit(r *block.Request) { r.From.Queue(f.err) }
func (failing) Push()                     {}
