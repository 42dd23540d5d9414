package claim

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/app/platform"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// libvirt lists a hot-plugged disk only after QEMU has opened it. So its claim begins as a writer's
// (G9), and becomes a reader's if the disk turns out to be read-only (G12).

// plugWait is how long libvirt may take to list a disk. It never lists those of qemu:commandline.
const plugWait = time.Minute

// useOfNew returns how a guest uses a disk on which it has no claim.
func (k *Keeper) useOfNew(id key, address string) platform.Use {
	use := k.cfg.Host.UseOf(id.guest, address, id.export)
	k.mu.Lock()
	defer k.mu.Unlock()
	if use.AtStart && k.removed[id] {
		return platform.Use{}
	}
	return use
}

// noteRemoval remembers that QEMU's arguments no longer describe a claim's disk. mu is held.
func (k *Keeper) noteRemoval(c *claim) {
	if c.Declared {
		k.removed[c.key] = true
		maps.DeleteFunc(k.removed, func(id key, _ bool) bool { return !k.cfg.Host.Lives(id.guest) })
	}
}

// noteMode records what a guest's platform said before the first open.
func (k *Keeper) noteMode(c *claim, use platform.Use, address string, restricted bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c.Restricted = restricted
	if c.Declared = use.ReadOnly && c.ReadOnly; use.Unlisted && !c.ReadOnly {
		c.Plugging = address
		k.notify()
	}
	k.save(c)
}

// learnMode looks whether libvirt has listed a claim's disk by now. mu is held, so that no other
// disk of the guest joins the claim in between.
func (k *Keeper) learnMode(c *claim) {
	if c.Plugging == "" {
		return
	}
	use := k.cfg.Host.UseOf(c.Guest.Process, c.Plugging, c.Export)
	if use.Unlisted && time.Since(c.added) < plugWait {
		return
	}
	if c.Plugging = ""; use.ReadOnly && c.Lost == "" {
		c.ReadOnly, c.Declared, c.Info.ReadOnly = true, true, true
		c.Gen, c.Handover = 0, 0
		if c.hold != nil {
			k.dropHold(c)
		}
	}
	k.notify()
}

// endIfUnplugged precedes a new connection. It ends the claim of a read-only disk that was removed
// while it had no connection, because the new disk may be writable.
func (k *Keeper) endIfUnplugged(id key, address string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c := k.claims[id]; c != nil && c.Declared && k.cfg.Host.UseOf(id.guest, address, id.export).Unlisted {
		if c.hold != nil {
			k.dropHold(c)
		}
		k.end(c)
	}
}

// plugged is a writable connection whose claim may become a reader's. It then moves to the reader's
// session without a reconnect, which the guest may not survive.
type plugged struct {
	first   *device
	pending sync.WaitGroup // the requests of first
	answer  func()         // pending.Done
	cancel  context.CancelFunc
	moving  sync.WaitGroup

	mu  sync.Mutex // its holder counts as the connection's reader
	now *device
}

// followMode returns the nbd.Device of a connection, for whose handshake ctx was made.
func (d *device) followMode(ctx context.Context, told nbd.ExportInfo) nbd.Device {
	d.k.mu.Lock()
	defer d.k.mu.Unlock()
	if told.ReadOnly || d.c.Plugging == "" && !d.c.Declared {
		return d
	}
	p := &plugged{first: d, now: d}
	p.answer = p.pending.Done
	ctx, p.cancel = context.WithCancel(ctx)
	p.moving.Go(func() { p.move(ctx) })
	return p
}

// move gives up the connection's share of the lock, once the claim is a reader's.
func (p *plugged) move(ctx context.Context) {
	k, c := p.first.k, p.first.c
	k.mu.Lock()
	if err := k.await(ctx, func() bool { return c.Plugging == "" }); err != nil || !c.Declared {
		k.mu.Unlock()
		return
	}
	c.here++
	k.mu.Unlock()
	next := newDevice(ctx, k)
	next.bind(c)
	if next.attach(); next.err != nil {
		next.Close()
		return
	}
	p.mu.Lock()
	p.first.Push()
	p.now, next.used = next, p.first.used
	p.mu.Unlock()
	p.pending.Wait()
	p.first.Close() // it has nothing to flush
}

// Submit implements nbd.Device.
func (p *plugged) Submit(r *nbd.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.now == p.first {
		p.pending.Add(1)
		r.OnAnswer(p.answer)
	}
	p.now.Submit(r)
}

// Push implements nbd.Device.
func (p *plugged) Push() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.now.Push()
}

// Waiting implements nbd.Explainer.
func (p *plugged) Waiting() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.now.Waiting()
}

// Close implements nbd.Device.
func (p *plugged) Close() error {
	p.cancel()
	p.moving.Wait()
	return p.now.Close()
}
