package client

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/program"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Readers have sessions with raft too. What they read stays whole until the last of them has gone,
// though it be deleted meanwhile. A reader does not wait for its session while it reads: where it
// has lost it with its node's lease, it gets another behind the requests.

// openReader opens a VDI or a snapshot.
func (c *Client) openReader(ctx context.Context, name, snap string, o OpenOptions) (*Disk, error) {
	export := exportName(name, snap)
	defer c.asked(c.asks())
	open := c.opensReaderFor(o.Guest, name, snap, false)
	open.OpenRead.Pins = o.Pins
	ses, m, err := c.grant(ctx, open)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", export, err)
	}
	v := m.VDI(ses.Vid)
	if err := o.meant(v.Identity(), name, snap); err != nil { // deleted and made anew just now
		return nil, err
	}
	s := c.newSession(m, v, ses, export, o.Guest, snap != "")
	s.pins.Store(o.Pins && snap == "")
	return &Disk{s: s, readOnly: true}, nil
}

func (c *Client) opensReader(name, snap string, heir bool) *state.Command {
	return c.opensReaderFor("", name, snap, heir)
}

func (c *Client) opensReaderFor(guest, name, snap string, heir bool) *state.Command {
	return c.command(func(cmd *state.Command) {
		cmd.OpenRead = &state.OpenRead{Name: name, Snap: snap, Client: c.cfg.ID, Holder: c.holder(), Owner: c.cfg.Owner, Heir: heir,
			Guest: guest, Tentative: heir && program.In(guest).IsTool()}
	})
}

// readable is what a reader reads by a newer map, in which it has session ses or none; nil if that
// is gone.
func (s *session) readable(m *state.Map, ses *state.Session) *state.VDI {
	if s.heir != nil {
		s.followHandover(m, ses)
	}
	if ses != nil {
		return m.VDI(ses.Vid)
	}
	v := m.VDI(s.ident.Load().vid)
	if !s.snap { // whatever snapshots were taken, and deleted, meanwhile
		v = s.disk(m)
	}
	if v == nil || v.State == state.Deleted || v.Identity() != s.identity {
		return nil
	}
	if !s.tookOver(m) {
		s.renewReader(v)
	}
	return v
}

// renewReader gets a session for a reader that has none.
func (s *session) renewReader(v *state.VDI) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lapsed.renewing || s.deadErr() != nil {
		return
	}
	snap := ""
	if v.SnapID != 0 {
		snap = strconv.FormatUint(uint64(v.SnapID), 10)
	}
	c := s.c
	s.lapsed.renewing = c.spawn(func() {
		defer c.asked(c.asks())
		open := c.opensReaderFor(s.guest, v.Name, snap, s.heir != nil && v.Handover != nil)
		open.OpenRead.Pins = s.pins.Load()
		ses, _, err := c.grant(s.ctx, open)
		if s.heir != nil && errors.Is(err, syscall.EBUSY) { // it is the heir no more
			ses, _, err = c.grant(s.ctx, c.opensReaderFor(s.guest, v.Name, snap, false))
		}
		if err != nil {
			c.log.Debug("register as a reader", "vdi", s.name, "error", err)
			wait.Sleep(s.ctx, renewInterval)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.lapsed.renewing = false
		for err == nil {
			old := s.ident.Load()
			now := *old
			now.sess = ses.ID
			if s.ident.CompareAndSwap(old, &now) {
				break
			}
		}
	})
}

// markWorking has the primary refuse a reader's request if a snapshot has taken its vid, which then
// lacks the later writes. A writer's generation has the same effect.
func (p *call) markWorking(id *ident) {
	if p.s.writer || p.s.snap || p.changes() {
		return
	}
	p.req.Flags &^= wire.FlagWorking
	if id.working {
		p.req.Flags |= wire.FlagWorking
	}
}

// outdatedIn says that a map shows a snapshot where the request has expected a working VDI.
func (p *call) outdatedIn(m *state.Map) bool {
	v := m.VDI(p.req.IO.Vid)
	return p.req.WantsWorking() && (v == nil || v.SnapID != 0)
}
