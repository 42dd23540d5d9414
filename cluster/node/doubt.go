package node

import (
	"fmt"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A store that may lack flushed writes is in doubt (store rule 35). Its copies count as lost, like
// those of a failed drive, but it stays in use and is resynced (R39).

// inDoubt reports whether a store of the node is.
func (s *stores) inDoubt() bool { return slices.ContainsFunc(s.all(), (*objstore.Store).InDoubt) }

func (d *disk) inDoubt() bool { return d.store != nil && d.store.InDoubt() }

// errInDoubt keeps a drive: without it, nothing would say that the node's copies are incomplete.
var errInDoubt = fmt.Errorf("its files are damaged, and some of its copies are not replaced yet: see `sheep status`: %w", syscall.EBUSY)

// endDoubt ends the doubt once the map names no lost copy of this node, as a member or as an older
// copy, which a force would trust. The lease shows that the map is recent enough to tell.
func (ds *disks) endDoubt() {
	if !ds.stores.inDoubt() || !ds.leased() {
		return
	}
	ds.stores.opMu.Lock() // no drive is being taken back
	defer ds.stores.opMu.Unlock()
	needed := ds.engine.LostGroups() > 0 || len(ds.engine.LacksOld()) > 0
	if ds.removeOrphans(); needed {
		return
	}
	for _, d := range ds.stores.disks() {
		if d.inDoubt() {
			d.store.EndDoubt()
			ds.stores.self.events.Note(events.Entry{Kind: events.Cleanup, Warning: true,
				Text: "found the files in " + d.Dir + " incomplete; no placement group relies on them any more"})
		}
	}
	ds.engine.DrivesBack() // no copy counts as lost any more, as after a restart
}

// removeOrphans frees the files that a damaged catalog has forgotten, if their space is needed.
// Their group must be served from a healthy copy: it has all its copies, or waits for that space.
func (ds *disks) removeOrphans() {
	m, lacks, waits := ds.Map(), ds.engine.Lacks(), map[state.GroupID]bool{}
	for _, s := range ds.engine.Shortages() {
		waits[s.Group] = true
	}
	replaced := func(id objstore.GroupID) bool {
		g := m.Group(state.GroupID(id))
		return g != nil && !slices.Contains(lacks, g.ID) && (m.HasAllCopies(g) || waits[g.ID] && m.InService(g.Primary) && !g.Lost())
	}
	for _, d := range ds.stores.disks() {
		if d.inDoubt() && (len(waits) > 0 || d.store.Space().NearFull) {
			d.store.RemoveOrphans(replaced)
		}
	}
}
