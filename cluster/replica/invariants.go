package replica

import (
	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// What always holds of a group. Only tests run these checks: each caller asks invariant.On.
// Functions that need the group's lock check that too, unless they are short enough to be inlined.

// checked is what the checks remember of a group.
type checked struct {
	fence  uint64
	source *history // of the primary whose resync began last
}

func (g *group) must(holds bool, what string) {
	if !holds {
		invariant.Fail("node %d, group %d, term %d: %s; the log has %d committed, %d journaled and %d last",
			g.node(), g.id, g.fence, what, g.log.commit, g.log.journaled, g.log.last)
	}
}

// checkState runs after a map, a tick, an entry or a commit has changed the group. mu is held.
func (g *group) checkState() {
	invariant.Held(&g.mu)
	g.must(g.fence >= g.checked.fence, "the term has fallen")
	g.checked.fence = g.fence
	g.must(g.leading == nil || g.following == nil, "the node is both primary and secondary")
	g.must(g.log.commit <= g.log.last && g.log.journaled <= g.log.last, "more is committed or journaled than there is")
	for i, en := range g.log.tail {
		g.must(en.Number.LSN == g.log.last-uint64(len(g.log.tail)-1-i), "the tail has a gap (R1)")
	}
	data := g.local.data
	if data == nil || g.local.store.Err() != nil {
		return
	}
	if g.local.state == whole && !data.Syncing() {
		g.must(data.Last().LSN == g.log.last, "the store's log ends elsewhere")
	}
	if l := g.leading; l.serves() {
		l.checkServing()
	}
}

func (l *leading) checkServing() {
	l.must(l.local.state == whole, "the primary serves a copy that is not whole (R19)")
	l.must(l.term == l.agree.Term && l.agree.Granted == l.granted, "the primary serves under a term that the map lacks (R2)")
	l.must(l.durable <= l.log.last, "more is durable than there is")
	for _, m := range l.members {
		l.must(!m.live || m.acked <= m.sent && m.sent <= l.log.last, "a member has acknowledged what it was not sent")
		l.must(!m.inSync() || m.acked >= l.log.commit, "a member of the set lacks a committed entry (invariant 1)")
	}
}

// checkNumbering runs before the primary gives an entry its number. mu is held.
func (l *leading) checkNumbering(en *entry) {
	l.must(!l.ended(), "an entry gets a number after its grant has ended (R2)")
	if l.takesOver() {
		l.must(l.takeover.equal && en.Kind == objstore.KindNoop, "an entry gets a number before the members are equal (R19)")
		l.must(l.agree.RecoveredAt >= l.agree.Resumes, "an entry gets a number before clients know what was lost (R17)")
	}
}

// checkSource runs before the primary begins to overwrite a member's objects. mu is held.
func (l *leading) checkSource(member *wire.Position) {
	whole := !member.Syncing && !member.Lost
	l.must(l.local.state != lost, "a lost copy is the source of a resync (R39)")
	l.must(!whole || !l.local.data.Syncing(), "a mixture overwrites a whole copy (R19)")
	l.must(!whole || !numbering.Newer(member.Last, wire.Number(l.local.data.Last())), "a shorter log overwrites a longer one (R7)")
}

// checkReplaced runs before a resync replaces or deletes an object. No member's log may claim an
// entry that its objects lack, so the object's last entry must be in the primary's log, or no
// longer in ours. A copy that is not a member gets empty entries, and its log counts for nothing.
// mu is held.
func (g *group) checkReplaced(key objstore.Key) {
	data, theirs := g.local.data, g.checked.source
	if g.agree == nil || !isMember(g.agree.InSync, g.e.self()) || len(theirs.Terms) == 0 || !includes(theirs, data.Flushed()) {
		return
	}
	version := data.VersionOf(key)
	claimed := version.Term != 0 && numbering.Has(historyOf(data), wire.Number(version))
	g.must(!claimed || includes(theirs, version), "the log claims an entry that its objects are about to lose (R19)")
}
