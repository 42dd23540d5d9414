package health

import (
	"fmt"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// This file words the advice that can destroy data, and that no [Try] can check: it is given where
// there is no view of the cluster, as at a node's start, or about a directory that is not part of
// the cluster. Each text names the way without loss first, and says what the other way destroys.
// Everything else refers to the status with SeeStatus. A test in tests/repo refuses such advice in
// other packages.

// SeeStatus refers to the remedies of the status, which were tried.
const SeeStatus = "`sheep status --all` shows the remedies"

// Advice about drives.
const (
	ForOnlyCopies = "mount or repair the drive, or start the nodes with their other copies; " +
		"if that is impossible, " + SeeStatus
	// ReplaceDrive is for a drive that still works. Its data moves, so nothing is lost.
	ReplaceDrive = "with `sheep node disk add` and `sheep node disk remove`"
	ForSlowDrive = "check the drive (`dmesg`, `smartctl`) and what else uses it; replace it " + ReplaceDrive
)

// ForRemovedDrive is the advice for a directory with a drive that was removed from its node.
func ForRemovedDrive(dir string) string {
	return "keep it while the cluster lacks any data, which `sheep disk export` can read from it; " +
		"to use it again, destroy its copies with " + eraseStore(dir) + ", and run `sheep node disk add " + Quote(dir) + "`"
}

// ForCopiedDrive is the advice for a directory with a copy of one of its node's drives.
func ForCopiedDrive(dir string) string {
	return "keep it while the cluster lacks any data; to use it as a new drive, first destroy the copy with " + eraseStore(dir)
}

// eraseStore is the command that deletes a drive's store. It spares the folder epoch, which in a
// first directory has the node's identity, its keys and raft's log.
func eraseStore(dir string) string {
	return "`(cd " + Quote(dir) + " && rm -rf identity catalog journal obj shards reserve reach)`"
}

// ForMissingDrive is the advice for the directory of a drive that is missing.
func ForMissingDrive(id string) string {
	return "mount it, and it is used again; if it is permanently lost, first give up its copies with `sheep node disk remove " + id + "`"
}

// ForVacatedDirectory is the advice for an empty directory that has held a drive. failed says that
// the node still counts that drive as its own.
func ForVacatedDirectory(dir string, failed bool) string {
	next := "mount a drive there, and run `sheep node disk add " + dir + "`"
	if failed {
		return "run `sheep node disk remove " + dir + "` for the failed drive; then " + next
	}
	return next
}

// ForDamagedDirectory is the advice for a directory of a stopped node that fails its check.
func ForDamagedDirectory(dir string) string {
	return fmt.Sprintf("If the node refuses to start on %s: put an empty directory in its place, and keep the node's other drives. "+
		"If it is the node's first directory, start the node with --replace and name them all.", dir)
}

// Advice about nodes that cannot start or join.
const (
	ForClonedNode = "stop the node on the copy, and start it on another, empty directory; keep the copy until the cluster is healthy"
	ForNewAtOld   = "If that ran on this machine, its first directory is not mounted: drain this new node " +
		"and `sheep node rm` it, stop it, mount the directory and start again. If it is lost, start with --replace and the drives that are left"
	ForNoDrives = "mount the drives that are left, and name them after the first directory. " +
		"If none is left, start a new node in an empty directory without --replace, and give up the old one's copies with `sheep node rm`"
	ForForeignFiles = "mount this node's own drive there, or put back the files that were overwritten. " + ForNewNode
	ForNewNode      = "If that is impossible, keep the directory, start a new node in an empty one, and give up the old one's copies with `sheep node rm`"
	ForRemovedNode  = "keep it while the cluster lacks any data, " +
		"which `sheep disk export` can read from it, and start a new node in other, empty directories, without --replace"
	ForRescuedDrives = "With its first directory, the node returns by " +
		"`sheep cluster rescue --undo`. Otherwise save what you need with `sheep disk export`, and start a new node in other, empty directories"
	ForNoLog = "start the other nodes; " +
		"if they or their logs are lost, run `sheep cluster rescue` on a node that has its log, which gives up what only they know"
)

// ForPredecessor is the advice for a new machine with the name or address of a node that is down.
func ForPredecessor(id state.NodeID) string {
	return "If that node's drives still work, set this machine up with them. If they are lost, give up its copies with " + removals([]state.NodeID{id})
}

// ForUsedMachine is the advice for an old node that is in the way of a setup. The commands erase
// it.
func ForUsedMachine(commands []string) string {
	return "If you still need any of its data, first save that with sheep disk export. " +
		"To destroy the data and start over, run `" + strings.Join(commands, " && ") + "`"
}

// Advice about the whole cluster.
const (
	StartOver       = "to start over, export the VDIs that you need, then stop all nodes and empty their directories, which destroys all data"
	ForNeededShards = "keep it running until `sheep status --all` shows no missing shards; " +
		"if it is lost, `sheep cluster recover force` lists the data that is lost with it"
)

// AfterForce is the advice for the nodes that a forced recovery has continued without.
func AfterForce(lost []state.NodeID) string {
	return "Keep the drives of the lost nodes: `sheep disk export` may still read what was given up.\n" +
		"Remove nodes that will never return, so that their copies are rebuilt at once: " + removals(lost) + "."
}

// AfterRescue is the advice for the nodes that a rescue has continued without, in two lines.
// waiting counts the groups that have no current data without them.
func AfterRescue(lost []state.NodeID, waiting int) string {
	if waiting > 0 { // a removal would be refused
		return fmt.Sprintf("%d groups wait for the lost nodes, which have their only current data. If none can return,\n"+
			"  `sheep cluster recover force` lists what is lost, and continues without it.", waiting)
	}
	return "Add new nodes in place of those that never return, then remove these: " + removals(lost) + ".\n" +
		"  A removed node cannot return with its data."
}

func removals(nodes []state.NodeID) string {
	var list []string
	for _, id := range nodes {
		list = append(list, fmt.Sprintf("`sheep node rm %d`", id))
	}
	return strings.Join(list, ", ")
}
