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
	ses, m, err := c.grant(ctx, c.opens(o.name, o.take))
	if err != nil {
		return nil, err
	}
	v := m.VDI(ses.Vid)
	if v == nil {
		return nil, fmt.Errorf("vid %06x no longer exists: %w", ses.Vid, syscall.EIO)
	}
	return c.newSession(m, v, ses, o.name, false), nil
}

// opens is the command that opens a session.
func (c *Client) opens(name string, take bool) *state.Command {
	return c.command(func(cmd *state.Command) {
		cmd.OpenSess = &state.OpenSess{Name: name, Client: c.cfg.ID, Holder: c.holder(), Owner: c.cfg.Owner, Take: take, Portal: c.cfg.Portal}
	})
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

// newSession begins a session that the cluster granted, or without one a reader's view (level 1).
func (c *Client) newSession(m *state.Map, v *state.VDI, ses *state.Session, name string, snap bool) *session {
	pool := m.Pool(v.Pool)
	s := &session{c: c, users: 1}
	s.target = target{name: name, snap: snap, root: v.Root, pool: pool, identity: v.Identity(), encryption: v.Encryption}
	s.ctx, s.end = context.WithCancelCause(c.ctx)
	s.groups.at = make([]atomic.Pointer[sgroup], pool.PGs)
	s.groups.followed, s.groups.coveredAt = m.Index, m.Index
	id := &ident{vid: v.Vid, gen: v.Gen, size: v.Size, name: v.Name, index: m.Index}
	if ses != nil {
		id.sess, id.sessGen = ses.ID, ses.Gen
	}
	if ses != nil && ses.Fills {
		s.fills, id.sessGen = true, ses.ID
	}
	if ses != nil && !ses.Read {
		s.writer = true
		s.shared = v.Shared
		// Also with the first generation: a client that asks again is granted the session it has.
		s.flushes.inherit = true
	}
	if ses != nil && ses.Heir {
		s.heir = new(heir)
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
