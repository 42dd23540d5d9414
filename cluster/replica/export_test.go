package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// What tests of whole clusters (package replica_test) look at beyond what the product shows.

// SayWaits is what each tick does for the log: it returns when something was said last.
func (e *Engine) SayWaits(said time.Time) time.Time { return e.sayWaits(said, time.Now()) }

// FailResyncs has the resyncs of a group's replicas fail.
func (e *Engine) FailResyncs(id state.GroupID) {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.leading == nil {
		return
	}
	for _, m := range g.leading.members {
		if m.joiner != nil {
			m.joiner.fail(errors.New("test"))
		}
	}
}

// Remembers is how many changes of a session to a shared disk the group knows to be done.
func (e *Engine) Remembers(id state.GroupID, sess uint64) int {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	if s := g.done[sess]; s != nil {
		return len(s.done)
	}
	return 0
}

// HoldReaders has reads that must wait for the first drive wait until release.
func (e *Engine) HoldReaders() (release func()) {
	readers := e.disks.loader(e.cfg.Stores()[0]).readers.places
	for range cap(readers) {
		readers <- struct{}{}
	}
	return func() {
		for range cap(readers) {
			<-readers
		}
	}
}

// Sealed says that the group moves to another disk and takes no entry.
func (e *Engine) Sealed(id state.GroupID) bool {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.local.move != nil && g.local.move.paused
}

// Suspects says that a replica that should leave the set is still in it.
func (e *Engine) Suspects(id state.GroupID) bool {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.leading.serves() && g.leading.stalled()
}

// NamesGone says that the group was taken over without a member that its set still names.
func (e *Engine) NamesGone(id state.GroupID) bool {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.leading != nil && g.leading.namesGone && g.leading.low()
}

// Ending says that the group is being brought up to date, and all of it is there but not durable.
func (e *Engine) Ending(id state.GroupID) bool {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.local.state == ending
}

// Syncing says that the group takes itself for one that is being brought up to date.
func (e *Engine) Syncing(id state.GroupID) bool {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.local.syncing()
}

// Stirred is how many groups the next tick looks at. Those that are in the list twice, or without
// saying so, are a fault.
func (e *Engine) Stirred() (int, error) {
	e.due.mu.Lock()
	list := slices.Clone(e.due.stirred)
	e.due.mu.Unlock()
	seen := map[*group]bool{}
	for _, g := range list {
		g.mu.Lock()
		ok := g.stirred && !seen[g]
		g.mu.Unlock()
		if seen[g] = true; !ok {
			return 0, fmt.Errorf("group %d is in the list of the stirred twice, or by mistake", g.id)
		}
	}
	return len(list), nil
}

// ShortParts has objects copied and compared in parts of so many blocks, until restore.
func ShortParts(blocks int) (restore func()) {
	copied, checked := copyPart, checkPart
	copyPart, checkPart = blocks, blocks
	return func() { copyPart, checkPart = copied, checked }
}

const (
	MovesBeside  = movesBeside
	ScanInterval = scanInterval
)

// Resyncs is how many replicas are brought up to date by this node, and Copies how many of them get
// objects.
func (e *Engine) Resyncs() int { return len(e.resyncer.slots) }

func (e *Engine) Copies() int {
	e.resyncer.copiers.mu.Lock()
	defer e.resyncer.copiers.mu.Unlock()
	return e.resyncer.copiers.busy
}

// RepairAround fetches a good copy of a block, calls between, and then numbers that copy.
func (e *Engine) RepairAround(id state.GroupID, bad *objstore.BlockError, between func()) error {
	l := e.group(id).served()
	defer l.healer.beginRepair(bad)()
	data, was, err := l.healer.goodCopy(bad)
	if err != nil {
		return err
	}
	between()
	return l.healer.rewrite(bad, was, data)
}

// Believe replaces the map in use by a wrong one of the same index, as bad memory could.
func (e *Engine) Believe(wrong *state.Map) {
	old := e.inUse.view()
	wrong.Index = old.m.Index
	e.inUse.cur.Store(newView(wrong, old))
}

// LanesUsed is how many connections this node has to others, as a primary.
func (e *Engine) LanesUsed() (n int) {
	for _, p := range e.peers.all() {
		for _, lane := range p.lanes {
			if lane.current() != nil {
				n++
			}
		}
	}
	return n
}

// SpreadOverAllLanes has small requests use all lanes, as after reports of saturated readers.
func (e *Engine) SpreadOverAllLanes() {
	for range e.lanes {
		for _, p := range e.peers.all() {
			p.spread.Widen(e.lanes)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// SmallLanesUsed is LanesUsed without those for bulk data.
func (e *Engine) SmallLanesUsed() (n int) {
	for _, p := range e.peers.all() {
		for _, lane := range p.lanes[:e.lanes] {
			if lane.current() != nil {
				n++
			}
		}
	}
	return n
}
