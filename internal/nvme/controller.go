package nvme

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// controller is one path of a host to a subsystem, or to the discovery service.
type controller struct {
	srv             *Server
	admin           *queue
	subsystem, host string
	hostID          [16]byte
	discovery       bool
	authenticates   bool
	keepAlive       time.Duration
	born            time.Time
	id              uint16
	sub             *subsystem

	ctx    context.Context // ends with the controller
	cancel context.CancelCauseFunc
	// left ends when the admin queue has had its last word: with errShutDown, or otherwise.
	left  context.Context
	leave context.CancelCauseFunc

	attachment     Attachment // from its enabling on; nil for discovery
	secretsVersion atomic.Uint64

	// leads delivers a context that lasts while this is its host's newest controller. depose ends
	// that context. Server.mu guards depose, and sending.
	leads  chan context.Context
	depose context.CancelCauseFunc

	lookupMu sync.Mutex                // orders the Backend's answers; taken before all others
	info     atomic.Pointer[Subsystem] // the latest one
	serving  atomic.Pointer[turn]      // the turn whose proof has arrived

	// The admin queue's reader owns these.
	config, eventMask uint32
	heardKeepAlive    bool
	readANA           bool

	mu      sync.Mutex
	queues  [ioQueuesMax]*queue
	turn    *turn         // from its challenge until its end
	changed chan struct{} // closed and replaced when turn or serving changes
	events
}

func (c *controller) describe() Controller {
	t := c.serving.Load()
	return Controller{
		Subsystem: c.subsystem, Host: c.host, HostID: c.hostID, ID: c.id, Remote: c.admin.conn.RemoteAddr(),
		Authenticated: c.authenticates, SecretsVersion: c.secretsVersion.Load(), Serving: t != nil && !t.gone.Load(),
	}
}

// end ends the controller's turns and I/O queues. The admin queue stays until its keep-alive time
// passes: Linux closes the I/O queues first, and would wait a minute for the answer to its shutdown
// command.
func (c *controller) end(why error) {
	c.cancel(why)
	c.srv.unregister(c)
	for _, q := range c.ioQueues() {
		q.close(why)
	}
}

// close ends the controller and all its connections.
func (c *controller) close(why error) {
	c.end(why)
	c.admin.close(why)
}

// awaitShutdown reports whether the host deletes a controller that has ended.
func (c *controller) awaitShutdown() bool {
	pause(c.left, shutdownWait)
	return context.Cause(c.left) == errShutDown
}

func (c *controller) ioQueues() []*queue {
	c.mu.Lock()
	queues := c.queues
	c.mu.Unlock()
	return slices.DeleteFunc(queues[:], func(q *queue) bool { return q == nil })
}

// join adds an I/O queue, unless its number is taken or the controller has ended.
func (c *controller) join(q *queue) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.queues[q.id-1] != nil || c.ctx.Err() != nil {
		return false
	}
	c.queues[q.id-1] = q
	return true
}

// final reports whether an error of the Backend refuses a host permanently.
func final(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)
}

// refresh asks the Backend again, and notifies the host of a change.
func (c *controller) refresh() {
	if c.discovery {
		c.discover(true)
	} else {
		c.lookup(true)
	}
}

// lookup returns the present description of the subsystem, and false if there is none now. Without
// notify, the caller passes the result to the host.
func (c *controller) lookup(notify bool) (Subsystem, bool) {
	c.lookupMu.Lock()
	defer c.lookupMu.Unlock()
	info, err := c.srv.backend.Lookup(c.subsystem, c.host)
	if final(err) {
		c.close(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.missed = c.missed || !notify
		return info, false
	}
	old := c.info.Swap(&info)
	if old.Size != info.Size || old.ReadOnly != info.ReadOnly || c.missed && notify {
		c.namespaceChanged = true
		c.notifyLocked(proto.EventNamespace)
	}
	c.missed = false
	return info, true
}
