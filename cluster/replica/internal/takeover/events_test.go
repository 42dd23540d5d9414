package takeover

import (
	"cmp"
	"fmt"
)

// What may happen in a state of the model.

// event is a change of the group, told as "node verb other".
type event struct {
	node  int8
	verb  string
	other int8
}

// beginAgain forgets the takeover that is under way.
func (g group) beginAgain() group {
	g.attempt = attempt{resyncs: Nobody, chosen: Nobody}
	g.change.forgotten = g.change.pending
	return g
}

// lead begins a takeover under a new term.
func (g group) lead(primary int8) group {
	g.primary, g.change, g.reportedLost = primary, change{}, false
	return g.beginAgain()
}

// ask has a member answer the question for its position.
func (g *group) ask(m int8) {
	said := g.nodes[m].answer()
	g.seen[m] = seen{said: said, suspected: said == hasFailed}
}

// mayAnswer reports whether the primary waits for a member's position, and can get it.
func (g *group) mayAnswer(m int8) bool {
	if g.primary == Nobody || g.primary == m || g.seen[m].said != unasked {
		return false
	}
	return g.nodes[m].answers() && g.nodes[g.primary].answers()
}

// atOnce does what follows each event without delay.
func (g *group) atOnce() {
	for m := range int8(members) {
		if !g.delays && g.mayAnswer(m) {
			g.ask(m)
		}
	}
	if g.serves() { // it lets go of committed entries; the members learn of the commit later
		g.nodes[g.primary].open()
	}
}

// end lets a node end, with and without its power.
func (g group) end(m int8, next func(event, group)) {
	n := &g.nodes[m]
	n.is, n.silent, n.oldest, g.seen[m] = absent, false, 0, seen{}
	switch {
	case m == g.primary:
		g = g.lead(Nobody)
	case m == g.resyncs:
		g.resyncs = Nobody
	case g.resyncs != Nobody && g.nodes[g.primary].half: // X is asked of this member too
		g.seen[g.resyncs].unrepaired, g.resyncs = true, Nobody
	}
	next(event{m, "is killed", Nobody}, g)
	if n.unsynced {
		n.log, n.unsynced, n.hides, n.hid = n.log[:len(n.log)-1], false, n.hid, false
		next(event{m, "loses power", Nobody}, g)
	}
}

// troubles need not happen, and only a few do.
func (g group) troubles(next func(event, group)) {
	if g.left == 0 || g.kinds == crashes && g.settled() {
		return
	}
	g.left--
	for m := range int8(members) {
		n := &g.nodes[m]
		if g.kinds&crashes != 0 && n.answers() {
			g.end(m, next)
		}
		if n.is == out || g.serves() {
			continue
		}
		try := func(kind kinds, possible bool, verb string, change func(*node)) {
			if g.kinds&kind != 0 && possible {
				after := g
				change(&after.nodes[m])
				next(event{m, verb, Nobody}, after)
			}
		}
		try(silence, n.is == inService && !n.silent, "falls silent", func(n *node) { n.silent = true })
		try(failedDrives, n.drive == works, "loses its drive", func(n *node) { n.drive = failed })
		try(fullDrives, n.drive == works && m == g.resyncs, "has a full drive", func(n *node) { n.drive = full })
		try(fullDrives, !n.rotten && m == g.primary, "gets a bad block", func(n *node) { n.rotten = true })
	}
}

// repairs are a person's, so the group must not count on them.
func (g group) repairs(next func(event, group)) {
	for m := range int8(members) {
		after := g
		n := &after.nodes[m]
		was := n.drive
		n.drive = works
		if was == works || n.is == out {
			continue
		}
		if was == full {
			next(event{m, "gets room", Nobody}, after)
			continue
		}
		if n.runs() {
			n.open()
		}
		if m == g.primary {
			after = after.beginAgain()
		}
		next(event{m, "gets its drive back", Nobody}, after)
	}
}

// open leaves a node with no entries that it could send.
func (n *node) open() {
	n.oldest = 0
	if !n.mixture {
		n.oldest = int8(len(n.log) + 1)
	}
}

// changes are those that the cluster makes to its map, and the ends of silences.
func (g group) changes(next func(event, group)) {
	seeksCopy := g.resuming || g.reportedLost
	mayLeave := !seeksCopy && g.count(inService) > 0 && members-g.count(out) > g.minCopies
	for m := range int8(members) {
		after := g
		n := &after.nodes[m]
		switch n.is {
		case inService:
			if g.primary == Nobody {
				next(event{m, "becomes the primary", Nobody}, g.lead(m))
			}
			if n.silent {
				g.end(m, next)
				n.silent = false
				if s := &after.seen[m]; s.suspected && !s.equal && !s.skipped && m != g.resyncs {
					s.said, s.takenOut = unasked, false // it is asked on its new connection
				}
				next(event{m, "is heard again", Nobody}, after)
			}
		case starting:
			n.is = inService
			next(event{m, "comes into service", Nobody}, after)
		case absent:
			if mayLeave {
				n.is = out
				next(event{m, "leaves the set", Nobody}, after.lead(g.primary))
			}
			if alone := g.count(starting, inService) == 0; alone || seeksCopy {
				next(event{m, "returns", Nobody}, g.takeBack(m, alone))
			}
		}
	}
	if g.change.pending {
		next(event{g.primary, "hears from raft", Nobody}, g.decided())
	}
}

// takeBack resumes the set with a member that has started again, or adds it to the last resume.
func (g group) takeBack(m int8, alone bool) group {
	n := &g.nodes[m]
	n.open()
	if n.drive == failed {
		n.drive = missing
	}
	n.is = starting
	if alone {
		n.is = inService
	}
	if g.resuming && (alone || g.reportedLost) { // clients cannot know what the last resume recovered
		g.kept = 0
	}
	g.resuming = true
	return g.lead(Nobody)
}

// decided applies the primary's proposal, or refuses it.
func (g group) decided() group {
	c, primary := g.change, g.primary
	g.change = change{}
	switch {
	case c.noCopy:
		g.reportedLost = true
		return g
	case c.to != Nobody && (g.nodes[c.to].is != inService || c.remove[c.to]):
		if !c.forgotten {
			g.chosen = Nobody
		}
		return g
	case c.to != Nobody:
		primary = c.to
	}
	for m, removed := range c.remove {
		if removed {
			g.nodes[m].is = out
		}
	}
	return g.lead(primary)
}

// steps are the primary's. It returns a fault that one of them would be.
func (g group) steps(next func(event, group)) (fault string) {
	if g.primary == Nobody || g.nodes[g.primary].silent {
		return ""
	}
	for m := range int8(members) {
		if m != g.primary && g.takesPart(m) {
			g.talkTo(m, next)
		}
	}
	if g.resyncs != Nobody {
		fault = g.resync(next)
	}
	return cmp.Or(fault, g.act(orders[0], next), g.act(orders[1], next))
}

// talkTo has the messages between the primary and a member.
func (g group) talkTo(m int8, next func(event, group)) {
	p, n, s := g.primary, &g.nodes[m], &g.seen[m]
	owes := s.equal && len(n.log) < len(g.nodes[p].log)
	switch {
	case n.silent && !s.suspected:
		s.suspected = true
		next(event{p, "suspects", m}, g)
	case n.silent:
	case g.mayAnswer(m):
		g.ask(m)
		next(event{m, "answers", p}, g)
	case owes && n.works():
		n.append(g.nodes[p].log[len(n.log)])
		s.suspected = s.suspected && g.change.pending
		next(event{p, "sends an entry to", m}, g)
	case owes && !s.suspected:
		s.suspected = true
		next(event{m, "refuses an entry of", p}, g)
	case owes && g.signing && !g.change.pending:
		s.said = hasFailed
		next(event{m, "reports its failed drive to", p}, g)
	}
}

// act carries out what Decide says.
func (g group) act(order [members]int8, next func(event, group)) (fault string) {
	v, p := g.situation(order), g.primary
	d, nodes := Decide(&v.Situation), v.nodes
	nodeOf := func(i int) int8 {
		switch i {
		case Nobody:
			return Nobody
		case Self:
			return p
		}
		return nodes[i]
	}
	if d.Loads {
		after := g
		after.loaded = true
		next(event{p, "has loaded its objects", Nobody}, after)
	}
	for m := range int8(members) {
		if d.SeeksDrives && g.seen[m].said >= hasNoCopy && g.nodes[m].answers() {
			after := g
			after.ask(m)
			next(event{p, "asks for the drive of", m}, after)
		}
	}
	if !d.IsEmpty() && !g.change.pending {
		after := g
		after.change = change{pending: true, to: nodeOf(d.To), noCopy: d.NoCopy}
		for _, i := range d.Remove {
			if g.isNeeded(nodes[i]) {
				return "a member that works is removed, and has the only good copy of a block"
			}
			after.change.remove[nodes[i]] = true
		}
		if !g.delays {
			after = after.decided()
		}
		next(event{p, proposalVerb(&d.Proposal), nodeOf(d.To)}, after)
	}
	return g.step(d.Action, nodeOf(d.Member), next)
}

func proposalVerb(p *Proposal) string {
	switch {
	case p.NoCopy:
		return "reports that no member has a copy"
	case p.To == Nobody:
		return "removes members"
	case len(p.Remove) > 0:
		return "removes members, and hands the group to"
	}
	return "hands the group to"
}

// step takes one. m is the member that it names.
func (g group) step(a Action, m int8, next func(event, group)) (fault string) {
	p := g.primary
	ours, verb := &g.nodes[p], ""
	switch a.Step {
	case Wait, ReportLost:
		return ""
	case BeginAgain:
		g, verb = g.beginAgain(), "begins again"
	case AskAgain:
		g.seen[m], verb = seen{suspected: g.seen[m].suspected}, "forgets the position of"
	case Skip:
		g.seen[m].skipped, verb = true, "skips"
	case HandOver:
		g.chosen, verb = m, "chooses"
	case NewTerm:
		g.chosen, verb = p, "wants a new term"
	case TakeOut:
		g.seen[m].suspected, g.seen[m].takenOut, verb = true, true, "takes out"
	case SendEntries:
		g.seen[m].equal, verb = true, "can send entries to"
	case MakeEqual:
		fault, verb = g.beginResync(m), "begins to resync"
	case MakeWhole:
		ours.mixture, verb = false, "becomes whole"
		ours.open()
	case Sign:
		g.signing, g.recovered, verb = true, int8(a.Recovered), "has made all equal"
	case Commit:
		return g.commit(next)
	default:
		return fmt.Sprintf("step %d without a force", a.Step)
	}
	next(event{p, verb, m}, g)
	return fault
}

func (g group) commit(next func(event, group)) (fault string) {
	p, term := g.primary, byte(1)
	for m := range int8(members) {
		switch n := &g.nodes[m]; {
		case !g.resuming || !g.takesPart(m):
		case n.half:
			return "a resume ends with a copy that has lost an object (R39)"
		case len(n.log) < int(g.recovered):
			return ""
		}
		term = max(term, byte(g.nodes[m].history().Last.Term))
	}
	switch {
	case g.resuming:
		g.resuming, g.kept = false, min(g.kept, g.recovered)
		next(event{p, "reports what was recovered", Nobody}, g)
	case term+1 == termsMax:
		panic("the key has no room for this term")
	case !g.signed && g.nodes[p].works():
		g.nodes[p].append(term + 1)
		g.signed = true
		next(event{p, "numbers its first entry", Nobody}, g)
	}
	return ""
}

func (g *group) beginResync(m int8) (fault string) {
	ours, theirs := &g.nodes[g.primary], &g.nodes[m]
	if theirs.drive == missing && theirs.answers() {
		theirs.disk, theirs.drive = disk{half: true, rotten: true, lost: true}, works
	}
	if !theirs.works() || theirs.drive == full {
		g.seen[m].unrepaired = true
		return ""
	}
	for object := range int(g.kept) {
		whole := g.seen[m].said == hasCopy && !theirs.mixture
		if whole && theirs.claims(object) && !ours.claims(object) {
			return "a whole copy is made to forget an acknowledged write (R7)"
		}
	}
	theirs.rewind(&ours.disk)
	g.resyncs, theirs.oldest = m, 0
	return ""
}

// resync copies the objects that differ, in any order.
func (g group) resync(next func(event, group)) (fault string) {
	p, m := g.primary, g.resyncs
	ours, theirs, done := &g.nodes[p], &g.nodes[m], true
	if !ours.works() || !theirs.works() || theirs.drive == full {
		g.failResync(next)
		return ""
	}
	for object := range entries {
		after := g
		d := &after.nodes[m]
		switch {
		case object == long && ours.half:
			fault = g.fetch(next)
		case theirs.changed[object] == ours.changed[object] && !(object == long && theirs.half):
			continue
		case object == long && !theirs.half:
			d.half, d.changed[object] = true, false
			next(event{p, "copies half of X to", m}, after)
		default:
			d.half, d.changed[object] = d.half && object != long, ours.changed[object]
			d.hides = d.hides || object == deleted && d.changed[object]
			next(event{p, [...]string{"copies X to", "copies Y to", "copies Z to"}[object], m}, after)
		}
		done = false
	}
	if done {
		theirs.log, theirs.mixture, theirs.lost, theirs.rotten = ours.log, false, false, theirs.rotten && ours.rotten
		theirs.open()
		g.seen[m].said, g.seen[m].equal, g.resyncs = hasCopy, true, Nobody
		next(event{p, "has made equal", m}, g)
	}
	return fault
}

func (g group) failResync(next func(event, group)) {
	m := g.resyncs
	g.seen[m].unrepaired, g.resyncs = true, Nobody
	next(event{g.primary, "cannot resync", m}, g)
}

// fetch replaces the primary's half of X by the object of any member.
func (g group) fetch(next func(event, group)) (fault string) {
	fault = "an object is written off"
	for m := range int8(members) {
		source, after := &g.nodes[m], g
		switch {
		case !g.takesPart(m) || g.seen[m].said == hasNoCopy:
			continue
		case !source.works():
			fault = ""
			g.failResync(next)
			continue
		case source.half:
			continue
		}
		fault = ""
		ours := &after.nodes[g.primary]
		if g.resuming && ours.claims(long) && !source.claims(long) {
			if !g.change.pending {
				ours.rewind(&source.disk)
				next(event{g.primary, "rewinds its log to that of", m}, after.beginAgain())
			}
			continue
		}
		ours.half, ours.changed[long] = false, source.changed[long]
		next(event{g.primary, "fetches X from", m}, after)
	}
	return fault
}
