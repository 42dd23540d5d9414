package wire

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"syscall"
	"time"
)

// A replica leaves the in-sync sets after one failed dial, so a dial cannot wait for the probes. It
// tries the paths one after the other without giving any up, and takes the first connection.

const (
	// dialStagger is how long a dial waits for one path before it tries the next one too.
	dialStagger = 100 * time.Millisecond
	// detourStagger is how much longer it waits before it looks for a detour.
	detourStagger = 150 * time.Millisecond
	// vainPause is how long dials look for no detour after none was found.
	vainPause = time.Second
	// A refused connection mostly means that the process has just ended, and callers wait to hear
	// that. After refusedMax it may as well be a firewall, so dials look for a detour.
	refusedMax = 3 * time.Second
)

// way is a path as one dial uses it.
type way struct {
	Network
	to     string // as in path
	detour bool
}

// attempt is the outcome of a way.
type attempt struct {
	way
	nc  net.Conn
	err error
}

// race is the attempts of one dial.
type race struct {
	addr    string
	end     time.Time
	results chan attempt
	open    int // attempts without a result

	last  attempt
	why   error // preferably of the main address
	ended bool  // the node's process, as it seems
}

func (x *race) won() bool { return x.last.nc != nil }

func (x *race) start(w way) {
	x.open++
	go func() {
		nc, err := w.Dial(x.addr, max(time.Until(x.end), time.Millisecond))
		x.results <- attempt{w, nc, err}
	}()
}

// closeLate closes the connections of the attempts that are still open.
func (x *race) closeLate() {
	for range x.open {
		if a := <-x.results; a.err == nil {
			a.nc.Close()
		}
	}
}

// Dial connects to the node whose main address is addr, with the cluster's TLS.
func (ps *Paths) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	return ps.dial(addr, timeout, true)
}

// Direct returns the network of the direct paths, without TLS.
func (ps *Paths) Direct() Network { return direct{ps} }

type direct struct{ *Paths }

func (d direct) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	return d.dial(addr, timeout, false)
}

// dial uses TLS and detours if full is set.
func (ps *Paths) dial(addr string, timeout time.Duration, full bool) (net.Conn, error) {
	r, ways, stagger := ps.ways(addr, full)
	if r == nil || !full && len(ways) == 1 {
		return ways[0].Dial(addr, timeout)
	}
	x := &race{addr: addr, end: time.Now().Add(timeout), results: make(chan attempt, len(ways)+detoursMax)}
	// A detour has two hops, so it gets at least two thirds of the time.
	stagger = min(stagger, timeout/3/time.Duration(len(ways)))
	lastWait := min(stagger+detourStagger, timeout/3-stagger*time.Duration(len(ways)-1))
	for i, w := range ways {
		if i > 0 && ps.await(r, x, time.After(stagger)) {
			break
		}
		x.start(w)
	}
	var detours []way
	if full && !x.won() && !ps.await(r, x, time.After(lastWait)) && !x.ended {
		detours = ps.detourWays(r, ways)
	}
	for _, w := range detours {
		x.start(w)
	}
	for !x.won() && !x.ended && x.open > 0 {
		ps.await(r, x, nil)
	}
	if !x.won() && x.open > 0 {
		ps.await(r, x, time.After(stagger))
	}
	if x.open > 0 {
		go x.closeLate()
	}
	ps.learn(r, x, len(detours) > 0)
	if !x.won() {
		return nil, x.why
	}
	return x.last.nc, nil
}

// await takes the next result, unless limit comes first. It reports whether the race is won.
func (ps *Paths) await(r *route, x *race, limit <-chan time.Time) (won bool) {
	select {
	case x.last = <-x.results:
		x.open--
	case <-limit:
		return false
	}
	a := x.last
	if x.why == nil || a.to == x.addr {
		x.why = a.err
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	switch {
	case a.to == x.addr && errors.Is(a.err, syscall.ECONNREFUSED):
		if r.refused.IsZero() {
			r.refused = time.Now()
		}
		x.ended = time.Since(r.refused) < refusedMax
	case a.to == x.addr, a.err == nil && !a.detour:
		r.refused = time.Time{}
	}
	return x.won()
}

// learn remembers the detour that a dial has found, or that it has searched in vain.
func (ps *Paths) learn(r *route, x *race, searched bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	switch {
	case x.won() && x.last.detour:
		ps.add(r.Addr, &dialed{nc: beneathTLS(x.last.nc), to: x.last.to, detour: true})
		r = cmp.Or(ps.routes[r.Addr], r) // it may have been replaced during the dial
		r.via = x.last.to
		ps.doubt(r)
	case !x.won() && searched:
		r.vain = time.Now()
	}
}

// ways lists the paths with which a dial begins, in order. The route is nil for an unknown address.
func (ps *Paths) ways(addr string, full bool) (r *route, ways []way, stagger time.Duration) {
	add := func(path onePath) {
		w := way{Network: tracking{path, ps}, to: path.to}
		if full {
			w.Network = ps.cfg.Secure(w.Network)
		}
		ways = append(ways, w)
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if r = ps.routes[addr]; r == nil {
		add(onePath{Network: ps.Network, to: addr})
		return nil, ways, 0
	}
	current := r.current()
	if full && current.detour {
		ways = append(ways, ps.through(current.to))
	}
	for _, state := range []PathState{PathUp, PathRecovering, PathDown} {
		needed := state != PathDown || len(ways) == 0
		for _, p := range r.paths {
			// A stranger at the main address may be the node's replacement, which raft has to reach
			// before the cluster map can name it.
			replaced := p.to == addr && errors.Is(p.fault, errStranger)
			if p.state == state && !p.detour && (needed || replaced) {
				add(ps.over(r, p, p.to != addr))
			}
		}
	}
	// The handshake and the greeting take a round trip each.
	return r, ways, dialStagger + 2*max(current.usual, current.roundTrip(time.Now()))
}

// detourWays lists the detours that a dial tries after the ways with which it began.
func (ps *Paths) detourWays(r *route, tried []way) (ways []way) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	now := time.Now()
	if now.Sub(r.vain) < vainPause && r.via == "" {
		return nil
	}
	for _, via := range ps.candidates(r, now) {
		if !slices.ContainsFunc(tried, func(w way) bool { return w.to == via }) {
			ways = append(ways, ps.through(via))
		}
	}
	return ways
}

// through returns the way through the node at via.
func (ps *Paths) through(via string) way {
	return way{Network: through{ps.cfg.Secure(ps.Direct()), via}, to: via, detour: true}
}
