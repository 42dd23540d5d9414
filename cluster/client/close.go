package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// A session ends in two steps. First whoever used it puts it down: when nobody uses it any more,
// and all that was written is flushed (R17). Then the cluster is asked to end every session of this
// client that nobody here holds or asks for. So it does not matter how one came to be left over:
// its last Disk was closed, it was granted to somebody who had given up, or it was granted too
// late.

const (
	// How long the last Close waits: for its flush, for the end of the session, and for that of a
	// reader's, which keeps nobody out. What is not done by then goes on all the same.
	flushTimeout     = 10 * time.Second
	endTimeout       = 5 * time.Second
	readerEndTimeout = time.Second

	endInterval = time.Second // between tries to end a session
)

// Close gives the Disk back. All its Ops must be done. The last one of a session flushes, and waits
// until the cluster has ended the session; an error says that acknowledged writes may not be
// durable. The session lives on until they are then, and the next Open finds it.
func (d *Disk) Close(ctx context.Context) error { return d.close(ctx, false) }

// Leave is Close for a user that will continue through another Client (OpenOptions.Resume). During
// a handover, the heir then does not take the VDI over at once.
func (d *Disk) Leave(ctx context.Context) error { return d.close(ctx, true) }

func (d *Disk) close(ctx context.Context, away bool) (err error) {
	d.once.Do(func() {
		d.OnReconnect(nil)
		d.s.away.Store(away)
		err = d.s.leave(ctx)
		if next := d.s.taken(ctx); next != nil {
			next.away.Store(away)
			err = next.leave(ctx)
		}
	})
	return err
}

// leave takes one user from a session.
func (s *session) leave(ctx context.Context) error {
	c := s.c
	c.books.mu.Lock()
	s.users--
	last := s.users == 0
	c.books.mu.Unlock()
	if !last || s.deadErr() != nil {
		return nil
	}
	flushed, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	err := s.flushWait(flushed)
	for err == nil && s.flushIsOvertaken() {
		err = cmp.Or(context.Cause(flushed), s.flushWait(flushed))
	}
	id := s.ident.Load().sess
	if !s.retire() {
		if err == nil { // somebody has opened it again
			return nil
		}
		if s.deadErr() == nil {
			c.log.Warn("a VDI was closed, and its final flush is still running", "vdi", s.name, "error", err,
				"next", "keep this program running, and see `sheep status`")
		}
		return fmt.Errorf("close %s: flush: %w", s.name, err)
	}
	if !s.writer {
		c.waitEnd(id, readerEndTimeout)
		return nil
	}
	if err := c.waitEnd(id, endTimeout); err != nil {
		c.log.Warn("a VDI was closed, and its session has not ended yet", "vdi", s.name, "error", err,
			"next", "see `sheep status`")
		return fmt.Errorf("close %s: end the session: %w", s.name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.losses.flush != nil {
		return fmt.Errorf("close: %w", s.losses.flush)
	}
	return nil
}

// flushIsOvertaken reports whether a session without users has unflushed writes again. An
// interrupted program closes its Disk while writes are under way, and their answers can arrive
// during the last flush.
func (s *session) flushIsOvertaken() bool {
	s.c.books.mu.Lock()
	defer s.c.books.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.users == 0 && s.deadErr() == nil && !s.flushes.clean()
}

// waitEnd waits until a session is not in the map any more. It has time of its own: whoever closes
// may have used up his with waiting for the flush.
func (c *Client) waitEnd(id uint64, most time.Duration) error {
	ctx, cancel := context.WithTimeout(c.ctx, most)
	defer cancel()
	_, err := WaitFor(ctx, c.cfg.Maps, func(m *state.Map) bool { return m.Session(id) == nil })
	return err
}

// retire puts down a session that nobody uses. What it retains would be lost with it (R17), and the
// next one's flush could not know: while something is not flushed the tender goes on with that.
func (s *session) retire() bool {
	k := &s.c.books
	k.mu.Lock()
	s.mu.Lock()
	clean := s.flushes.clean()
	done := s.users == 0 && clean && s.deadErr() == nil
	s.unattended = s.users == 0 && !clean
	if done {
		delete(k.held, s)
		if s.writer && !s.away.Load() {
			k.parted[s.ident.Load().sess] = struct{}{}
		}
		if l := s.untold(); l != nil {
			k.untold[s.ident.Load().name] = l
		}
	}
	s.mu.Unlock()
	k.mu.Unlock()
	if done {
		var b wire.Batch
		s.kill(fmt.Errorf("%s: %w", s.name, ErrClosed), &b)
		b.End()
	}
	return done
}

// endUnattended flushes and puts down what a last Close had to leave. The tender calls it.
func (c *Client) endUnattended(b *wire.Batch) {
	for _, s := range c.books.unattended() {
		c.rouse()
		if !s.retire() {
			s.flushSelf(b)
		}
	}
}

// endUnheld has the cluster end the sessions that nobody here holds or asks for: others could not
// write these VDIs for as long as this process lives.
func (c *Client) endUnheld(m *state.Map) {
	k := &c.books
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, ses := range k.unheld(m, c.cfg.ID) {
		if _, on := k.ending[ses.ID]; on || k.wants(ses.ID) != nil {
			continue
		}
		k.ending[ses.ID] = struct{}{}
		_, parted := k.parted[ses.ID]
		c.spawn(func() { c.endSession(ses.ID, !parted && !ses.Read) })
	}
	maps.DeleteFunc(k.parted, func(id uint64, _ struct{}) bool { return id < m.NextSess && m.Session(id) == nil })
}

// endSession asks until that has an outcome. silent: the guest has not closed the VDI.
func (c *Client) endSession(id uint64, silent bool) {
	end := c.command(func(cmd *state.Command) { cmd.CloseSess = &state.CloseSess{ID: id, Silent: silent} })
	for !c.closed() {
		ctx, cancel := context.WithTimeout(c.ctx, endTimeout)
		_, err := c.cfg.Propose(ctx, end)
		cancel()
		if err == nil {
			break
		}
		wait.Sleep(c.ctx, endInterval)
	}
	c.books.mu.Lock()
	defer c.books.mu.Unlock()
	delete(c.books.ending, id)
}

// flushWait flushes unless nothing needs it.
func (s *session) flushWait(ctx context.Context) error {
	s.mu.Lock()
	clean := s.flushes.clean()
	s.mu.Unlock()
	if clean {
		return nil
	}
	return s.flushQuietly(ctx)
}

// flushQuietly flushes, and leaves what it hears of losses to the next flush.
func (s *session) flushQuietly(ctx context.Context) error {
	done := make(chan error, 1)
	op := &Op{Kind: wire.KindFlush, s: s, quiet: true, Done: func(op *Op, _ *wire.Batch) { done <- op.Err }}
	var b wire.Batch
	s.flush(op, &b)
	b.End()
	select {
	case err := <-done:
		return err
	case <-s.ctx.Done():
		return context.Cause(s.ctx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
