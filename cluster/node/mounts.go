package node

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

// An empty directory may be where a disk should have been mounted. The node cannot be sure of that,
// so a person at a terminal is asked, and a script is warned.

// NewDirDoubt says why directories are perhaps not the ones in which somebody wants to make a node;
// "": nothing speaks against them, or they hold a node already. needsDrive says that the node is to
// store data for others that it joins.
func NewDirDoubt(dirs []string, needsDrive bool) string {
	if _, err := os.Stat(filepath.Join(dirs[0], epochDir, identityName)); err == nil {
		return ""
	}
	for _, dir := range dirs {
		if at := unmounted(dir); at != "" {
			return fmt.Sprintf("A new node would be created in %s, but nothing is mounted at %s, although /etc/fstab names it.", dir, at)
		}
	}
	if needsDrive && device(dirs[0]) == device("/") {
		return fmt.Sprintf("A new node would be created in %s, which is on the root file system: is its drive mounted?", dirs[0])
	}
	return ""
}

// doubt says why a directory may not be the disk that somebody means: see Node.DiskDoubt.
func (ds *disks) doubt(dir string) string {
	s := ds.stores
	id, err := s.identity(dir)
	isDisk := err == nil && id.Disk != ""
	if s.cfg.FS != nil || isDisk {
		return ""
	}
	if s.refuseDir(dir) != nil || s.refuseInstead(dir) != nil || s.refuseNew(dir) != nil {
		return "" // it will be refused
	}
	if at := unmounted(dir); at != "" {
		return fmt.Sprintf("Nothing is mounted at %s, although /etc/fstab names it.", at)
	}
	dev := device(dir)
	for _, d := range s.disks() {
		if dev != 0 && d.device == dev {
			return fmt.Sprintf("%s is on the file system of %s, which is already a drive of this node: is its own drive mounted? It adds no space.", dir, d.Dir)
		}
	}
	if dev != 0 && dev == device("/") {
		return fmt.Sprintf("%s is on the root file system: is its drive mounted?", dir)
	}
	return ""
}

// device is the file system of a disk; 0: it is not known.
func (s *stores) device(dir string) uint64 {
	if s.cfg.FS != nil {
		return 0
	}
	return device(dir)
}

// device is a number for the file system of a directory; 0: it cannot be read.
func device(dir string) uint64 {
	var st syscall.Stat_t
	for { // a directory that is missing will be on the file system of the one above
		err := syscall.Stat(dir, &st)
		if err == nil {
			return st.Dev
		}
		if up := filepath.Dir(dir); err == syscall.ENOENT && up != dir {
			dir = up
			continue
		}
		return 0
	}
}

// unmounted is the mount point that /etc/fstab has for a directory, if nothing is mounted there.
func unmounted(dir string) string {
	table, err := os.ReadFile("/etc/fstab")
	if err != nil {
		return ""
	}
	mounts, err := mounttable.Read()
	if err != nil {
		return ""
	}
	return missingMount(mounttable.Resolve(dir), string(table), mounts)
}

// missingMount is the innermost mount point in fstab above dir, if mounts does not have it.
func missingMount(dir, fstab string, mounts mounttable.Table) (missing string) {
	mounted := mounts.Holding(dir).Mountpoint
	for _, at := range mounttable.Fstab(fstab) {
		if len(at) > max(len(mounted), len(missing)) && strings.HasPrefix(dir+"/", at+"/") {
			missing = at
		}
	}
	return missing
}
