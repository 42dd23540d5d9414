package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// asks notes that a session is being asked for, by somebody for whom no other has to wait.
func (c *Client) asks() *opening {
	c.books.mu.Lock()
	defer c.books.mu.Unlock()
	return c.books.begin("", c.Map())
}

// asked: the session is held, or nobody wants it any more. Then the tender finds that it is left
// over, if it is ever granted.
func (c *Client) asked(o *opening) {
	c.books.mu.Lock()
	delete(c.books.openings, o)
	c.books.mu.Unlock()
	close(o.over)
	c.refollow()
}

// newWriter has the cluster grant a session for writing (R14).
func (c *Client) newWriter(ctx context.Context, o *opening) (*session, error) {
	defer c.asked(o)
	if v := c.Map().Working(o.name); o.resumes != 0 {
		if o.resumes = c.unbroken(v, o.resumes); v == nil || v.SessGen != o.resumes && !v.MayReturn(o.resumes) {
			return nil, errOvertaken
		}
		if other := c.displacer(c.Map(), v, o.resumes); other != nil {
			return nil, fmt.Errorf("it is locked by %s: %w", other.Owner, syscall.EBUSY)
		}
	}
	ses, m, err := c.grant(ctx, c.opens(o.name, o.wish))
	if err != nil {
		return nil, err
	}
	v := m.VDI(ses.Vid)
	if v == nil {
		return nil, fmt.Errorf("vid %06x no longer exists: %w", ses.Vid, syscall.EIO)
	}
	// The cluster does not check this if it has returned a session that we had already.
	if o.resumes != 0 && !follows(ses.Gen, o.resumes, v.Shared) && !v.Continues(o.resumes) {
		return nil, errOvertaken
	}
	return c.newSession(m, v, ses, o.name, o.guest, false), nil
}

var errOvertaken = fmt.Errorf("it has been opened or unlocked meanwhile: %w", syscall.EBUSY)

// follows says that nobody had a VDI between our last generation and the one that was granted.
// Opening raises the generation. Of a shared VDI only fencing does.
func follows(granted, last uint64, shared bool) bool {
	return granted == last || granted == last+1 && !shared
}

// opens is the command that opens a session.
func (c *Client) opens(name string, w wish) *state.Command {
	open := &state.OpenSess{Name: name, Client: c.cfg.ID, Holder: c.holder(), Owner: c.cfg.Owner, Take: w.take, Portal: c.cfg.Portal,
		Guest: w.guest, Ticket: c.cfg.Ticket}
	if w.resumes == 0 {
		open.Tentative = w.tentative
	} else {
		open.Resumes, open.Identity = w.resumes, w.identity
	}
	return c.command(func(cmd *state.Command) { cmd.OpenSess = open })
}

// grant proposes a session and waits until the map here holds it. Proposing a command again tells
// its first outcome: with an error, the session is one that was granted and has ended since, or
// nil.
func (c *Client) grant(ctx context.Context, open *state.Command) (*state.Session, *state.Map, error) {
	res, err := c.cfg.Propose(ctx, open)
	if err != nil {
		return nil, nil, err
	}
	if err := res.Err(); err != nil {
		c.WaitMap(ctx, res.Index) // which says more
		return nil, nil, err
	}
	if res.Sess == nil {
		return nil, nil, errors.New("the cluster granted no session")
	}
	m, err := c.WaitMap(ctx, res.Index)
	if err != nil {
		return nil, nil, err
	}
	if now := m.Session(res.Sess.ID); now != nil {
		return now, m, nil
	}
	return res.Sess, m, fmt.Errorf("the session ended immediately: %w", syscall.EBUSY)
}

// holder is whose lease a session lives under: our node's, or nobody's for a program.
func (c *Client) holder() state.Member {
	if c.cfg.LocalNode == state.NoNode {
		return state.Member{Node: state.NoNode}
	}
	return c.Map().Current(c.cfg.LocalNode)
}

// waitInService waits until our node is in service, if we are part of one: a session lives under
// its lease. A node that has just started has it within seconds.
func (c *Client) waitInService(ctx context.Context) error {
	if c.cfg.LocalNode == state.NoNode {
		return nil
	}
	if _, err := WaitFor(ctx, c.cfg.Maps, func(m *state.Map) bool { return m.InService(m.Current(c.cfg.LocalNode)) }); err != nil {
		return fmt.Errorf("this node is not in service: %w", err)
	}
	return nil
}

// command makes a command with an identity of its own, so that proposing it again does no harm.
func (c *Client) command(fill func(*state.Command)) *state.Command {
	cmd := &state.Command{ID: randomID(), Time: time.Now()}
	fill(cmd)
	return cmd
}

// newSession begins a session that the cluster granted.
func (c *Client) newSession(m *state.Map, v *state.VDI, ses *state.Session, name, guest string, snap bool) *session {
	pool := m.Pool(v.Pool)
	s := &session{c: c, users: 1}
	s.target = target{name: name, guest: guest, snap: snap, root: v.Root, pool: pool, identity: v.Identity(), encryption: v.Encryption}
	s.ctx, s.end = context.WithCancelCause(c.ctx)
	s.groups.at = make([]atomic.Pointer[sgroup], pool.PGs)
	s.groups.followed, s.groups.coveredAt = m.Index, m.Index
	id := &ident{vid: v.Vid, gen: v.Gen, size: v.Size, name: v.Name, working: v.SnapID == 0, index: m.Index, trace: v.Trace()}
	id.sess, id.sessGen = ses.ID, ses.Gen
	if ses.Fills {
		s.fills, id.sessGen = true, ses.ID
	}
	if !ses.Read {
		s.writer = true
		s.shared = v.Shared
		s.confirmation.needed.Store(v.Tentative())
		// Also with the first generation: a client that asks again is granted the session it has.
		s.flushes.inherit = true
	}
	if ses.Heir {
		s.heir = &heir{gen: v.SessGen}
	}
	s.ident.Store(id)
	s.limit(m, v)
	if s.shared {
		s.cover() // from now on it counts when one of them resumes
	}
	if s.heir != nil {
		s.begins(m)
	}
	c.books.mu.Lock()
	c.books.held[s] = struct{}{}
	if s.writer {
		s.inherit(c.books.untold[name])
		delete(c.books.untold, name)
	}
	c.books.mu.Unlock()
	c.Stats.Sessions.Add(1)
	c.refollow() // it may have used a newer map before it knew of this session
	return s
}
