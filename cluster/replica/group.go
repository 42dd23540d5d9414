package replica

import (
	"log/slog"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// group is one placement group on this node.
type group struct {
	e  *Engine
	id state.GroupID

	backlog backlog // has its own lock

	mu        sync.Mutex // guards what follows
	agree     *state.Group
	fence     uint64 // the highest term known: messages of a lower one change nothing (invariant 6)
	log       log
	local     localCopy
	outdated  []*outdatedCopy // on other drives than local; they wait for their deletion
	done      doneChanges     // of shared VDIs, so that none is done twice
	leading   *leading        // nil: we are not the primary
	following *following      // nil: we are not a secondary
	fetching  []*wire.Request // a goroutine has them, and waits for disks
	stirred   bool            // something may wait: it is in Engine.due
	placeless bool            // we are the primary, but had no drive with room for the group
	givenUp   bool            // by agree, this node needs no copy (R21)
	rejoined  []state.Member  // see noteRejoined

	watcher func(*objstore.Entry) // see Tenure.Watch; nil: none
	seal    seal                  // see Tenure.Seal
	checked checked               // invariants.go
}

func newGroup(e *Engine, id state.GroupID) *group {
	return &group{e: e, id: id}
}

// open gives the group its place on disk. mu is held.
func (g *group) open() bool {
	invariant.Held(&g.mu)
	if g.local.data != nil {
		return true
	}
	store := g.e.cfg.Store(g.id)
	if store == nil || store.Dropping(objstore.GroupID(g.id)) || !g.local.open(store, objstore.GroupID(g.id), g.mayBeLost) {
		return false
	}
	g.forgetOutdated(store) // it is the group's copy again
	g.offerFormer()
	g.log.restart(g.local.data.Last().LSN)
	return true
}

// mayBeLost reports whether a group that is opened with nothing, or with a mixture, may have had a
// copy that this node has lost. One that began with this incarnation has not. mu is held.
func (g *group) mayBeLost() bool {
	isNew := g.agree != nil && g.agree.Resumes == 0 && isMember(g.agree.InSync, g.e.self()) && !g.local.data.Syncing()
	return !isNew && g.e.cfg.LostDisk != nil && g.e.cfg.LostDisk()
}

// awaitsRemoval reports that open fails only until the drive has deleted an earlier copy. Nothing
// may wait for that while it holds mu (R29). mu is held.
func (g *group) awaitsRemoval() bool {
	if g.local.data != nil {
		return false
	}
	store := g.e.cfg.Store(g.id)
	return store != nil && store.Dropping(objstore.GroupID(g.id))
}

// update takes a newer agreed state of the group and is the one place where the role follows from
// it.
func (g *group) update(sg *state.Group, b *wire.Batch) {
	self := g.e.self()
	g.mu.Lock()
	defer g.mu.Unlock()
	if invariant.On {
		defer g.checkState()
	}
	g.stir()
	g.reviewClaim(sg)
	g.agree, g.placeless, g.givenUp = sg, false, false
	g.noteRejoined()
	g.takeDisputing(b)
	switch {
	case sg.Term < g.fence: // somebody told us of a later term than our map holds yet
		g.stepDown(b)
		g.open()
	case sg.Primary == self && self.Inc != 0:
		g.fence = sg.Term
		if g.leading != nil && g.leading.granted != sg.Granted {
			g.stepDown(b)
		}
		g.rehomeIfForced()
		if g.placeless = !g.open(); g.placeless {
			return
		}
		switch l := g.leading; {
		case l.serves():
			l.goOn(b)
		case l.takesOver() && l.term == sg.Term:
			l.takeover.step(l, b)
		default: // a takeover begins again when the set changes
			g.stepDown(b)
			g.lead(b)
		}
	case g.needed(self.Node):
		g.fence = sg.Term
		g.follow(b)
		if isMember(sg.InSync, self) {
			g.rehomeIfForced()
		}
		// the primary may have nothing else to send, and waits
		if g.following.held && g.local.store != nil {
			g.ack(b)
		}
	default:
		g.fence = sg.Term
		g.idle(b)
		g.giveUp()
	}
}

// needed says whether this node must keep its copy (R21). An older incarnation in the set, or an
// older copy, may be all that is left of the group. A replica that was brought up to date in this
// term may join at any moment, even if it is no target any more. mu is held.
func (g *group) needed(self state.NodeID) bool {
	sg := g.agree
	return isTarget(sg.Target, self) || namesNode(sg.InSync, self) || namesNode(sg.Back, self) ||
		sg.KeepsOld(self) || sg.Primary.Node == state.NoNode || sg.Term < g.local.keepUntil
}

func isMember(list []state.Member, m state.Member) bool {
	for _, x := range list {
		if x == m {
			return true
		}
	}
	return false
}

func namesNode(list []state.Member, id state.NodeID) bool {
	for _, x := range list {
		if x.Node == id {
			return true
		}
	}
	return false
}

func isTarget(list []state.NodeID, id state.NodeID) bool {
	for _, x := range list {
		if x == id {
			return true
		}
	}
	return false
}

// stepDown ends our grant, if we have one. mu is held.
func (g *group) stepDown(b *wire.Batch) {
	if g.leading != nil {
		g.leading.end(b)
		g.leading, g.following = nil, &following{}
	}
}

// role says what this node is for the group; doc.go draws what may follow what. mu is held.
func (g *group) role() string {
	invariant.Held(&g.mu)
	switch {
	case g.leading.takesOver():
		return "activating"
	case g.leading != nil:
		return "serving"
	case g.following != nil:
		return "secondary"
	}
	return "idle"
}

// follow makes us a secondary. mu is held.
func (g *group) follow(b *wire.Batch) {
	g.stepDown(b)
	if g.following == nil {
		g.following = &following{}
	}
}

// idle leaves us without a part in the group. mu is held.
func (g *group) idle(b *wire.Batch) {
	g.stepDown(b)
	g.following = nil
}

// giveUp lets go of our copy of a group that others keep now (R21): at this very term we are
// neither in sync nor a target. mu is held, as it is for the deletion. So a later resync of us
// finds all of the copy, or none.
func (g *group) giveUp() {
	g.givenUp = true
	if g.local.data == nil {
		if store := g.e.cfg.Store(g.id); store == nil || !store.Holds(objstore.GroupID(g.id)) || g.hasOutdated(store) {
			return
		}
	}
	if !g.open() {
		return
	}
	g.e.log.summed(slog.LevelDebug, "deleting copies that have moved to other nodes")
	g.outdate("that have moved to other nodes")
}

// drop deletes our copy. which describes such groups for the event log. mu is held.
func (g *group) drop(which string) {
	invariant.Held(&g.mu)
	if g.log.last > 0 { // otherwise it is empty
		g.e.cfg.Events.Count(events.Cleanup, "deleted its copies of placement groups "+which, 1)
	}
	g.local.dropIncoming()
	if err := g.local.store.DropGroup(objstore.GroupID(g.id)); err != nil {
		g.e.log.Error("cannot delete a group's copy", "group", g.id, "error", err, "next", "see `sheep node disk list`")
	}
	g.forget()
}

// forget lets go of our copy, and of entries that somebody else answers for now. mu is held.
func (g *group) forget() {
	g.local.close()
	g.log.restart(0)
	g.done = nil
}

// tick looks after what waits: of the groups that were stirred, or seldom of all.
func (g *group) tick(now time.Time, seldom bool, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if seldom {
		g.done.forgetEnded(g.e.agreed())
	} else {
		g.stirred = false
	}
	if g.placeless && g.agree.Term == g.fence && g.open() {
		g.placeless = false
		g.stepDown(b)
		g.lead(b)
	}
	// A late message of the primary has opened the copy again.
	if seldom && g.givenUp && g.local.data != nil && g.agree.Term == g.fence && !g.needed(g.node()) {
		g.idle(b)
		g.giveUp()
	}
	if g.following != nil && seldom {
		g.tellFailed(b)
	}
	// its primary gave it up
	if seldom && g.local.incoming != nil && !g.local.syncing() && now.Sub(g.local.restored) > callLimit {
		g.local.dropIncoming()
	}
	if g.leading != nil {
		g.leading.tick(now, seldom, b)
	}
	if invariant.On {
		g.checkState()
	}
}
