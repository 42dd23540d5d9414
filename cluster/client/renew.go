package client

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Others end a session when its holder's lease has run out (the machine was stopped or cut off for
// a while), when an administrator unlocks the VDI, or when another client takes it over.
//
// In the first case the session is opened again, and the guest sees a pause. That is so only if
// nobody changed the VDI meanwhile, as the map shows. Late copies of our old requests are fenced
// like anybody's. In the other cases going on would overwrite what others wrote: the session is
// dead (R14).

// renewInterval is between tries to open a session again while the cluster can't say.
const renewInterval = 500 * time.Millisecond

// lapse is a session's time without a right to write: from when the cluster ended it until it is
// opened again.
type lapse struct {
	renewing bool     // it is being opened again
	waiting  callList // for that
	// The map index of the last snapshot that was taken in such a time, and how many changes had
	// been acknowledged by then.
	frozenAt, frozenAcks uint64
}

// fenced takes the answer that a request's session is over as of a map index.
func (s *session) fenced(p *call, index uint64, b *wire.Batch) {
	c := s.c
	m := c.cfg.Maps.Map()
	id := s.ident.Load()
	switch {
	case s.fills:
		s.endFilling(b)
		p.job.settled(s.deadErr(), b)
		return
	case !s.writer:
		p.job.settled(p.errorf(syscall.EIO, "refused: reading this VDI now requires a session"), b)
		return
	case index > m.Index:
		c.retry(p, index)
		return
	case p.req.IO.SessGen != id.sessGen:
		c.retry(p, 0) // from before it was opened again
		return
	}
	if ses := m.Session(id.sess); ses != nil && ses.Gen == id.sessGen {
		c.retry(p, 0) // the primary is ahead of our map, or behind it
		return
	}
	s.mu.Lock()
	if err := s.deadErr(); err != nil {
		s.mu.Unlock()
		p.job.settled(err, b)
		return
	}
	s.lapsed.waiting.push(p)
	s.mu.Unlock()
	s.lapse(s.ident.Load()) // not id: p waits for the end of a renewal
}

// lapse has the session opened again, unless that has happened since it was seen as ended.
func (s *session) lapse(ended *ident) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.lapsed.renewing && s.deadErr() == nil && s.ident.Load().sess == ended.sess {
		s.lapsed.renewing = s.c.spawn(s.renew)
	}
}

// ensure returns when the session is known to hold the VDI, or is dead. A client that was cut off
// does not know yet that its session has lapsed. Another one may have the VDI by now, and whoever
// opens it here shall be told so, and not get a disk that fails everything.
func (s *session) ensure(ctx context.Context) error {
	c := s.c
	for c.cfg.Latest != nil && s.deadErr() == nil {
		index, err := c.cfg.Latest(ctx)
		if err == nil {
			_, err = c.WaitMap(ctx, index)
		}
		if err == nil {
			id := s.ident.Load()
			if ses := c.Map().Session(id.sess); ses != nil && ses.Gen == id.sessGen {
				return nil
			}
			s.lapse(id)
		}
		if wait.Sleep(ctx, latestPause); ctx.Err() != nil {
			return fmt.Errorf("check whether the session has expired: %w", context.Cause(ctx))
		}
	}
	return nil
}

// renew opens a lapsed session again, or finds that it is dead.
func (s *session) renew() {
	c := s.c
	defer c.asked(c.asks())
	if c.cfg.Portal {
		var b wire.Batch
		s.kill(fmt.Errorf("the session of %s has ended: %w", s.name, syscall.EIO), &b)
		b.End()
		return
	}
	r := &renewal{gen: s.ident.Load().sessGen}
	for s.ctx.Err() == nil {
		err, final := s.renewOnce(s.ctx, r)
		switch {
		case s.ctx.Err() != nil: // closed meanwhile
			return
		case err == nil:
			s.renewed()
			return
		case final:
			c.Stats.Fenced.Add(1)
			switch v := s.disk(c.Map()); {
			case s.handedOver(r.gen):
				c.log.Info("handed a VDI over", "vdi", s.name)
				err = fmt.Errorf("%w, %w", err, errLeftFlushed)
			case v != nil && v.SessGen != r.gen && v.Continues(r.gen) && v.SessFor != c.cfg.ID: // as with --direct
				c.log.Info("another server has resumed this session for its guest", "vdi", s.name)
			case v != nil && v.Tenure.Returned != 0 && v.Tenure.Returned < r.gen && !v.Continues(r.gen): // G9
				c.log.Warn("the earlier writer has ended a session that changed nothing", "vdi", s.name,
					"next", "stop this client, if it still runs")
			default:
				c.log.Error("the session was ended by another client or an operator", "vdi", s.name, "error", err,
					"next", "stop this guest; `sheep vdi lock list` shows the VDI's writer")
			}
			var b wire.Batch
			s.kill(fmt.Errorf("%s is fenced: %w: %w", s.name, err, syscall.EIO), &b)
			b.End()
			return
		}
		c.log.Warn("cannot reopen an expired session", "vdi", s.name, "error", err, "next", "see `sheep status`")
		wait.Sleep(s.ctx, renewInterval)
	}
}

// errLeftFlushed marks the end of a migration's source. Its flushes still succeed, since they have
// nothing to do. QEMU sends some when it quits.
var errLeftFlushed = errors.New("after a handover")

// handedOver says that an heir has taken the VDI from this generation, whose writes are durable.
func (s *session) handedOver(gen uint64) bool {
	v := s.disk(s.c.Map())
	s.mu.Lock()
	defer s.mu.Unlock()
	return v != nil && v.Tenure.Given == gen && s.flushes.clean() && s.losses.flush == nil
}

// renewal is what the tries to open one session again know of each other.
type renewal struct {
	gen uint64         // the newest that was ours
	try *state.Command // one whose outcome was not heard: it is asked again, not for another
}

// renewOnce tries once. final: trying again can't help.
func (s *session) renewOnce(ctx context.Context, r *renewal) (err error, final bool) {
	c := s.c
	m := c.Map()
	if c.cfg.LocalNode != state.NoNode && !m.InService(c.holder()) {
		return errors.New("this node is not in service"), false
	}
	if err := s.mayRenew(m, r); err != nil {
		return err, true
	}
	if other := c.displacer(m, s.disk(m), r.gen); other != nil {
		c.log.Warn("waiting for another client to close the VDI", "vdi", s.name, "owner", other.Owner, "next", "end that client, or this one")
		WaitFor(ctx, c.cfg.Maps, func(m *state.Map) bool { return c.displacer(m, s.disk(m), r.gen) == nil })
		return fmt.Errorf("%s has had the VDI open", other.Owner), false
	}
	if err := m.CheckUnexported(s.disk(m)); err != nil {
		c.log.Warn("waiting for the end of an NVMe grant", "vdi", s.name, "next", "end this guest, or use `sheep nvme revoke`")
		WaitFor(ctx, c.cfg.Maps, func(m *state.Map) bool { return m.ExportOf(s.disk(m)) == nil || s.mayRenew(m, r) != nil })
		return err, false
	}
	if r.try == nil {
		r.try = c.opens(s.disk(m).Name, wish{resumes: r.gen, identity: s.identity, guest: s.guest})
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	ses, m, err := c.grant(ctx, r.try)
	var refused *state.Error
	switch {
	case errors.As(err, &refused):
		r.try = nil
		return err, refused.Code == state.Denied // if somebody else has it now, the next map says so
	case ses == nil:
		return err, false
	}
	r.try = nil
	unbroken := follows(ses.Gen, r.gen, s.shared) || c.unbroken(s.disk(m), r.gen) == ses.Gen
	if err != nil && unbroken { // it lapsed too before its answer came
		r.gen = ses.Gen
		return err, false
	}
	v := m.VDI(ses.Vid)
	switch {
	case !unbroken || v == nil || v.Identity() != s.identity || v.Shared != s.shared:
		return fmt.Errorf("another client opened the VDI meanwhile (generation %d, ours was %d)", ses.Gen, r.gen), true
	case ses.ID == s.ident.Load().sess:
		return nil, false // it had not ended
	}
	s.mu.Lock()
	s.flushes.inherit = true
	if v.Vid != s.ident.Load().vid {
		s.passed(v.Gen)
	}
	s.mu.Unlock()
	s.ident.Store(&ident{vid: v.Vid, gen: v.Gen, size: v.Size, name: v.Name, working: true, sess: ses.ID, sessGen: ses.Gen, index: m.Index, trace: v.Trace()})
	return nil, false
}

// displacer is state.Map.Displacer, unless that session is this client's. v may be nil.
func (c *Client) displacer(m *state.Map, v *state.VDI, gen uint64) *state.Session {
	if v != nil {
		if s := m.Displacer(v, gen); s != nil && s.Client != c.cfg.ID {
			return s
		}
	}
	return nil
}

// mayRenew says why the session can't be had back.
func (s *session) mayRenew(m *state.Map, r *renewal) error {
	v := s.disk(m)
	switch {
	case v == nil:
		return fmt.Errorf("the VDI was deleted, or the right to it was revoked")
	case s.c.unbroken(v, r.gen) == v.SessGen:
		r.gen = v.SessGen
		return nil
	case v.MayReturn(r.gen):
		return nil
	}
	for _, ses := range m.SessionsOf(v.Vid) {
		if ses.Client != s.c.cfg.ID {
			return fmt.Errorf("taken over by %s since %s", ses.Owner, ses.Since.Format(time.DateTime))
		}
	}
	return fmt.Errorf("unlocked, or taken over by another client (generation %d, ours is %d)", v.SessGen, r.gen)
}

// unbroken is the newest generation up to which nobody but this client can have written a VDI, if
// it is so up to gen. The next one may be of a session that was granted here without anybody
// hearing it.
func (c *Client) unbroken(v *state.VDI, gen uint64) uint64 {
	if v != nil && (v.SessGen == gen+1 || gen != 0 && v.Tenure.Returned == gen) && v.SessFor == c.cfg.ID {
		return v.SessGen
	}
	return gen
}

// renewed lets go what waited.
func (s *session) renewed() {
	s.c.Stats.Renewed.Add(1)
	s.c.log.Warn("reopened an expired session; no other client used the VDI meanwhile", "vdi", s.name,
		"next", "check this machine's network and load")
	s.mu.Lock()
	s.lapsed.renewing = false
	list := s.lapsed.waiting.drain()
	s.mu.Unlock()
	for p := list.pop(); p != nil; p = list.pop() {
		s.c.retry(p, 0)
	}
	s.c.refollow() // the session may have missed a map while it had lapsed
}
