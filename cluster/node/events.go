package node

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Events is the node's event log; nil without Config.Events.
func (n *Node) Events() *events.Log { return n.events }

// openEvents opens the log before the drives, so that it has what happens to them at the start.
func (n *Node) openEvents(d *dir) {
	if !n.cfg.Events {
		return
	}
	fsys := n.cfg.Store.FS
	if fsys == nil {
		fsys = vfs.OS{}
	}
	n.events = events.Open(fsys, filepath.Join(n.cfg.Dirs[0], "events"), n.cfg.addr(), n.log)
	n.events.BeginRun()
	d.events = n.events
	if d.get().Format >= state.OldestLevel {
		n.events.Persist()
	}
}

// recordCommand is the value for consensus.Config.Applied.
func (n *Node) recordCommand() func(before, after *state.Map, encoded []byte) {
	if n.events == nil {
		return nil
	}
	return func(before, after *state.Map, encoded []byte) {
		if !after.Served() {
			return
		}
		n.events.Persist()
		if c, err := state.DecodeCommand(encoded); err == nil { // it was decoded before
			n.events.Record(events.Describe(before, after, c))
			n.events.ForgetRequesters(after)
		}
	}
}

// recordDrives notes how the node's list of drives has changed.
func recordDrives(log *events.Log, before, after *identity) {
	if len(before.Disks)+len(before.Gone) == 0 {
		return // the drives that a node begins with are part of its joining
	}
	find := func(list []knownDisk, k knownDisk) int {
		return slices.IndexFunc(list, func(o knownDisk) bool { return o.UUID == k.UUID })
	}
	for _, k := range after.Disks {
		if i := find(before.Disks, k); i < 0 {
			log.Note(events.Entry{Kind: events.Change, Operation: "driveAdded", Text: "added the drive " + k.Dir})
		} else if k.State == DiskFailed && before.Disks[i].State != DiskFailed {
			log.Note(events.Entry{Kind: events.Change, Operation: "driveFailed", Warning: true, Text: fmt.Sprintf("put the failed drive %s in quarantine: %s", k.Dir, k.Why)})
		} else if was := before.Disks[i].State; (was == DiskFailed || was == DiskMissing) && k.State != DiskFailed && k.State != DiskMissing {
			log.Note(events.Entry{Kind: events.Change, Operation: "driveReturned", Text: fmt.Sprintf("took the %s drive %s back", was, k.Dir)})
		}
	}
	for _, k := range before.Disks {
		if find(after.Disks, k) < 0 {
			log.Note(events.Entry{Kind: events.Deletion, Operation: "driveRemoved", Text: "removed the drive " + k.Dir})
		}
	}
}

// recordSwitch notes that the node moves to the other side of a rescue.
func recordSwitch(log *events.Log, next *raftSwitch, diverged bool) {
	e := events.Entry{Kind: events.Deletion, Operation: "rescue", Warning: true, Text: "moved to the rescued cluster"}
	if next.Back != nil {
		e.Operation, e.Text = "undoRescue", "returned to the cluster from before the rescue, and gave up what was written since"
	} else if diverged {
		e.Text += ", and gave up its copies from the old one"
	}
	log.Note(e)
}
