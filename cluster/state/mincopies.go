package state

import (
	"slices"
	"strconv"
)

// DefaultMinCopies is the min-copies of a pool unless an operator chooses another. With three
// copies or more it guarantees that every acknowledged write is on two nodes.
func DefaultMinCopies(copies int) int { return min(2, max(1, copies-1)) }

// setMinCopies changes how many copies must be in sync for a write (R10).
//
// The value is meant for the default number of copies. Pools with another number take it only if it
// is below their own default. So 1 reaches every pool, and going back to 2 does not make a pool
// with two copies wait for both.
func (e *edit) setMinCopies(value string) *Error {
	n, err := strconv.Atoi(value)
	if value != "default" && (err != nil || n < 1) {
		return refuse(Invalid, "set min-copies: %.60q is not a number of copies like 1 or 2", value)
	}
	if !e.m.Formatted() {
		return refuse(Unformatted, textUnformatted)
	}
	copies := e.m.Pools[e.m.DefaultPool].Copies
	if n > copies {
		return refuse(Invalid, "set min-copies: the cluster keeps %d copies, so allowed are 1 to %d", copies, copies)
	}
	e.m.Pools = slices.Clone(e.m.Pools)
	for i, old := range e.m.Pools {
		if old.Removed != nil {
			continue
		}
		p := *old
		p.MinCopies = DefaultMinCopies(p.Copies)
		if value != "default" && (p.Copies == copies || n < p.MinCopies) {
			p.MinCopies = n
		}
		if p.MinCopies != old.MinCopies {
			e.m.Pools[i] = &p
			e.raiseTerms(&p)
		}
	}
	return nil
}

// raiseTerms starts a new term in the pool's groups. Their primaries then look again at the set and
// at the requests that wait, and proposals made under the old limit are stale (R9).
//
// A group without a primary gets a new term when it resumes. A lost group keeps its term, because
// the report that it has no copy holds for that term only.
func (e *edit) raiseTerms(p *Pool) {
	for i := e.m.starts[p.ID]; i < e.m.starts[p.ID+1]; i++ {
		if g := e.m.Groups[i]; g.Primary.Node != NoNode && !g.Lost() {
			e.group(i).Term++
		}
	}
}
