package manage

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Below level 3, restarts take turns by tickets: see state.TicketName.

const (
	// ticketLifetime is how long a machine that never comes back holds up the others.
	ticketLifetime = 30 * time.Minute
	leaveTimeout   = 5 * time.Second
)

func expired(ticket *state.VDI) bool { return time.Since(ticket.Created).Abs() > ticketLifetime }

// joinQueue creates the node's ticket, unless it has a valid one from this attempt.
func (t *turn) joinQueue(ctx context.Context) error {
	name := state.TicketName(t.id)
	now, err := t.Cluster.Family(ctx, name)
	if err != nil {
		return err
	}
	if own := now.Ticket(t.id); t.queued && own != nil && time.Since(own.Created) < ticketLifetime/2 {
		return nil // at least half of its lifetime is left for the restart
	}
	if err := t.returnTicket(ctx, t.id); err != nil {
		return err
	}
	t.queued = true
	_, _, err = t.change(ctx, nil, name, state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: state.SectorSize}})
	return err
}

// addQueue adds the nodes with older tickets to o, and deletes expired tickets.
func (t *turn) addQueue(ctx context.Context, now *state.Map, o *state.Obstacles) {
	own := now.Ticket(t.id)
	for _, n := range now.Nodes {
		switch other := now.Ticket(n.ID); {
		case other == nil || n.ID == t.id:
		case expired(other) || n.Removed:
			t.returnTicket(ctx, n.ID) // if this fails, the next node in the queue tries again
		case own == nil || other.Gen < own.Gen:
			o.Reasons = append(o.Reasons, "node "+now.NodeName(n.ID)+" restarts first")
			o.Lacking, o.Temporary = append(o.Lacking, n.ID), true
		}
	}
}

// leaveQueue returns the ticket of a node that did not get its turn, also after an interruption.
func (t *turn) leaveQueue(ctx context.Context) {
	if t.queued {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
		defer cancel()
		t.returnTicket(ctx, t.id) // otherwise it expires
	}
}

func (m *Manager) returnTicket(ctx context.Context, id state.NodeID) error {
	now, err := m.Cluster.Family(ctx, state.TicketName(id))
	if err != nil || now.Ticket(id) == nil {
		return err
	}
	if _, err = m.Do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: state.TicketName(id)}}); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
