package wire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
)

// FlagPath marks a KindPing that tests a path. It is answered without waking the replication
// engine.
const FlagPath = 2

// The time between two pings on a path.
const (
	pingVital   = beat.Base     // raft gives up a leader after 500 ms
	pingBusy    = 2 * beat.Base // guests wait
	pingIdle    = time.Second
	pingStandby = 2 * time.Second // on a path that is not in use
	pingSeldom  = largeSeldom     // on an idle route without peer addresses
	// pingHurry applies to all paths of a node while one of them has owed an answer for hurryAfter.
	pingHurry = 40 * time.Millisecond
)

const (
	hurryAfter = 100 * time.Millisecond
	// One ping in largeEvery has the size of data, and so finds a wrong MTU. So do all that are
	// pingIdle apart.
	largeEvery = 4
	// largeSeldom is the time between two large pings on a route without peer addresses, and on a
	// detour. Those may lead to a witness over a metered link.
	largeSeldom = 30 * time.Second
	// probeTimeout bounds a dial. A connection that is silent for longer than probeSilenceMax is
	// replaced, because TCP's retransmissions become too rare.
	probeTimeout    = 2 * time.Second
	probeSilenceMax = 3 * time.Second
)

// probe is the connection that tests a path.
type probe struct {
	conn    *Conn // nil: there is none
	dialing bool
	over    bool      // the path no longer exists
	tried   time.Time // when the last ping or dial began
	sent    time.Time // when the ping on conn was sent; zero: it was answered
	large   time.Time // when the last large ping was sent
	fault   error     // why there is no connection
}

// why explains that a path is down.
func (p *probe) why() string {
	if timeout, ok := errors.AsType[net.Error](p.fault); p.fault == nil || ok && timeout.Timeout() {
		return "no answer"
	}
	if p.fault == errOnlySmall {
		return p.fault.Error()
	}
	cause := p.fault
	for errors.Unwrap(cause) != nil {
		cause = errors.Unwrap(cause)
	}
	return cause.Error()
}

var (
	errOnlySmall = errors.New("it connects, but large packets get no answer")
	errProbeOver = errors.New("no answer")
)

// dropProbe closes the connection. The next look dials again.
func (p *probe) dropProbe() {
	if p.conn != nil {
		p.conn.Close(errProbeOver)
	}
	p.conn, p.sent = nil, time.Time{}
}

func (p *probe) endProbe() {
	p.dropProbe()
	p.over = true
}

// Run probes the paths until ctx ends. Each probe has the two goroutines of a Conn.
func (ps *Paths) Run(ctx context.Context) {
	defer ps.dials.Wait()
	defer ps.Update(nil, nil)
	t := time.NewTimer(0)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-ps.wake:
		case <-ctx.Done():
			return
		}
		if watching, hurry := ps.look(ps.cfg.Demand()); hurry {
			t.Reset(pingHurry)
		} else if watching {
			t.Reset(beat.Until(beat.Base))
		}
	}
}

// look judges the watched routes, and sends the pings that are due. It reports whether there are
// any such routes, and whether to look again soon.
func (ps *Paths) look(d PathDemand) (watching, hurry bool) {
	var b Batch
	var news []func()
	confined := false
	ps.mu.Lock()
	now := time.Now()
	for _, r := range ps.routes {
		if r.watched {
			news = append(news, ps.settle(r, now, d.Resyncing)...)
		}
		if !r.watched {
			continue
		}
		current, doubt := r.current(), r.inDoubt(now)
		for _, p := range r.paths {
			period := pingStandby
			switch {
			case p != current:
			case ps.alert || slices.Contains(d.Vital, r.UUID): // a broken line silences many nodes
				period = pingVital
			case d.Busy || r.suspect(now):
				period = pingBusy
			case p.detour || r.paired():
				period = pingIdle
			default:
				period = pingSeldom
			}
			largeAfter := min(largeEvery*period, pingIdle)
			if p.detour || !r.paired() {
				largeAfter = largeSeldom
			}
			if doubt || !now.Truncate(period).Equal(p.tried.Truncate(period)) {
				ps.ping(r, p, now, largeAfter, &b)
			}
		}
		watching, hurry = true, hurry || doubt
		confined = confined || r.paired() && (current.fallback || current.detour) && current.proven
	}
	ps.alert = hurry
	ps.mu.Unlock()
	b.End()
	ps.confined.Store(confined)
	for _, tell := range news {
		tell()
	}
	return watching, hurry
}

// inDoubt reports whether a path may be failing. A node that has been silent on all paths for a
// while is not worth the hurry.
func (r *route) inDoubt(now time.Time) bool {
	return slices.ContainsFunc(r.paths, func(p *path) bool {
		waited := p.waited(now)
		return p.state != PathDown && waited >= hurryAfter+p.usual && (waited < probeSilenceMax || now.Sub(r.heard) < patienceMin)
	})
}

// settle judges a route, and moves its connections. It returns what to log. mu is held.
func (ps *Paths) settle(r *route, now time.Time, resyncing bool) (news []func()) {
	was := r.current()
	for _, p := range r.paths {
		if p.waited(now) >= hurryAfter && p.state == PathUp && ps.carries(r, p, now) {
			p.carried = now
		}
		if !p.sent.IsZero() && now.Sub(p.sent) > probeSilenceMax {
			r.lose(p, now, errProbeOver)
		}
	}
	failed := r.judge(now, resyncing)
	returned := r.current() != was && was.state == PathUp
	for _, p := range failed {
		p.dropProbe()
		p.over = p.detour
		ps.reset(r.Addr, func(d *dialed) bool { return d.to == p.to })
	}
	ps.reviseDetours(r, now)
	addr, current := r.Addr, r.current()
	for _, p := range failed {
		why := p.why()
		news = append(news, func() {
			ps.cfg.Logger.Warn("a network path to a node is down", "address", addr, "path", p.name(), "why", why, "using", current.name(),
				"next", "check the interfaces, cables, switches and MTU of that network")
		})
	}
	if current != was && was.proven {
		ps.switches.Add(1)
	}
	if returned {
		news = append(news, func() {
			ps.cfg.Logger.Info("returning to the preferred network path", "address", addr, "path", current.name())
		})
	}
	ps.gather(r, now, resyncing)
	ps.relax(r, now)
	return news
}

// name is for logs.
func (p *path) name() string {
	if p.detour {
		return "through " + p.to
	}
	return p.to
}

// watch has a route probed. mu is held.
func (ps *Paths) watch(r *route) {
	if r.watched {
		return
	}
	r.watched = true
	select {
	case ps.wake <- struct{}{}:
	default:
	}
}

// relax forgets a route's detours once its node answers directly or is gone. It ends the probes if
// they ran only for a doubt or a detour. mu is held.
func (ps *Paths) relax(r *route, now time.Time) {
	p := r.current()
	works, gone := p.proven && p.asked.IsZero(), !r.Up && p.waited(now) > probeSilenceMax
	if !works && !gone || ps.detoured(r) {
		return
	}
	r.via, r.turn = "", 0
	if !r.alwaysWatched() && !r.suspect(now) {
		ps.abandon(r, nil)
		r.paths, r.watched = pathsTo(r.PathNode, nil), false
	}
}

// lose notes that a path has no probe connection. mu is held.
func (r *route) lose(p *path, now time.Time, why error) {
	if p.over {
		return
	}
	if why == errProbeOver && p.answered.Before(p.tried) && p.state == PathDown {
		why = errOnlySmall // the greeting was answered, and the first ping is large
	}
	p.dropProbe()
	p.fault, p.over = why, p.detour && p != r.current()
	p.ask(now)
	if !slices.ContainsFunc(r.paths, func(o *path) bool { return o.conn != nil && (!o.detour || o.proven) }) {
		r.unreachable()
	}
}

// ping sends a ping, or dials for it, unless one is under way. mu is held.
func (ps *Paths) ping(r *route, p *path, now time.Time, largeAfter time.Duration, b *Batch) {
	if p.dialing || !p.sent.IsZero() {
		return
	}
	p.tried = now
	p.ask(now)
	if p.conn == nil {
		p.dialing = true
		way, addr := ps.through(p.to).Network, r.Addr
		if !p.detour { // a node without peer addresses may be too old to know the greeting
			way = ps.cfg.Secure(ps.over(r, p, len(r.PeerAddrs) > 0))
		}
		ps.dials.Go(func() { ps.connect(r, p, way, addr) })
		return
	}
	var data []byte
	if !now.Truncate(largeAfter).Equal(p.large.Truncate(largeAfter)) {
		data, p.large = Life(), now
	}
	p.sent = now
	p.conn.Send(&Header{Kind: KindPing, Flags: FlagPath}, nil, data, nil)
	b.Flush(p.conn)
}

// connect makes a probe's connection, and sends a large ping on it.
func (ps *Paths) connect(r *route, p *path, way Network, addr string) {
	conn, err := DialFrames(way, addr, probeTimeout, prober{ps, r, p})
	var b Batch
	defer b.End()
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p.dialing = false; err != nil {
		r.lose(p, time.Now(), err)
		return
	}
	p.conn, p.large = conn, time.Time{}
	conn.Start()
	if p.over {
		p.dropProbe()
		return
	}
	ps.ping(r, p, time.Now(), pingIdle, &b)
}

// prober is the Handler of a probe's connection.
type prober struct {
	ps *Paths
	r  *route
	p  *path
}

func (h prober) Frame(c *Conn, f *Frame, _ *Batch) {
	h.ps.mu.Lock()
	defer h.ps.mu.Unlock()
	switch p := h.p; {
	case p.conn != c || p.sent.IsZero():
	case f.Kind != KindPing|KindAnswer || f.Status != StatusOK:
		h.r.lose(p, time.Now(), fmt.Errorf("a ping was answered with %s", f.Status))
	default:
		h.r.answer(p, p.sent, time.Now())
		p.sent, p.fault = time.Time{}, nil
	}
}

func (h prober) Closed(c *Conn, err error) {
	h.ps.mu.Lock()
	defer h.ps.mu.Unlock()
	if h.p.conn == c {
		h.r.lose(h.p, time.Now(), err)
	}
}
