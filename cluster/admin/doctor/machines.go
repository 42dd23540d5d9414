package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	// Seconds. A hard disk needs up to two revolutions, 17 ms at 7,200 rpm.
	syncWarning, syncProblem = 0.03, 0.5
	// A node keeps up to a third of its limit open for objects. The rest is for connections.
	openFilesWarning = 65536
)

func (e *examiner) driveSync() string {
	const next = "check its load and `smartctl -a`; an SSD with power-loss protection syncs fastest"
	slowest := -1.0
	for n, x := range e.examined {
		for _, d := range x.Drives {
			switch {
			case d.Fault != "":
				e.found(problem, "check the drive and `dmesg`", "drive %s of %s: %s", d.Path, n.Title(), d.Fault)
			case d.Sync == nil:
			case *d.Sync >= syncProblem:
				e.found(problem, next, "drive %s of %s takes %s to sync a block", d.Path, n.Title(), span(*d.Sync))
			case n.VNodes == 0: // no guest waits for the memory card of a witness
			case *d.Sync >= syncWarning:
				e.found(warning, next, "drive %s of %s takes %s to sync a block", d.Path, n.Title(), span(*d.Sync))
			default:
				slowest = max(slowest, *d.Sync)
			}
		}
	}
	for _, d := range e.Status.SlowDrives {
		e.found(warning, next, "%s", d.Text())
	}
	if slowest < 0 {
		return notMeasured
	}
	return "at most " + span(slowest)
}

// flaw is what speaks against a file system or a mount option.
type flaw struct {
	severity manage.Severity
	why      string
}

// affects spares a witness, which stores no data, all but the flaws that would lose its votes.
func (f flaw) affects(n *manage.Node) bool { return n.VNodes > 0 || f.severity == problem }

var (
	volatile    = flaw{problem, "loses all data at a reboot"}
	remote      = flaw{warning, "is not a local drive, so copies may fail together"}
	copyOnWrite = flaw{note, "copies on write, so objects fragment"}
	noFlush     = flaw{problem, "lets a power failure lose flushed writes"}

	fileSystemFlaws = map[string]flaw{
		"tmpfs": volatile, "ramfs": volatile,
		"nfs": remote, "nfs4": remote, "cifs": remote, "smb3": remote, "9p": remote, "ceph": remote, "virtiofs": remote,
		"btrfs": copyOnWrite, "zfs": copyOnWrite,
		"overlay": {warning, "is discarded with its container"},
		"fuse":    {warning, "may not make flushed writes durable"},
		"ext2":    {warning, "has no journal"},
	}
	optionFlaws = map[string]flaw{
		"nobarrier": noFlush, "barrier=0": noFlush, "volatile": noFlush, "fsync=volatile": noFlush,
		"ro":             {problem, "prevents all writes"},
		"data=writeback": {warning, "can expose old contents after a power failure"},
		"data=journal":   {warning, "writes all data twice"},
		"sync":           {warning, "makes every write wait for the drive"},
	}
)

// Matters reports whether a check looks at a mount option. Others may hold names of users and
// servers, and are not collected.
func Matters(option string) bool { return optionFlaws[option].why != "" }

// LosesWrites says why a power failure can lose the flushed writes of a drive, and how to repair
// that. Both are "" if nothing is known against the drive.
func LosesWrites(d manage.DriveProbe) (why, remedy string) {
	if fileSystemFlaws[d.FileSystem] == volatile {
		return fmt.Sprintf("is on %s, which %s", d.FileSystem, volatile.why), "use ext4 or XFS"
	}
	if d.NeedsJournal {
		return fmt.Sprintf("is on %s without a journal, which %s", d.FileSystem, noFlush.why), addJournal(d)
	}
	for _, option := range d.Options {
		if optionFlaws[option] == noFlush {
			return fmt.Sprintf("is mounted with %s, which %s", option, noFlush.why), remount(d, option)
		}
	}
	return "", ""
}

func addJournal(d manage.DriveProbe) string {
	return "unmount " + d.MountPoint + ", and add a journal with `tune2fs -j DEVICE`"
}

func remount(d manage.DriveProbe, option string) string {
	return fmt.Sprintf("mount %s without %s, and correct /etc/fstab", d.MountPoint, option)
}

func (e *examiner) fileSystems() string {
	const move = "move its data to ext4 or XFS on a drive of its own, " + health.ReplaceDrive
	types := map[string]bool{}
	for n, x := range e.examined {
		for _, d := range x.Drives {
			if d.FileSystem == "" {
				continue
			}
			types[d.FileSystem] = true
			family, _, _ := strings.Cut(d.FileSystem, ".")
			if f, ok := fileSystemFlaws[family]; ok && f.affects(n) {
				e.found(f.severity, move, "drive %s of %s is on %s, which %s", d.Path, n.Title(), d.FileSystem, f.why)
			} else if d.MountPoint == "/" && n.VNodes > 0 {
				e.found(note, move, "drive %s of %s is on the root file system, which guests can fill", d.Path, n.Title())
			}
			if d.NeedsJournal {
				e.found(noFlush.severity, "stop the node, "+addJournal(d),
					"drive %s of %s is on %s without a journal, which %s", d.Path, n.Title(), d.FileSystem, noFlush.why)
			}
			for _, option := range d.Options {
				if f, ok := optionFlaws[option]; ok && f.affects(n) {
					e.found(f.severity, remount(d, option),
						"drive %s of %s is mounted with %s, which %s", d.Path, n.Title(), option, f.why)
				}
			}
		}
	}
	e.sharedFileSystems()
	if len(types) == 0 {
		return notMeasured
	}
	return list(slices.Sorted(maps.Keys(types))) + ", with safe mount options"
}

// sharedFileSystems finds drives that fail together, because one of them was never mounted.
func (e *examiner) sharedFileSystems() {
	drives := map[string][]string{}
	for i := range e.Nodes {
		if n := &e.Nodes[i]; n.Self != nil && n.VNodes > 0 {
			for _, d := range n.Self.Disks {
				drives[d.FileSystem] = append(drives[d.FileSystem], d.Path+" of "+n.Title())
			}
		}
	}
	delete(drives, "")
	for _, id := range slices.Sorted(maps.Keys(drives)) {
		if len(drives[id]) > 1 {
			e.found(warning, "give each directory a drive of its own, and check that it is mounted",
				"these drives are on one file system, so they fill and fail together: %s", list(drives[id]))
		}
	}
}

// openBackups reports what no program of ours changes: the access to a directory of backups.
func (e *examiner) openBackups() {
	for n, x := range e.examined {
		for _, dir := range x.OpenBackups {
			e.openBackup(n.Title(), dir)
		}
	}
}

func (e *examiner) openBackup(machine string, dir manage.OpenBackups) {
	next := "on that machine, run `chmod o= " + state.Quote(dir.Path) + "`"
	if dir.SMB { // where chmod has no effect
		next = "on that machine, mount the share with the option dir_mode=0700"
	}
	if dir.Data {
		e.found(warning, next, "all users of %s can read the backups in %s", machine, dir.Path)
	} else {
		e.found(note, next, "all users of %s can list %s, but not read the backups in it", machine, dir.Path)
	}
}

// AddOpenBackups adds the open directories of a machine that may have no node to a report. It
// leaves out those that a node has reported.
func AddOpenBackups(report *manage.DoctorReport, machine string, dirs []manage.OpenBackups) {
	i := slices.IndexFunc(report.Checks, func(c manage.DoctorCheck) bool { return c.Name == Backups })
	for _, dir := range dirs {
		if i < 0 || slices.ContainsFunc(report.Nodes, func(x manage.Examination) bool { return slices.Contains(x.OpenBackups, dir) }) {
			continue
		}
		e := &examiner{Facts: new(Facts), result: report.Checks[i]}
		e.openBackup(machine, dir)
		e.result.Summary = ""
		report.Checks[i], report.OK = e.result, report.OK && !e.result.Severity.Exceeds(note)
	}
}

// sharedNames finds what a join cannot refuse: the machines of an open cluster, and renamed ones.
func (e *examiner) sharedNames() {
	first := map[string]*state.Node{}
	for _, n := range e.Map.Nodes {
		switch name := strings.ToLower(n.Name); {
		case name == "" || n.Removed || !n.Up:
		case first[name] == nil:
			first[name] = n
		case first[name].Boot != n.Boot:
			e.found(warning, "rename one with `hostnamectl set-hostname NAME` while it has no guests, change its node's --name if it has one, and restart that node",
				"the machines of nodes %d and %d are both named %s, so migrations and power-offs may confuse them", first[name].ID, n.ID, n.Name)
		}
	}
}

func (e *examiner) openFiles() string {
	var limits []uint64
	for n, x := range e.examined {
		if x.OpenFiles == 0 {
			continue
		}
		if limits = append(limits, x.OpenFiles); x.OpenFiles < openFilesWarning {
			e.found(warning, "raise `ulimit -Hn` where it starts, and restart it. The package's unit has LimitNOFILE=1048576, unless a container allows less",
				"%s may open only %d files, so it keeps reopening objects and may refuse clients", n.Title(), x.OpenFiles)
		}
	}
	if len(limits) == 0 {
		return notMeasured
	}
	return fmt.Sprintf("the limit is at least %d", slices.Min(limits))
}
