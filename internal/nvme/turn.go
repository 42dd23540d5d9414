package nvme

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

const (
	// checkInterval is how often a turn looks for overdue commands and proofs.
	checkInterval = 2 * time.Second
	// turnPause keeps a Backend whose volumes end at once from using a whole processor.
	turnPause = 10 * time.Millisecond
)

var (
	errVolumeEnded = errors.New("the volume has moved or is lost")
	errOverdue     = errors.New("a command has waited for too long")
	errNoProof     = errors.New("the host did not renew its event request")
	errNoData      = errors.New("the host did not send the data of a write")
)

// turn is a time in which one controller does its host's I/O. doc.go draws its states.
type turn struct {
	c      *controller
	volume Volume
	ctx    context.Context
	cancel context.CancelCauseFunc
	gone   atomic.Bool // set before the first path error; no command starts afterwards

	// users counts the commands and open batches in devices, and one more until the turn has ended.
	users   atomic.Int64
	drained chan struct{}

	challenged time.Time // when the ANA event was sent; controller.mu guards it
}

// takeTurns is a controller's goroutine.
func (c *controller) takeTurns() {
	a := c.attachment
	log := c.srv.cfg.Logger.With("subsystem", c.subsystem, "host", c.host, "controller", c.id)
	log.Debug("NVMe controller attached", "from", c.admin.conn.RemoteAddr())
	for c.ctx.Err() == nil {
		select {
		case <-c.ctx.Done():
		case lead := <-c.leads:
			for lead.Err() == nil {
				volume, err := a.Acquire(lead)
				if err == nil {
					log.Debug("NVMe turn ended", "reason", c.takeTurn(lead, volume))
					pause(lead, turnPause)
				} else if lead.Err() == nil {
					c.close(err)
				}
			}
		}
	}
	a.Detach(c.awaitShutdown())
	log.Info("NVMe controller ended", "reason", context.Cause(c.ctx))
}

func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// takeTurn runs one turn until it has drained, and returns why it ended.
func (c *controller) takeTurn(lead context.Context, volume Volume) error {
	t := &turn{c: c, volume: volume, drained: make(chan struct{})}
	t.ctx, t.cancel = context.WithCancelCause(lead)
	t.users.Store(1)
	for _, earlier := range c.srv.beginTurn(t) {
		select {
		case <-earlier.drained: // NV3
		case <-t.ctx.Done():
		case <-volume.Done():
			t.stop(errVolumeEnded)
		}
	}
	if t.ctx.Err() == nil {
		c.setTurn(t)
		t.watch()
	}
	t.gone.Store(true)
	c.setTurn(nil)
	for _, q := range c.ioQueues() {
		q.abort(t)
	}
	t.leave()
	<-t.drained
	c.srv.forgetTurn(t)
	volume.Close()
	return context.Cause(t.ctx)
}

// watch returns when the turn has to end.
func (t *turn) watch() {
	began := time.Now()
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for t.ctx.Err() == nil {
		select {
		case <-t.ctx.Done():
		case <-t.volume.Done():
			t.stop(errVolumeEnded)
		case <-ticker.C:
			if t.proofOverdue(began) {
				t.c.close(errNoProof)
			}
			for _, q := range t.c.ioQueues() {
				if q.overdue(t) {
					t.stop(errOverdue)
				}
			}
		}
	}
}

func (t *turn) proofOverdue(began time.Time) bool {
	c := t.c
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.serving.Load() == t:
		return false
	case t.challenged.IsZero(): // the host is still connecting its queues
		return time.Since(began) >= commandTimeout
	}
	return time.Since(t.challenged) >= min(c.keepAlive, commandTimeout)
}

// stop ends the turn. It may be called from any goroutine.
func (t *turn) stop(why error) {
	t.gone.Store(true)
	t.cancel(why)
}

func (t *turn) leave() {
	if t.users.Add(-1) == 0 {
		close(t.drained)
	}
}

// awaitFirstState delays a connecting host until the controller has its first turn, or is known to
// be a standby. Linux creates no device for a path that is Inaccessible at first, and programs
// expect the device when the connect has returned.
func (c *controller) awaitFirstState() {
	c.mu.Lock()
	changed, fresh := c.changed, c.anaChanges == 0
	c.mu.Unlock()
	connecting := !c.readANA && !c.heardKeepAlive // so the keep-alive timer is long enough
	if c.readANA = true; !connecting || !fresh {
		return
	}
	c.admin.push()
	select {
	case <-changed:
	case <-c.attachment.Standby():
	case <-time.After(min(connectWait, c.keepAlive)):
	case <-c.ctx.Done():
	}
	c.heard()
}

// awaitTurn returns the turn in which a command may run, or nil if the controller is Inaccessible.
// It blocks while the proof of life is due (NV4), and for a moment in a new controller.
func (c *controller) awaitTurn() *turn {
	for {
		c.mu.Lock()
		t, serving, changed, fresh := c.turn, c.serving.Load(), c.changed, c.anaChanges == 0
		c.mu.Unlock()
		var patience <-chan time.Time
		switch wait := firstTurnWait - time.Since(c.born); {
		case serving != nil:
			return serving
		case t == nil && fresh && wait > 0:
			patience = time.After(wait)
		case t == nil:
			return nil
		}
		select {
		case <-changed:
		case <-patience:
		case <-c.ctx.Done():
			return nil
		}
	}
}
