package portal

import (
	"context"
	"fmt"
	"slices"

	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// yieldAfter is how long another portal must have had more hosts before a holder that still has
	// one yields. A host that connects to one portal after the other takes less.
	yieldAfter = 2 * time.Second
	// unlockPause is between two attempts to get the key of an encrypted VDI.
	unlockPause = 10 * time.Second
)

// export is this node's part in an export. Portal.mu guards it.
type export struct {
	p    *Portal
	uuid string

	ends  map[string]end  // by host, until the map has them
	twins map[string]twin // by host

	attached []*attachment
	session  *session  // nil: none is open, being opened or being closed
	size     uint64    // that the session's disk accepts; 0: there is none
	outdone  time.Time // since when another portal has more hosts; zero: none has
	retryAt  time.Time // of a session that could not be opened

	// These are for an encrypted VDI.
	cipher     client.Cipher // nil: it is not unlocked yet
	fault      string        // why not
	stopUnlock context.CancelFunc
}

func (p *Portal) export(uuid string) *export {
	if p.exports[uuid] == nil {
		p.exports[uuid] = &export{p: p, uuid: uuid, ends: map[string]end{}, twins: map[string]twin{}}
	}
	return p.exports[uuid]
}

func (e *export) forget() {
	if e.stopUnlock != nil {
		e.stopUnlock()
	}
	delete(e.p.exports, e.uuid)
}

// steer opens and ends the session, and gives and ends turns. x is nil if the export has ended, or
// if this node is not one of its portals.
func (e *export) steer(now *moment, x *state.Export) {
	s := e.session
	switch {
	case s == nil && x != nil && e.shouldOpen(now, x):
		e.open(now.m.VDI(x.Vid))
	case s != nil && (x == nil || s.lost(now.m) || e.shouldYield(now, x)):
		s.end()
	}
	for _, a := range e.attached {
		granted := x != nil && a.isOf(x.Host(a.host))
		reported := granted && e.isReported(x, now.self.Node, a.host)
		if !granted || !now.serves || e.fault != "" || reported && servedElsewhere(now, x) {
			a.standBy()
		}
		may := s != nil && s.ready && s.ctx.Err() == nil && now.serves && reported
		switch {
		case !may && a.volume != nil:
			a.volume.end()
		case may && a.waiting && s.disk.Size() >= now.m.VDI(x.Vid).Size:
			a.give(s)
		}
	}
}

// servedElsewhere reports whether another portal has the session, or is about to open it.
func servedElsewhere(now *moment, x *state.Export) bool {
	holder, held := now.holders[x.Vid]
	if !held {
		holder = now.m.ChooseHolder(x, state.NoNode)
	}
	return holder != now.self.Node && now.m.VDI(x.Vid).State != state.Frozen
}

// shouldOpen reports whether the map has chosen this node. It never takes a session from another.
func (e *export) shouldOpen(now *moment, x *state.Export) bool {
	self := now.self.Node
	if !now.serves || len(e.attached) == 0 || x.HostsAt(self) == 0 || now.time.Before(e.retryAt) {
		return false
	}
	_, held := now.holders[x.Vid]
	return now.m.VDI(x.Vid).State == state.Frozen || !held && now.m.ChooseHolder(x, state.NoNode) == self
}

// shouldYield reports whether the session is to be closed (NV8).
func (e *export) shouldYield(now *moment, x *state.Export) bool {
	self := now.self.Node
	if now.m.VDI(x.Vid).State == state.Frozen {
		return x.HostsAt(self) == 0
	}
	best := now.m.ChooseHolder(x, self)
	if mine := x.HostsAt(self); mine == 0 || x.HostsAt(best) == mine {
		e.outdone = time.Time{}
		return best != self
	}
	if e.outdone.IsZero() {
		e.outdone = now.time
	}
	return now.time.Sub(e.outdone) >= yieldAfter
}

// isReported says that the map has a host's path through this node, and that no report is under way
// that would take it out (NV9).
func (e *export) isReported(x *state.Export, self state.NodeID, host string) bool {
	r, underWay := e.p.reporting[e.uuid]
	h := x.Host(host)
	return h != nil && !h.Revoked && h.Paths[x.Slot(self)] && (!underWay || slices.Contains(r.Hosts, host))
}

// followSize notes the size that the session accepts, and reports whether that has changed.
func (e *export) followSize() bool {
	was := e.size
	if e.size = 0; e.session != nil && e.session.ready {
		e.size = e.session.disk.Size()
	}
	return was != 0 && e.size > was
}

// report says what the map should have of this node, and whether it has something else. A portal
// that lacks the key reports no host, so that it is not chosen.
func (e *export) report(now *moment, x *state.Export) (r state.PathReport, due bool) {
	if x == nil {
		return r, false
	}
	r, was := state.PathReport{UUID: e.uuid, Fault: e.fault}, reported(x, now.self.Node)
	for _, h := range x.Hosts {
		has := slices.ContainsFunc(e.attached, func(a *attachment) bool { return a.isOf(&h) || a.host == h.NQN && a.volume != nil })
		if has && (e.stopUnlock == nil || e.cipher != nil) && (!h.Revoked || slices.Contains(was.Hosts, h.NQN)) {
			r.Hosts = append(r.Hosts, h.NQN)
		}
		if news := e.newsOf(&h); h.After(x.Slot(now.self.Node), news) != h {
			r.News = append(r.News, news)
		}
	}
	return r, r.Fault != was.Fault || !slices.Equal(r.Hosts, was.Hosts) || len(r.News) > 0
}

// unlock starts to look for the key of an encrypted VDI, unless that was done.
func (e *export) unlock(v *state.VDI) {
	if e.stopUnlock != nil {
		return
	}
	p := e.p
	ctx, stop := context.WithCancel(p.ctx)
	e.stopUnlock = stop
	p.wg.Go(func() {
		for said := ""; ; wait.Sleep(ctx, unlockPause) {
			m, fault := p.cfg.Node.Map(), ""
			if x := m.Export(e.uuid); x != nil {
				v = m.VDI(x.Vid) // its key may have been changed
			}
			cipher, err := p.Client().Unlock(ctx, v, p.cfg.Keys)
			if ctx.Err() != nil {
				return
			}
			if err != nil {
				// The cause may name files and commands, so only the log has it.
				fault = fmt.Sprintf("it cannot unlock key %.50s", v.Encryption.Key)
			}
			if err != nil && err.Error() != said {
				said = err.Error()
				p.log.Warn("cannot serve an encrypted VDI over NVMe/TCP", "vdi", v.Address(), "err", err,
					"next", "give this node the key with --key-file or --key-command")
			}
			p.mu.Lock()
			e.cipher, e.fault = cipher, fault
			p.mu.Unlock()
			if p.poke(); err == nil {
				return
			}
		}
	})
}
