package nvme

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// commands is an I/O queue's unanswered commands, and their memory. queue.mu guards it.
//
// The reader never waits for memory, because the commands that hold it may need the data that
// follows in the stream. A command without memory waits in a list instead.
type commands struct {
	slots    []*command // by tag; at most queueEntries
	freeTags []uint16

	held    int64      // bytes of the budget
	backlog []*command // those that wait for memory, oldest first
	waiter  bool       // a goroutine works on the backlog
	wake    chan struct{}

	dataTimer *time.Timer // for commands that were receiving when their turn ended
}

// admit takes a valid command from the reader.
func (q *queue) admit(cmd *command) error {
	q.mu.Lock()
	if cmd.data != nil { // it came in the capsule
		cmd.memory.cost = block.BufferBytes(uint64(cmd.size))
		q.held += cmd.memory.cost
		q.srv.budget.Take(cmd.memory.cost)
	}
	if !q.seatLocked(cmd) {
		q.freeLocked(&cmd.memory)
		q.mu.Unlock()
		return &proto.Violation{Code: proto.BadSequence, What: "more commands than the queue has entries"}
	}
	run := false
	if cmd.turn.gone.Load() {
		q.retireLocked(cmd, &answer{status: proto.Inaccessible})
	} else if len(q.backlog) == 0 && q.reserveLocked(cmd) {
		run = q.advanceLocked(cmd)
	} else if q.backlog = append(q.backlog, cmd); !q.waiter {
		q.waiter = true
		go q.awaitMemory()
	}
	q.mu.Unlock()
	if run {
		cmd.run(&q.batch)
	}
	return nil
}

func (q *queue) seatLocked(cmd *command) bool {
	if n := len(q.freeTags); n > 0 {
		cmd.tag, q.freeTags = q.freeTags[n-1], q.freeTags[:n-1]
		q.slots[cmd.tag] = cmd
		return true
	}
	if len(q.slots) == queueEntries {
		return false
	}
	cmd.tag, q.slots = uint16(len(q.slots)), append(q.slots, cmd)
	return true
}

// missing is how much more of the budget a command needs.
func (cmd *command) missing() int64 {
	cost := int64(max(1, cmd.ranges)) * block.RequestCost
	if cmd.size > 0 {
		cost += block.BufferBytes(uint64(cmd.size))
	}
	return cost - cmd.memory.cost
}

func (q *queue) reserveLocked(cmd *command) bool {
	n := cmd.missing()
	// The backlog's own payloads do not count as held: it would wait for itself.
	if !q.srv.budget.TryReserve(q.activeLocked(cmd), n) {
		return false
	}
	q.held, cmd.memory.cost = q.held+n, cmd.memory.cost+n
	return true
}

// activeLocked is how much of the budget the queue will return without starting cmd or the backlog.
func (q *queue) activeLocked(cmd *command) int64 {
	if len(q.backlog) == 0 {
		return q.held - cmd.memory.cost
	}
	active := q.held
	for _, o := range q.backlog {
		active -= o.memory.cost
	}
	return active
}

func (q *queue) freeLocked(m *memory) {
	if m.buffer != nil {
		m.buffer.Release()
	}
	q.held -= m.cost
	q.srv.budget.Give(m.cost)
	*m = memory{}
	q.wakeLocked()
}

func (q *queue) wakeLocked() {
	if q.waiter {
		select {
		case q.wake <- struct{}{}:
		default:
		}
	}
}

// advanceLocked moves on a command that has its memory, and reports whether the caller must run it.
// This is the only way into a Device, and it is shut once the command's turn has ended (NV1).
func (q *queue) advanceLocked(cmd *command) (run bool) {
	switch {
	case cmd.turn.gone.Load():
		q.retireLocked(cmd, &answer{status: proto.Inaccessible})
	case cmd.damaged:
		q.retireLocked(cmd, &answer{status: proto.TransportError})
	case cmd.request.Op != block.Read && cmd.received < cmd.size:
		cmd.state = receiving
		cmd.allocate()
		q.next.heads = q.terms.AppendTransfer(q.next.heads, proto.R2T, 0, proto.Transfer{ID: cmd.id, Tag: cmd.tag, Length: uint32(cmd.size)})
	default:
		cmd.state = running
		cmd.turn.users.Add(1) // before abort has passed this queue, so before the turn drains
		return true
	}
	return false
}

// awaitMemory starts the backlog as memory becomes free.
func (q *queue) awaitMemory() {
	var b batch
	q.mu.Lock()
	for len(q.backlog) > 0 && q.err == nil {
		cmd := q.backlog[0]
		q.srv.budget.Await(q.wake, q.activeLocked(cmd), cmd.missing())
		reserved := q.reserveLocked(cmd)
		if reserved {
			q.backlog = slices.Delete(q.backlog, 0, 1)
		}
		run := reserved && q.advanceLocked(cmd)
		q.mu.Unlock()
		if run {
			cmd.run(&b)
			b.push()
		}
		q.Flush()
		if !reserved {
			<-q.wake
		}
		q.mu.Lock()
	}
	q.srv.budget.Forget(q.wake)
	q.waiter = false
	q.settled.Broadcast()
	q.mu.Unlock()
}

// retireLocked answers a command, unless it was abandoned, and recycles it.
func (q *queue) retireLocked(cmd *command, a *answer) {
	if cmd.state != abandoned {
		if a.data != nil {
			a.memory, cmd.memory = cmd.memory, memory{}
		}
		q.unseatLocked(cmd, a)
	}
	q.freeLocked(&cmd.memory)
	cmd.recycle()
}

func (q *queue) unseatLocked(cmd *command, a *answer) {
	q.slots[cmd.tag], q.freeTags = nil, append(q.freeTags, cmd.tag)
	q.respondLocked(cmd.id, a)
}

// receiver returns the command with a tag if it waits for data. Only the reader retires it then.
func (q *queue) receiver(tag uint16) *command {
	q.mu.Lock()
	defer q.mu.Unlock()
	if int(tag) < len(q.slots) && q.slots[tag] != nil && q.slots[tag].state == receiving {
		return q.slots[tag]
	}
	return nil
}

// abort answers the commands of an ended turn. One that is receiving is answered after its data,
// as the transport requires.
func (q *queue) abort(t *turn) {
	defer q.Flush()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.backlog = slices.DeleteFunc(q.backlog, func(cmd *command) bool { return cmd.turn == t })
	for _, cmd := range q.slots {
		switch {
		case cmd == nil || cmd.turn != t:
		case cmd.state == waiting:
			q.retireLocked(cmd, &answer{status: proto.Inaccessible})
		case cmd.state == running:
			cmd.state = abandoned
			q.unseatLocked(cmd, &answer{status: proto.Inaccessible})
		case q.dataTimer == nil && q.err == nil:
			q.dataTimer = time.AfterFunc(commandTimeout, q.checkData)
		}
	}
}

// checkData closes a connection whose host keeps memory by not sending data.
func (q *queue) checkData() {
	q.mu.Lock()
	q.dataTimer = nil
	stalled := false
	for _, cmd := range q.slots {
		switch {
		case cmd == nil || cmd.state != receiving || !cmd.turn.gone.Load():
		case time.Since(cmd.began) >= commandTimeout:
			stalled = true
		case q.dataTimer == nil && q.err == nil:
			q.dataTimer = time.AfterFunc(commandTimeout, q.checkData)
		}
	}
	q.mu.Unlock()
	if stalled {
		q.close(errNoData)
	}
}

// overdue reports whether a command of a turn has waited for commandTimeout.
func (q *queue) overdue(t *turn) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.slots, func(cmd *command) bool {
		return cmd != nil && cmd.turn == t && time.Since(cmd.began) >= commandTimeout
	})
}

// release frees all that a closed connection holds, except for the commands in a Device.
func (q *queue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.sending || q.waiter {
		q.settled.Wait()
	}
	q.discardLocked(&q.next)
	q.backlog = nil
	for _, cmd := range q.slots {
		if cmd != nil && cmd.state != running {
			q.retireLocked(cmd, &answer{})
		}
	}
	if q.dataTimer != nil {
		q.dataTimer.Stop()
	}
}
