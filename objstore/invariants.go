package objstore

import "github.com/sheepdog-go/sheepdog/internal/invariant"

// What always holds of a group. Only tests run these checks: each caller asks invariant.On.

func (g *Group) must(holds bool, what string) {
	if !holds {
		invariant.Fail("%s, group %d at %v with the terms %v: %s", g.s.cfg.Dir, g.id, g.last, g.terms, what)
	}
}

// checkAdvance runs before the group takes an entry's number. Holds mu.
func (g *Group) checkAdvance(n Number) {
	invariant.Held(&g.mu)
	if !g.syncing || !g.anyNext {
		g.must(n.LSN == g.last.LSN+1, "an entry leaves a gap")
		g.must(n.Term >= g.last.Term, "the term falls")
	}
}

// checkRewind runs before the log gives up its entries after last.
func (g *Group) checkRewind(last Number) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.must(last.LSN <= g.last.LSN, "the log is rewound to an entry that it lacks")
	g.must(last.LSN >= g.flushed.LSN, "the log is rewound to before what all replicas have flushed (R40)")
}

// checkStaged runs when an entry has been applied to an object, which must now say so: a resync
// skips objects of equal versions (rule 10). Holds mu.
func (o *object) checkStaged(e *Entry) {
	g := o.g
	g.must(g.last == e.Number, "an entry is applied that is not the last one")
	g.must(!e.Kind.creates() || o.version == e.Number, "the log claims an entry that its object lacks")
	g.must(g.suspects >= 0, "fewer than no objects are damaged")
}
