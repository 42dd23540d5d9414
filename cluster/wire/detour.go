package wire

import (
	"cmp"
	"slices"
	"time"
)

// A detour is a path through a third node. A route has detours only while it needs them, since
// their probes would load that node, which may be a witness behind a thin link:
//
//	all paths are silent ──▶ candidates are added ──▶ one answers ──▶ the silent paths are down
//	a path answers again ──▶ the detours that are not in use are removed

const (
	// detoursMax is how many nodes are tried at once.
	detoursMax = 3
	// searchPause is the time after which the probes try further nodes.
	searchPause = 500 * time.Millisecond
	// starvedAt is the slowdown (beat.Pulse) from which a node rations its searches.
	starvedAt = 2
)

// silent reports whether the current path, and every direct one that is not down, owes an answer
// for unusually long and carries no data.
func (r *route) silent(now time.Time) bool {
	current := r.current()
	return !slices.ContainsFunc(r.paths, func(p *path) bool {
		if p != current && (p.detour || p.state == PathDown) {
			return false
		}
		return p.waited(now) < hurryAfter+p.usual+min(p.roundTrip(now), patienceMin) || now.Sub(p.carried) < patienceMin
	})
}

// reviseDetours removes those that have failed or are not needed, and adds candidates. mu is held.
func (ps *Paths) reviseDetours(r *route, now time.Time) {
	silent, current, used := r.silent(now), r.current(), ps.usesDetour(r)
	r.paths = slices.DeleteFunc(r.paths, func(p *path) bool {
		// A lost probe alone ends no connections: the third node's link may only be full.
		if p.detour && (p != current && !silent || p.fault != nil && !used) {
			p.endProbe()
		}
		if p.over && r.via == p.to && !used {
			r.via = ""
		}
		return p.over
	})
	// The one that answers first has the shortest way.
	slices.SortStableFunc(r.paths, func(a, b *path) int { return cmp.Compare(a.precedence(), b.precedence()) })
	r.ensureUp(now)
	if i := slices.IndexFunc(r.paths, func(p *path) bool { return p.detour && p.state != PathDown }); i >= 0 {
		r.via = r.paths[i].to
	}
	if !silent || !r.Up && r.via == "" || now.Sub(r.searched) < searchPause {
		return
	}
	r.searched = now
	for _, via := range ps.candidates(r, now) {
		if !slices.ContainsFunc(r.paths, func(p *path) bool { return p.to == via }) {
			r.paths = append(r.paths, &path{to: via, detour: true, state: PathDown})
		}
	}
}

func (p *path) precedence() int {
	switch {
	case !p.detour:
		return 0
	case !p.answered.IsZero():
		return 1
	}
	return 2
}

// maySearch lets a node that is short of processors search for only one route at a time. All its
// routes look silent (R36), and the dials of their searches would keep them so. mu is held.
func (ps *Paths) maySearch(now time.Time) bool {
	slowdown := ps.cfg.Pulse.Slowdown()
	if slowdown >= starvedAt && now.Sub(ps.searched) < time.Duration(slowdown*float64(searchPause)) {
		return false
	}
	ps.searched = now
	return true
}

// candidates returns the most promising node for a detour, and the next few of the others, which
// take turns. Without a search it is only the node that has worked last. mu is held.
func (ps *Paths) candidates(r *route, now time.Time) []string {
	if !ps.maySearch(now) {
		if r.via == "" {
			return nil
		}
		return []string{r.via}
	}
	var list []*route
	proven := map[string]bool{}
	for _, o := range ps.routes {
		proven[o.via] = true
		if o != r && o.Up && !o.current().detour {
			list = append(list, o)
		}
	}
	rank := func(o *route) (n int) {
		// If the line between two rooms is cut, only a third site reaches both.
		elsewhere := o.Zone == "" || o.Zone != r.Zone && o.Zone != ps.cfg.Zone
		for _, merit := range []bool{o.Addr == r.via, elsewhere, !o.silent(now), proven[o.Addr]} {
			if n *= 2; !merit {
				n++
			}
		}
		return n
	}
	slices.SortFunc(list, func(a, b *route) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Addr, b.Addr)) })
	var addrs []string
	for i := range min(len(list), detoursMax) {
		if i > 0 {
			i = 1 + r.turn%(len(list)-1)
			r.turn++
		}
		addrs = append(addrs, list[i].Addr)
	}
	return addrs
}

// detoured reports whether the route uses a detour, or some connection does. mu is held.
func (ps *Paths) detoured(r *route) bool { return r.current().detour || ps.usesDetour(r) }

// usesDetour reports whether an open connection to the node takes a detour. mu is held.
func (ps *Paths) usesDetour(r *route) bool {
	return slices.ContainsFunc(ps.conns[r.Addr], func(d *dialed) bool { return d.detour && !d.closed() })
}

// Detours lists the nodes that are reached through others, by their main addresses.
func (ps *Paths) Detours() (addrs []string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for addr, r := range ps.routes {
		if ps.detoured(r) {
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	return addrs
}
