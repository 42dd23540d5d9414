package setup

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
)

// furtherDirs and a number are the directory of each drive but the first.
const furtherDirs = "/mnt/sheepdog"

const seeReplace = "see \"The first directory is lost\" in the manual's page on nodes and drives"

func examineAll(ctx context.Context, paths []string) ([]*Drive, error) {
	drives := []*Drive{}
	for _, path := range paths {
		path, err := filepath.Abs(path)
		if err != nil {
			return nil, err
		}
		d, err := examine(ctx, path)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(drives, d.overlaps); i >= 0 {
			return nil, fmt.Errorf("%s and %s are the same drive, or one is a copy of the other", drives[i].Path, path)
		}
		drives = append(drives, d)
	}
	return drives, nil
}

// planDrives gives each drive its directory. That of dataDir comes first.
func planDrives(drives []*Drive) error {
	table, err := readFstab()
	if err != nil {
		return err
	}
	if len(drives) > 0 && hasStrayNode() {
		return fmt.Errorf("%s has the files of a node that was started without a drive. It never had a cluster, "+
			"so they hold no VDI: put them aside with `systemctl stop sheep && mv -T --backup=numbered %[1]s %[1]s.old`", dataDir)
	}
	return arrange(drives, table, isVacant)
}

// hasStrayNode reports whether a node has been started on the system disk, and has got no further.
func hasStrayNode() bool {
	c, err := readContents(dataDir)
	return err == nil && c.node != nil && c.cluster() == "" && c.store == "" && !isMountPoint(dataDir)
}

func (d *Drive) overlaps(other *Drive) bool {
	return d.dev == other.dev || d.uuid != "" && d.uuid == other.uuid
}

// isVacant reports whether a mount at the directory would hide nothing.
func isVacant(dir string) bool {
	c, err := readContents(dir)
	return err == nil && c.empty && !isMountPoint(dir)
}

// names reports whether the source of a line in fstab is this drive.
func (d *Drive) names(source string) bool {
	var st syscall.Stat_t
	if tag, value, ok := strings.Cut(source, "="); ok {
		if tag == "UUID" {
			return d.uuid != "" && strings.EqualFold(value, d.uuid)
		}
		source = "/dev/disk/by-" + strings.ToLower(tag) + "/" + value
	}
	return syscall.Stat(source, &st) == nil && st.Mode&syscall.S_IFMT == syscall.S_IFBLK && uint64(st.Rdev) == d.dev
}

// arrange sorts the drives and sets their directories. A drive stays where it is mounted, where its
// node had it, or where fstab has it. The others get new directories.
func arrange(drives []*Drive, table fstab, vacant func(dir string) bool) error {
	if len(drives) == 0 {
		return nil
	}
	for _, d := range drives {
		for source, dir := range table.entries {
			if d.Dir == "" && d.names(source) {
				d.Dir = dir
			}
		}
		if d.Dir == "" && d.holds.node != nil {
			d.Dir = dataDir
		}
		if d.Dir != dataDir && (d.holds.node != nil || d.Step == Format && d.Dir != "") {
			return fmt.Errorf("%s has %s at %s: delete that line, or check the drive's name", fstabFile, d.Path, d.Dir)
		}
	}
	if i := slices.IndexFunc(drives, func(d *Drive) bool { return d.Dir == dataDir }); i > 0 {
		drives[0], drives[i] = drives[i], drives[0]
	}
	first := drives[0]
	if first.Dir != "" && first.Dir != dataDir {
		return fmt.Errorf("%s belongs at %s: also name the node's first drive, that of %s", first.Path, first.Dir, dataDir)
	}
	first.Dir = dataDir
	for _, d := range drives {
		if err := d.returnTo(first); err != nil {
			return err
		}
	}
	taken := func(dir string) bool { return slices.ContainsFunc(drives, func(d *Drive) bool { return d.Dir == dir }) }
	for i, d := range drives {
		for n := 2; d.Dir == ""; n++ {
			if dir := fmt.Sprint(furtherDirs, n); !taken(dir) && table.source(dir) == "" && vacant(dir) && !first.holds.knows(dir) {
				d.Dir = dir
			}
		}
		switch source := table.source(d.Dir); {
		case slices.ContainsFunc(drives[:i], func(o *Drive) bool { return o.Dir == d.Dir }):
			return fmt.Errorf("two of the drives belong at %s, so they are of different nodes: name only one node's", d.Dir)
		case d.Step == Keep:
		case !vacant(d.Dir):
			return fmt.Errorf("%s is not empty, and is not on %s: to add a drive to this machine's node, name its first drive too; otherwise move those files away", d.Dir, d.Path)
		case source != "" && !d.names(source):
			return fmt.Errorf("%s mounts another drive at %s: mount that one, or delete its line if it is permanently lost", fstabFile, d.Dir)
		}
	}
	return nil
}

// returnTo gives a drive with data the directory that it had in the node of the first drive.
func (d *Drive) returnTo(first *Drive) error {
	if d.holds.store == "" || d.holds.node != nil {
		return nil
	}
	if first.holds.node == nil {
		return fmt.Errorf("%s holds data of a node of cluster %s, but is not that node's first drive: name that one too. If it is lost, %s. %s",
			d.Path, d.holds.storeOf, seeReplace, health.ForUsedMachine(d.giveUpCommands()))
	}
	disks := first.holds.node.Disks
	i := slices.IndexFunc(disks, func(k nodedir.Disk) bool { return k.UUID == d.holds.store })
	if i < 0 && d.Step != Keep { // a mounted one may be from an interrupted setup: the node decides
		return fmt.Errorf("%s holds data of cluster %s, but is no drive of the node on %s. %s", d.Path, d.holds.storeOf, first.Path, health.ForUsedMachine(d.giveUpCommands()))
	}
	if d.Dir == "" {
		d.Dir = disks[i].Dir
	}
	return nil
}

// knows reports whether the node of a first directory has a drive at dir.
func (c contents) knows(dir string) bool {
	return c.node != nil && slices.ContainsFunc(c.node.Disks, func(k nodedir.Disk) bool { return k.Dir == dir })
}
