package claim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/program"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi"
)

const (
	retryMin     = 20 * time.Millisecond
	retryMax     = 500 * time.Millisecond
	refusedPause = 5 * time.Second // each refusal is a line in the audit log
	logInterval  = 10 * time.Second

	// flushWait is the time that a node gets to flush and end its session, after it has lost a
	// guest.
	flushWait = time.Second

	// probeWait is how long a new guest waits for a client that may only be looking at its VDI.
	probeWait = 2 * time.Second
)

// resume opens a claim's VDI again, or finds that the claim is lost. It has no time limit (G4).
func (k *Keeper) resume(c *claim) {
	defer func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		c.resuming, c.recalled = false, time.Time{}
		k.notify()
	}()
	logged := time.Now()
	for pause := retryMin; c.ctx.Err() == nil; pause = min(2*pause, retryMax) {
		d, err := k.resumeOnce(c)
		if err == nil {
			k.resumed(c, d)
			return
		}
		if k.failed(c, err) {
			return
		}
		next := "see `sheep status` and `sheep vdi lock list`"
		if refused(err) {
			pause, next = refusedPause, "give this server the right, token or key that it lacks, or stop the guest"
		}
		if c.ctx.Err() == nil && time.Since(logged) >= logInterval {
			logged = time.Now()
			k.cfg.Logger.Warn("a guest waits for its VDI", "guest", c.Guest.Label, "err", err, "next", next)
		}
		wait.Sleep(c.ctx, pause)
	}
}

// refused says that only a person can remove the cause of an error.
func refused(err error) bool {
	e, ok := errors.AsType[*state.Error](err)
	return ok && e.Code == state.Denied || errors.Is(err, fs.ErrPermission)
}

var errReadOnly = fmt.Errorf("the guest writes its VDI, and this server is read-only: %w", fs.ErrPermission)

func (k *Keeper) resumeOnce(c *claim) (*client.Disk, error) {
	k.mu.Lock()
	cl, last, recalled := k.cluster, c.Server, c.recalled
	k.mu.Unlock()
	if last != k.self && k.cfg.Host.Lives(last) { // it is still answering and flushing
		return nil, fmt.Errorf("its last server, process %d, has not ended", last.PID)
	}
	m, err := cl.newest(c.ctx)
	if err != nil {
		return nil, err
	}
	k.mu.Lock()
	pins := c.Declared && !c.Restricted && !k.cfg.ReadOnly
	t, err := c.follow(m)
	if err == nil { // recorded first, so that a successor knows whose the next generation is
		t = t.through(cl.Client.ID())
		c.Terms, c.Server = t, k.self
		k.save(c)
	}
	k.mu.Unlock()
	if err != nil {
		return nil, err
	}
	if k.cfg.ReadOnly && !t.ReadOnly {
		return nil, errReadOnly
	}
	blocks := func(s *state.Session) bool { return s.Client != cl.Client.ID() && t.blocks(m, s) }
	flushed, cancel := context.WithTimeout(c.ctx, flushWait-min(time.Since(recalled), flushWait))
	defer cancel()
	client.WaitFor(flushed, cl.Maps, func(m *state.Map) bool { return !slices.ContainsFunc(m.Sessions, blocks) })
	if t.heir() || t.Shared { // otherwise the open does it, and the VDI stays locked
		if err := cl.endSessions(c.ctx, blocks); err != nil {
			return nil, err
		}
	}
	// A session that is granted after the program has ended would lock the VDI until it expires.
	ctx, giveUp := context.WithCancel(context.WithoutCancel(c.ctx))
	defer giveUp()
	defer context.AfterFunc(c.ctx, func() { time.AfterFunc(flushWait, giveUp) })()
	name, snap := vdi.SplitName(t.Name)
	o := t.options(c.Guest, cl.Keys)
	o.Pins = pins
	return cl.Client.Open(ctx, name, snap, o)
}

// failed takes the error of an attempt to resume a claim. It returns true if that is lost (G2).
func (k *Keeper) failed(c *claim, err error) (lost bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	why, lost := errors.AsType[loss](err)
	switch {
	case lost:
		k.lose(c, why)
	case refused(err):
		c.refusal = err
	default:
		return false
	}
	k.notify()
	return lost
}

// lose makes a claim's requests fail from now on. mu is held.
func (k *Keeper) lose(c *claim, why loss) {
	c.Lost, c.Server = string(why), k.self
	k.save(c)
	c.fail()
	k.reserve(c)
	if why == migrated {
		k.cfg.Logger.Info("a guest has migrated", "vdi", c.Name, "guest", c.Guest.Label)
		return
	}
	if why == displaced {
		k.cfg.Logger.Warn("a client has lost its VDI to the earlier writer", "vdi", c.Name, "guest", c.Guest.Label,
			"next", "stop this client, if it still runs")
		return
	}
	k.cfg.Logger.Error("a guest has lost its VDI, and its requests fail", "vdi", c.Name, "guest", c.Guest.Label, "why", c.Lost,
		"next", "stop this guest, or detach the device; `sheep vdi lock list` shows the VDI's writer")
}

// Judge fails the claims that a map shows to be lost. It is for a server that cannot Connect,
// because its VDI is gone.
func (k *Keeper) Judge(m *state.Map) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range k.claims {
		_, err := c.follow(m)
		if why, lost := errors.AsType[loss](err); lost && c.Lost == "" {
			k.lose(c, why)
		}
	}
	k.notify()
}

// resumed lets a guest's requests begin. Then it flushes, since nobody can send the unflushed
// writes of the last server again (G7).
func (k *Keeper) resumed(c *claim, d *client.Disk) {
	k.mu.Lock()
	name, shared := c.Name, c.Shared
	if k.claims[c.key] == c && (d.ReadOnly() || !c.ReadOnly) { // it may have become a reader's
		c.hold, c.refusal = d.Share(), nil
		k.advance(c)
		k.reserve(c)
		k.notify()
	}
	k.mu.Unlock()
	k.cfg.Logger.Info("resumed the claim of a guest", "vdi", name, "guest", c.Guest.Label)
	if d.Generation() != 0 && !shared && c.ctx.Err() == nil {
		d.Barrier(c.ctx) // if it fails, so does the guest's next flush
	}
	ctx, cancel := context.WithTimeout(k.ctx, closeTimeout)
	defer cancel()
	d.Leave(ctx)
}

// abandoned is a loss if the cluster was rescued without what this server has seen of it.
func (cl *Cluster) abandoned() error {
	if w, ok := cl.Maps.(*client.Watcher); ok && w.Abandoned() != nil {
		return loss(w.Abandoned().Error())
	}
	return nil
}

// newest returns a map that is as new as the leader's.
func (cl *Cluster) newest(ctx context.Context) (*state.Map, error) {
	if err := cl.abandoned(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, logInterval)
	defer cancel()
	index, err := cl.Latest(ctx)
	if err != nil {
		return nil, fmt.Errorf("ask the cluster's leader: %w", err)
	}
	return cl.Client.WaitMap(ctx, index)
}

// endSessions ends some sessions of other clients, as their expiry would. If the cluster refuses
// one, the VDI opens once that has expired.
func (cl *Cluster) endSessions(ctx context.Context, which func(*state.Session) bool) error {
	m := cl.Maps.Map()
	for _, s := range m.Sessions {
		if !which(s) {
			continue
		}
		if _, err := cl.Propose(ctx, &state.Command{CloseSess: &state.CloseSess{ID: s.ID, Silent: true}}); err != nil {
			return fmt.Errorf("end the session of %s: %w", s.Owner, err)
		}
	}
	return nil
}

// share returns a disk for one more connection of a guest, once its claim is held.
func (k *Keeper) share(ctx context.Context, c *claim) (*client.Disk, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.review(c)
	if err := k.await(ctx, func() bool { return !c.pending() }); err != nil {
		return nil, err
	}
	switch {
	case c.Lost != "":
		return nil, *c.failure.Load()
	case c.hold == nil:
		return nil, c.refusal
	}
	return c.hold.Share(), nil
}

// openNew opens a VDI for a client without a claim. The claims on that VDI come first (G4).
func (k *Keeper) openNew(ctx context.Context, cl *Cluster, g Guest, name, snap string, o client.OpenOptions) (*client.Disk, error) {
	if o.Identity == 0 { // otherwise the client has said which VDI it means (G14)
		if err := cl.Backend.CheckNamesake(ctx, k.cfg.Target); err != nil {
			return nil, err
		}
	}
	if v := cl.Maps.Map().Working(name); v != nil && snap == "" {
		k.mu.Lock()
		for _, c := range k.claims { // a former target would take the new session for its own
			if k.isOn(c, v.Ref()) && c.heir() && c.hold != nil && c.ctx.Err() == nil && c.LostIn(cl.Maps.Map()) {
				k.dropHold(c)
			}
		}
		err := k.await(ctx, func() bool {
			return k.find(func(c *claim) bool { return k.isOn(c, v.Ref()) && c.pending() }) == nil
		})
		k.mu.Unlock()
		if err != nil {
			return nil, fmt.Errorf("open %s: a running guest is waiting for it (%v): %w", name, err, syscall.EBUSY)
		}
	}
	return openFirst(ctx, cl.Client, g, name, snap, o)
}

// find returns a claim that ok likes, or nil. mu is held.
func (k *Keeper) find(ok func(*claim) bool) *claim {
	for _, c := range k.claims {
		if ok(c) {
			return c
		}
	}
	return nil
}

// openFirst is a guest's first open. QEMU does not repeat that, so it briefly waits for a holder
// that has changed nothing, such as `qemu-img info` (G9).
func openFirst(ctx context.Context, c *client.Client, g Guest, name, snap string, o client.OpenOptions) (*client.Disk, error) {
	if g.Label != "" {
		o.Guest, o.Tentative = g.Label, g.program().IsTool()
	}
	d, err := openOrInherit(ctx, c, g, name, snap, o)
	if errors.Is(err, syscall.EBUSY) && probeLeaves(ctx, c, name) {
		d, err = openOrInherit(ctx, c, g, name, snap, o)
	}
	if errors.Is(err, syscall.EBUSY) && !o.ReadOnly {
		err = fmt.Errorf("%w (%s)", err, program.ViewerAdvice)
	}
	return d, err
}

// probeLeaves says whether a VDI's tentative writer or its heir is gone within probeWait.
func probeLeaves(ctx context.Context, c *client.Client, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()
	var err error
	for m := c.Map(); err == nil; m, err = c.WaitChange(ctx, m) {
		switch v := m.Working(name); {
		case v == nil || v.Handover == nil && !v.Tentative():
			return false
		case m.HeirOf(v.Vid) == nil && (v.Handover != nil || m.WriterOf(v.Vid) == nil):
			return true
		}
	}
	return false
}

// openOrInherit makes a guest the heir during a handover even if the VDI has no writer, since the
// source's server may be restarting (G6). For that reason it joins no tool's session either.
func openOrInherit(ctx context.Context, c *client.Client, g Guest, name, snap string, o client.OpenOptions) (*client.Disk, error) {
	m := c.Map()
	if v := m.Working(name); o.Guest != "" && !g.Boots && v != nil && v.Handover != nil && !v.Handover.Left {
		if w := m.WriterOf(v.Vid); w == nil || w.Client != c.ID() || v.Handover.Bypassed != 0 && !o.Tentative {
			heir := o
			heir.Heir = true
			if d, err := c.Open(ctx, name, snap, heir); !errors.Is(err, syscall.EBUSY) {
				return d, err
			}
		}
	}
	return c.Open(ctx, name, snap, o)
}
