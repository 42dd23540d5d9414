package replica

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A copy that went with its disk is not the same as one that never held anything. While a disk of
// this node has failed, a group of which the node has nothing, or a mixture, is lost here until
// another node brings it up to date:
//
//   - it is never the source of anything: in a takeover any other member's copy goes before it, also
//     a mixture;
//   - if nobody who answers has more, the primary says so through raft (state.Group.NoCopy) and
//     serves nothing;
//   - the disk stays one of the node's, failed, as long as a set names this node for such a group
//     (LostGroups);
//   - it is lost no more when the disk comes back (TakeBack): then the primary takes a new term, so
//     that the cluster knows;
//   - `cluster recover force` gives it up: the group goes on with the longest of what there is, which
//     may be nothing (state.Group.Forced).
//
// A copy in doubt is lost in the same sense (R39), and its store stays in doubt as long as the map
// names this node for a lost group.

// NamedOn counts the groups on a disk whose in-sync set, as the map in use has it, names this node:
// what they have there would be missed.
func (e *Engine) NamedOn(s *objstore.Store) int {
	n, m, self := 0, e.agreed(), e.self()
	for _, id := range e.GroupsOn(s) {
		if sg := m.Group(id); sg != nil && namesNode(sg.InSync, self.Node) {
			n++
		}
	}
	return n
}

// GroupsOfDrive lists the groups that use a store of the drive with this UUID, even a closed one.
func (e *Engine) GroupsOfDrive(uuid string) (list []state.GroupID) {
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.local.store != nil && g.local.store.Identity().Disk == uuid {
			list = append(list, g.id)
		}
	})
	return list
}

// LostGroups counts the groups whose in-sync set names this node although its copy went with a
// disk. The copy is missed as long as the set, in the map in use, names this node.
func (e *Engine) LostGroups() int {
	n, self := 0, e.self()
	for _, sg := range e.agreed().Groups {
		if !namesNode(sg.InSync, self.Node) {
			continue
		}
		g := e.group(sg.ID)
		g.mu.Lock()
		if !g.open() || g.local.state == lost || g.local.state == ending {
			n++
		}
		g.mu.Unlock()
	}
	return n
}

// Lacks lists the groups whose in-sync set names this node, although their drive has failed or is
// missing. A group that holds nothing yet may have been on any drive, and is listed too. So is
// one that cannot resume with our copy, because that has lost objects.
func (e *Engine) Lacks() (list []state.GroupID) {
	self := e.self()
	for _, sg := range e.agreed().Groups {
		if !namesNode(sg.InSync, self.Node) {
			continue
		}
		g := e.group(sg.ID)
		g.mu.Lock()
		if !g.open() || g.local.state == lost || g.local.store.Err() != nil || g.needsAbsent() {
			list = append(list, sg.ID)
		}
		g.mu.Unlock()
	}
	return list
}

// Doubts lists those of Lacks and LacksOld whose drive works, and may lack flushed writes.
func (e *Engine) Doubts() (list []state.Doubt) {
	for _, id := range append(e.Lacks(), e.LacksOld()...) {
		if data := e.group(id).doubtedData(); data != nil {
			last := data.Last()
			// A term from after the node has left the set is that of an unfinished resync, which
			// may have brought little. It must not make the copy look newer than a whole one.
			resynced := func(c state.OldCopy) bool { return c.Node == e.self().Node && c.Term < last.Term }
			if sg := e.agreed().Group(id); sg != nil && slices.ContainsFunc(sg.Old, resynced) {
				last.Term = 0
			}
			list = append(list, state.Doubt{Group: id, Term: last.Term, LSN: last.LSN})
		}
	}
	return list
}

// DrivesBack is called when a drive has returned, after TakeBack for each of its groups. If no
// other drive is lost, the groups that are still lost were on none: they were created meanwhile, or
// never held anything. They continue with what is here, as they would after a restart.
func (e *Engine) DrivesBack() {
	if e.cfg.LostDisk() {
		return
	}
	var b wire.Batch
	defer b.End()
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.local.state != lost || g.agree == nil || !g.open() || g.local.store.Err() != nil {
			return
		}
		g.local.found()
		if g.leading.takesOver() {
			g.stepDown(&b)
			g.lead(&b)
		}
		g.stir()
	})
}

// leaveFailed gives the group another disk if its own has failed. The copy there does not count any
// more, and a resync is about to bring everything. While the in-sync set may name us, nothing is
// given up. mu is held.
func (g *group) leaveFailed() {
	if g.agree != nil && !namesNode(g.agree.InSync, g.e.self().Node) {
		g.leave()
	}
}

// leave is leaveFailed when that was decided. mu is held.
func (g *group) leave() {
	invariant.Held(&g.mu)
	if g.local.store == nil || g.local.store.Err() == nil {
		return
	}
	if s := g.e.cfg.Store(g.id); s == nil || s.Err() != nil {
		return
	}
	g.e.log.summed(slog.LevelWarn, "moving placement groups off a failed drive")
	g.forget()
	g.local.state = lost
}

// TakeBack has a group go on with the copy that a disk brought back, and says whether it does. It
// does not if it has a whole copy: that one is newer. flip is called at the moment from which
// Config.Store must answer with that disk. ErrBusy: it cannot be told now; later it can.
func (e *Engine) TakeBack(id state.GroupID, back *objstore.Store, flip func()) (used bool, err error) {
	g := e.group(id)
	var b wire.Batch
	defer b.End()
	g.mu.Lock()
	defer g.mu.Unlock()
	open := g.open()
	switch {
	case g.agree != nil && g.leading == nil && g.following == nil && !g.needed(g.node()):
		if open && (g.local.store == back || g.local.store.Err() != nil) {
			g.forget()
		}
		return false, nil
	case open && g.local.store == back:
		return true, nil
	case g.agree == nil || g.local.state == ending || g.local.move != nil:
		return false, ErrBusy
	case open && g.local.store.Err() == nil && g.log.last > 0 && g.local.state == whole:
		return false, nil
	case open && g.local.store.Err() == nil && g.outlasts(back):
		return false, nil
	}
	// the resync under way begins anew, with this copy: what it sent so far is on the other
	// disk
	if g.local.syncing() && g.local.source != nil {
		if err := back.Group(objstore.GroupID(id)).SetSyncing(); err != nil {
			return false, err
		}
	}
	first := g.leading.takesOver()
	g.stepDown(&b)
	if open && g.local.store.Err() == nil {
		g.outdate("that a returned drive has too")
	} else {
		g.forget()
	}
	flip()
	g.local.state, g.local.source = whole, nil
	if g.open() && first {
		g.lead(&b)
	}
	g.stir()
	return true, nil
}

// outlasts reports whether our copy is newer than the one on a returned drive, although it counts
// as a mixture. It came back earlier, and it was not known which of the two drives had failed last
// (D2). While the set names this node, its copy gets no entries of a resync. mu is held.
func (g *group) outlasts(back *objstore.Store) bool {
	id := objstore.GroupID(g.id)
	return namesNode(g.agree.InSync, g.node()) && !g.local.data.Disowned() && back.Holds(id) &&
		numbering.Newer(wire.Number(g.local.data.Last()), wire.Number(back.Group(id).Last()))
}

// rehomeIfForced takes another disk when an administrator's word has the group go on, once for each
// such word. mu is held.
func (g *group) rehomeIfForced() {
	if g.forced() && g.local.forced != g.agree.Forced {
		g.local.forced = g.agree.Forced
		g.leave()
	}
}

// forced says that the primary has its role by an administrator's word. mu is held.
func (g *group) forced() bool { return g.agree.Forced != 0 && g.agree.Forced == g.agree.Granted }

// noCopy says that our drive has failed while we serve, and that no member can take over. mu is
// held.
func (l *leading) noCopy() bool {
	invariant.Held(&l.mu)
	// One that is in service is given the group, whether it answered us or not.
	mayLead := func(m *member) bool { return m.inSync() && (!m.suspected() || l.e.agreed().InService(m.Member)) }
	return l.local.hasFailed() && !l.agree.Lost() && !slices.ContainsFunc(l.members, mayLead)
}

// lostPause is how long members that have lost their copies are left alone before they are asked
// again.
const lostPause = time.Second

// askLost asks members again that had no copy or no working disk: one may have come back. mu is
// held.
func (t *takingOver) askLost(l *leading, now time.Time) {
	invariant.Held(&l.mu)
	if now.Sub(t.askedLost) < lostPause {
		return
	}
	if d, _ := t.decide(l); !d.SeeksDrives {
		return
	}
	t.askedLost = now
	for m, pos := range t.positions {
		if pos.Lost {
			delete(t.positions, m)
			delete(t.asked, m)
		}
	}
	l.setMembers() // with those that were skipped
	maps.DeleteFunc(t.asked, func(m *member, _ *wire.Conn) bool { return t.failed[m.Member] })
}
