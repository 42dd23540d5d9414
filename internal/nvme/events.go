package nvme

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// events is what a controller has to tell its host. controller.mu guards it.
//
// Events are sent whatever the host has masked, because the proof of life needs them.
type events struct {
	requested bool // the host's one event request waits
	requestID uint16
	due       []uint32 // events that wait for a request; each at most once

	anaChanges       uint64
	namespaceChanged bool // since the host read the log of changed namespaces
	missed           bool // the host was told to try again, and needs an event to do so

	paths, pathChanges uint64 // discovery: the hash of the log's entries, and its generation
}

// notifyLocked sends an event, now or with the next request.
func (c *controller) notifyLocked(event uint32) {
	if !slices.Contains(c.due, event) {
		c.due = append(c.due, event)
	}
	c.deliverLocked()
}

func (c *controller) deliverLocked() {
	if !c.requested || len(c.due) == 0 || c.ctx.Err() != nil {
		return
	}
	event := c.due[0]
	c.requested, c.due = false, c.due[1:]
	if t := c.turn; t != nil && event == proto.EventANA && t.challenged.IsZero() {
		t.challenged = time.Now()
	}
	c.admin.respond(c.requestID, answer{result: uint64(event)})
	c.admin.Flush()
}

// requestEvent takes the host's event request. The host sends one only after the answer to the last
// one, and Linux only on a controller that it has not given up. So a request that follows a turn's
// challenge is the proof of life (NV4).
func (c *controller) requestEvent(id uint16) answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requested {
		return answer{status: proto.EventLimit}
	}
	c.proveLocked()
	c.requested, c.requestID = true, id
	c.deliverLocked()
	return answer{later: true}
}

func (c *controller) proveLocked() {
	if t := c.turn; t != nil && !t.challenged.IsZero() && c.serving.Load() != t {
		c.serving.Store(t)
		c.wakeLocked()
	}
}

// setTurn changes the ANA state: Optimized with a turn, Inaccessible with nil.
func (c *controller) setTurn(t *turn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.turn == t {
		return
	}
	c.turn = t
	c.serving.Store(nil)
	c.anaChanges++
	c.wakeLocked()
	c.notifyLocked(proto.EventANA)
}

func (c *controller) wakeLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}
