package client

import (
	"context"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// A snapshot has all that was answered before it began (R22). Where groups resumed and may have
// lost some of that (R17), it waits for the word of every session's client that it is there again,
// and durable. So do an heir (heir.go) and a transfer (transfer.go).

// tellTimeout is of one try.
const tellTimeout = 10 * time.Second

// tellResent gives that word for each of our sessions that a snapshot or an heir waits for. It runs
// in the tender only.
func (c *Client) tellResent(m *state.Map) {
	c.books.mu.Lock()
	defer c.books.mu.Unlock()
	for _, ses := range m.Sessions {
		if ses.Client != c.cfg.ID || ses.Read {
			continue
		}
		v := m.VDI(ses.Vid)
		if v == nil || !awaitsResending(m, v) || !m.Owes(ses) {
			continue
		}
		// A session that is over here, or only about to begin, has nothing to send again; one that
		// is being opened again keeps what it had.
		if s := c.books.writer(m, v); s == nil || s.ident.Load().sess == ses.ID && s.whole(m) {
			c.tell(s, ses.ID, m.Index)
		}
	}
}

// awaitsResending reports whether a snapshot, an heir or a transfer needs that word.
func awaitsResending(m *state.Map, v *state.VDI) bool {
	return v.State == state.Closing || v.Handover != nil || m.TransferOf(v.Root) != nil
}

// whole says that all that groups lost up to this map is sent again. When it becomes so, resumed
// has the map followed once more.
func (s *session) whole(m *state.Map) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sg := range s.groups.all {
		if g := m.Group(sg.id); g == nil || sg.resending != nil || g.Resumes != sg.resumes.Load() {
			return false
		}
	}
	return true
}

// tell flushes what was sent again and says so, unless that is under way. s is nil where there is
// nothing to flush. books.mu is held.
func (c *Client) tell(s *session, sess, index uint64) {
	if _, on := c.books.telling[sess]; on {
		return
	}
	c.books.telling[sess] = struct{}{}
	c.spawn(func() {
		if err := c.flushAndTell(s, sess, index); err != nil {
			c.log.Warn("cannot report resent writes to the cluster", "session", sess, "error", err,
				"next", "if this repeats, see `sheep status`")
			wait.Sleep(c.ctx, renewInterval)
		}
		c.books.mu.Lock()
		delete(c.books.telling, sess)
		c.books.mu.Unlock()
		c.refollow()
	})
}

func (c *Client) flushAndTell(s *session, sess, index uint64) error {
	ctx, cancel := context.WithTimeout(c.ctx, tellTimeout)
	defer cancel()
	if s != nil {
		if err := s.flushWait(ctx); err != nil {
			return err
		}
	}
	res, err := c.cfg.Propose(ctx, c.command(func(cmd *state.Command) { cmd.Replayed = &state.Replayed{Sess: sess, Index: index} }))
	if err == nil {
		err = res.Err() // our map is behind: a little later it says that the session is over
	}
	return err
}
