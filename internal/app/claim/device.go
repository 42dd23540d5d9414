package claim

import (
	"context"
	"errors"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// device is one NBD connection of a guest. Its requests wait until the guest's claim is held.
//
//	waiting ──▶ open: they pass ──▶ lost: they fail
//	   ├──────────────────────────────▲
//	   └──▶ abandoned: the connection is ended without an answer, and the guest tries again
type device struct {
	k       *Keeper
	c       *claim
	peer    nbd.Peer
	ctx     context.Context // that of inner
	cancel  context.CancelFunc
	unbind  func() bool
	settled chan struct{} // closed when it no longer waits

	// These belong to the connection's reader.
	open        nbd.Device // inner, once the reader has seen it
	used, wrote bool
	copies      bool // see copiesOntoItself
	guarded     bool // claim.guarded, ever since its handshake

	mu      sync.Mutex // guards what follows
	inner   nbd.Device
	info    nbd.ExportInfo // of inner, or what the guest was told before there was one
	told    bool
	err     error          // why there will be no inner
	waiting []*nbd.Request // the server's budget bounds them
}

func newDevice(ctx context.Context, k *Keeper) *device {
	d := &device{k: k, settled: make(chan struct{})}
	d.peer, _ = nbd.PeerFromContext(ctx)
	d.ctx, d.cancel = context.WithCancel(ctx)
	return d
}

// bind has the connection give up its place as the VDI's writer when the claim is lost. Otherwise a
// guest that hangs would keep out its successor at the same server.
func (d *device) bind(c *claim) { d.c, d.unbind = c, context.AfterFunc(c.valid, d.cancel) }

// watch has the claims follow the changes of an export that was opened for this connection.
func (d *device) watch(inner nbd.Device, disk *client.Disk) {
	inner.(*vdi.Device).OnChange(func(begins bool) bool {
		d.k.noteChange(disk.Ref(), d.c, begins)
		return true
	})
}

// attach opens the export, and starts the requests that have waited for that.
func (d *device) attach() {
	defer close(d.settled)
	inner, info, err := d.k.openClaimed(d)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.told && d.c.failure.Load() == nil && (err != nil || info.Size != d.info.Size && d.c.Guest.PID != 0) {
		d.peer.Reconnect() // a kernel device is told its size in another way
	}
	d.inner, d.info, d.err = inner, info, err
	waiting := d.waiting
	if d.waiting = nil; len(waiting) == 0 {
		return
	}
	conn := waiting[0].Conn()
	defer conn.Flush()
	for _, r := range waiting {
		if err != nil || d.ctx.Err() != nil { // a guest that has hung up may have sent it again
			d.refuse(r)
		} else {
			inner.Submit(r)
		}
	}
	if err == nil {
		inner.Push()
	}
}

// offer returns what the handshake tells the guest: last, unless the export is open by now.
func (d *device) offer(last nbd.ExportInfo) (nbd.ExportInfo, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err != nil && d.c.failure.Load() == nil {
		return last, d.err
	}
	if d.told = true; d.inner == nil {
		d.info = last
	}
	return d.info, nil
}

// refuse ends a request that cannot begin. The guest gets an error only if its claim is lost.
func (d *device) refuse(r *nbd.Request) {
	if err := d.c.failure.Load(); err != nil {
		r.Queue(*err)
		return
	}
	r.Conn().Kill()
	r.Queue(context.Canceled)
}

// Submit implements nbd.Device.
func (d *device) Submit(r *nbd.Request) {
	if d.used = true; !d.wrote && changes(r) {
		if d.copies = d.copies || d.copiesOntoItself(); d.copies {
			r.Queue(errSelfCopy)
			return
		}
		d.wrote = true
	}
	switch failure := d.c.failure.Load(); {
	case failure != nil && r.Op == nbd.OpFlush && d.open != nil && errors.Is(*failure, migrated):
		d.open.Submit(r) // its session knows whether anything was left to flush
	case failure != nil:
		d.refuse(r)
	case d.guarded && changes(r) && d.overtaken():
		r.Queue(errOvertaken)
	case d.open != nil || d.opened(r):
		d.open.Submit(r)
	}
}

func changes(r *nbd.Request) bool {
	return r.Op == nbd.OpWrite || r.Op == nbd.OpWriteZeroes || r.Op == nbd.OpTrim
}

// opened says whether the export is open by now. If not, it takes the request.
func (d *device) opened(r *nbd.Request) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch d.open = d.inner; {
	case d.err != nil:
		d.refuse(r)
	case d.open == nil:
		d.waiting = append(d.waiting, r)
	}
	return d.open != nil
}

// Push implements nbd.Device.
func (d *device) Push() {
	if d.open != nil {
		d.open.Push()
	}
}

// Waiting implements nbd.Explainer.
func (d *device) Waiting() []string {
	d.mu.Lock()
	inner := d.inner
	d.mu.Unlock()
	if x, ok := inner.(nbd.Explainer); ok {
		return x.Waiting()
	}
	return []string{"the guest's VDI is not open again yet"}
}

// Close implements nbd.Device. A guest that reconnects and hangs up without a request has given up
// that attempt, and not its disk.
func (d *device) Close() (err error) {
	d.unbind()
	d.cancel()
	if <-d.settled; d.inner != nil {
		err = d.inner.Close()
	}
	hungUp := d.peer.HungUp() && d.c.failure.Load() == nil
	return errors.Join(err, d.k.leave(d.c, partedAt(d.used && d.peer.Parted(), d.used && hungUp)))
}
