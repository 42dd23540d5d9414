package nbdkernel

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

// stay says how long a user is expected to keep a device.
type stay int

const (
	staysPerhaps stay = iota // a program, which may be about to close it
	staysBriefly             // udev, which examines a device after each change
	staysAlways              // a mount, swap or another device
)

// user is something that keeps a device open.
type user struct {
	name string
	stay stay
	undo string // the command that ends this use; "": there is none
}

// users are in the order in which their uses can be ended.
type users []user

func (u users) has(s stay) bool {
	return slices.ContainsFunc(u, func(one user) bool { return one.stay == s })
}

func (u users) String() string {
	if len(u) == 0 {
		return "a program or a mount that this process cannot see"
	}
	var names []string
	for _, one := range u {
		names = append(names, one.name)
	}
	return strings.Join(names, ", ")
}

// wayOut says how the uses are ended.
func (u users) wayOut() string {
	var commands []string
	for _, one := range u {
		if one.undo != "" {
			commands = append(commands, one.undo)
		}
	}
	run := "run `" + strings.Join(commands, " && ") + "`"
	switch len(commands) {
	case 0:
		return "unmount or close it"
	case len(u):
		return run
	}
	return "end its users, and " + run
}

// users lists who has a device or one of its partitions, without opening it. It misses the
// processes of other PID namespaces, and file systems after `umount -l`.
func (v *view) users(index int) users {
	s := stack{view: v, seen: map[string]bool{}, mounts: v.mounts()}
	if s.addDisk(blockName(index)); len(s.users) > 0 {
		return s.users
	}
	return v.openers(DeviceName(index))
}

// stack collects what the kernel has built on a device, from the top down.
type stack struct {
	*view
	mounts []namespace
	seen   map[string]bool
	users  users
}

// addDisk adds the users of a disk and of its partitions.
func (s *stack) addDisk(disk string) {
	for _, dir := range append(s.partitions(disk), "block/"+disk) {
		node := "/dev/" + path.Base(dir)
		s.addMounts(node, s.attribute(dir+"/dev"))
		if swaps, _ := s.proc.ReadFile("swaps"); bytes.Contains(swaps, []byte("\n"+node+" ")) {
			s.users = append(s.users, user{"swap on " + node, staysAlways, "swapoff " + node})
		}
		for _, holder := range s.holders(dir, node) {
			if !s.seen[holder] {
				s.seen[holder] = true
				s.addDisk(holder)
				s.users = append(s.users, s.describe(holder))
			}
		}
	}
}

// addMounts adds the mounts of the first namespace that has any. Those of the others are mostly
// copies, which go with them.
func (s *stack) addMounts(node, number string) {
	for _, ns := range s.mounts {
		before := len(s.users)
		for _, m := range slices.Backward(ns.table) {
			// btrfs shows a number of its own.
			if fmt.Sprintf("%d:%d", m.Major, m.Minor) != number && (m.FSType != "btrfs" || m.Source != node) {
				continue
			}
			dir := state.Quote(m.Mountpoint)
			u := user{"the file system at " + dir, staysAlways, "umount " + dir}
			if ns.process != "self" {
				u.name, u.undo = u.name+" in the mount namespace of "+s.processName(ns.process), ""
			}
			s.users = append(s.users, u)
		}
		if len(s.users) > before {
			return
		}
	}
}

// holders names the devices that are built on one. Loop devices do not register as its holders.
func (v *view) holders(dir, node string) (names []string) {
	list, _ := fs.ReadDir(v.sys.FS(), dir+"/holders")
	for _, holder := range list {
		names = append(names, holder.Name())
	}
	loops, _ := fs.Glob(v.sys.FS(), "block/loop*")
	for _, loop := range loops {
		if v.attribute(loop+"/loop/backing_file") == node {
			names = append(names, path.Base(loop))
		}
	}
	return names
}

// describe names a device as its users know it. An LVM volume is removed by dmsetup, because
// vgchange cannot read a detached disk, and may find a group of the same name on the host.
func (v *view) describe(disk string) user {
	dir, node := "block/"+disk, "/dev/"+disk
	mapped, uuid := state.Quote(v.attribute(dir+"/dm/name")), v.attribute(dir+"/dm/uuid")
	switch {
	case strings.HasPrefix(uuid, "LVM-"):
		return user{"the LVM volume " + mapped, staysAlways, "dmsetup remove --retry " + mapped}
	case strings.HasPrefix(uuid, "CRYPT-"):
		return user{"the encrypted volume " + mapped, staysAlways, "cryptsetup close " + mapped}
	case strings.HasPrefix(disk, "dm-"):
		return user{"the mapped device " + mapped, staysAlways, "dmsetup remove --retry " + mapped}
	case strings.HasPrefix(disk, "md"):
		return user{"the RAID array " + node, staysAlways, "mdadm --stop " + node}
	case v.attribute(dir+"/loop/autoclear") == "0": // the others go with their last user
		return user{"the loop device " + node, staysAlways, "losetup -d " + node}
	}
	return user{name: node, stay: staysAlways}
}

// namespace is the mounts that a process sees.
type namespace struct {
	process string // its directory in /proc
	table   mounttable.Table
}

// mounts lists each mount namespace once, that of this process first.
func (v *view) mounts() (list []namespace) {
	seen := map[string]bool{}
	for _, process := range append([]string{"self"}, v.processes()...) {
		id, _ := v.proc.Readlink(process + "/ns/mnt")
		if seen[id] {
			continue
		}
		f, err := v.proc.Open(process + "/mountinfo")
		if err != nil {
			continue // the process has ended
		}
		table, _ := mounttable.Parse(f)
		f.Close()
		seen[id], list = true, append(list, namespace{process, table})
	}
	return list
}

// udevNames are what udev's workers are called, since systemd 252, before that, and in eudev.
var udevNames = []string{"(udev-worker)", "systemd-udevd", "udevd"}

// openers finds the other processes that have a device, or one of its partitions, open.
func (v *view) openers(node string) (found users) {
	for _, process := range v.processes() {
		opens := func(fd string) bool {
			target, _ := v.proc.Readlink(process + "/fd/" + fd)
			return target == node || strings.HasPrefix(target, node+"p")
		}
		if !slices.ContainsFunc(v.procNames(process+"/fd"), opens) {
			continue
		}
		u := user{name: v.processName(process)}
		if slices.Contains(udevNames, v.command(process)) {
			u.stay = staysBriefly
		}
		found = append(found, u)
	}
	return found
}

func (v *view) command(process string) string {
	comm, _ := v.proc.ReadFile(process + "/comm")
	return strings.TrimSpace(string(comm))
}

func (v *view) processName(process string) string {
	return fmt.Sprintf("%s (process %s)", v.command(process), process)
}

// processes lists the directories of the other processes in /proc.
func (v *view) processes() []string {
	return slices.DeleteFunc(v.procNames("."), func(name string) bool {
		pid, err := strconv.Atoi(name)
		return err != nil || pid == os.Getpid()
	})
}

// procNames lists a directory of /proc. fs.Glob is much slower: it looks at every file of every
// process.
func (v *view) procNames(dir string) []string {
	f, err := v.proc.Open(dir)
	if err != nil {
		return nil // the process has ended
	}
	defer f.Close()
	names, _ := f.Readdirnames(0)
	return names
}
