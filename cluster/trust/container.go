package trust

import (
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/mounttable"
	"github.com/sheepdog-go/sheepdog/internal/procfs"
)

// A container with the host's network reaches loopback and abstract sockets, and its user 0 has the
// number of root. Here "the host" is where this process runs, which may be a container itself.
//
// All users can read status, mountinfo and cgroup of a process, so a server need not be root.

// process is a directory in /proc.
type process string

const self process = "/proc/self"

func processOf(pid int) process { return process("/proc/" + strconv.Itoa(pid)) }

// OnHost says whether a process could reach this one's files, given the right user. The kernel
// reports the id 0 for a process outside this one's PID namespace.
func OnHost(pid int) bool {
	if pid == 0 {
		return false
	}
	p := processOf(pid)
	if p.status("Uid") == nil {
		return othersHidden()
	}
	return p.controlsDrives() || p.sharesProcesses() && p.sharesRoot()
}

// othersHidden says that /proc does not show other users' processes. Only numbers are known then.
func othersHidden() bool { return processOf(1).status("Uid") == nil }

// line returns what follows prefix in a line of one of the process's files.
func (p process) line(file, prefix string) string {
	text, _ := os.ReadFile(string(p) + "/" + file)
	for line := range strings.SplitSeq(string(text), "\n") {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			return rest
		}
	}
	return ""
}

// status returns the values of a field of the process's status; nil: it has none, or has ended.
func (p process) status(field string) []string {
	if values := p.line("status", field+":"); values != "" {
		return strings.Fields(values)
	}
	return nil
}

// controlsDrives is true of root on the host and of a privileged container, which can mount the
// drives. Capabilities in a user namespace of the process's own do not count.
func (p process) controlsDrives() bool {
	const needed = 1<<unix.CAP_SYS_ADMIN | 1<<unix.CAP_SYS_RAWIO
	has, _ := strconv.ParseUint(strings.Join(p.status("CapEff"), ""), 16, 64)
	theirs, _ := os.Readlink(string(p) + "/ns/user")
	ours, _ := os.Readlink(string(self) + "/ns/user")
	return has&needed == needed && theirs == ours
}

// sharesProcesses compares PID namespaces. A process has one id for each that it is in.
func (p process) sharesProcesses() bool { return len(p.status("NSpid")) == len(self.status("NSpid")) }

// sharesRoot compares root directories. The mount namespaces of systemd's sandboxes and of libvirt
// keep the host's.
func (p process) sharesRoot() bool {
	theirs, ok := p.root()
	ours, _ := self.root()
	return ok && theirs == ours
}

// mountedDir is a directory within a file system.
type mountedDir struct {
	major, minor int
	path         string
}

func (p process) root() (mountedDir, bool) {
	f, err := os.Open(string(p) + "/mountinfo")
	if err != nil {
		return mountedDir{}, false
	}
	defer f.Close()
	mounts, err := mounttable.Parse(f)
	m := mounts.Holding("/")
	return mountedDir{m.Major, m.Minor, m.Root}, err == nil
}

// rootCgroup is the id of the topmost cgroup, which also holds the kernel's threads.
const rootCgroup = 1

// onHost judges a socket by the process that holds it. None is visible if it is another user's or
// outside this PID namespace, or if the kernel holds the socket. The socket's cgroup decides then,
// because a container has its own: it must contain a process of that user on the host.
func (s socket) onHost() bool {
	sought := procfs.Socket{Inode: strconv.FormatUint(uint64(s.inode), 10), Addr: s.local.Addr(), Closed: s.closed}
	if pid := sought.Holder(0); pid != 0 {
		return OnHost(pid)
	}
	if s.state == tcpEstablished && s.closed() { // its request may still lie unread
		return false
	}
	cgroups := cgroupMount()
	if s.cgroup <= rootCgroup || cgroups == "" || othersHidden() {
		return true
	}
	return slices.ContainsFunc(procfs.Processes(), func(pid int) bool {
		p := processOf(pid)
		return p.inCgroup(cgroups, s.cgroup) && slices.Contains(p.status("Uid"), strconv.Itoa(s.uid)) && OnHost(pid)
	})
}

// cgroupMount is where the cgroups of version 2 are mounted; "": nowhere. A mount does not count if
// the paths in /proc do not fit it, as after nsenter into a system without its cgroup namespace.
func cgroupMount() string {
	for _, dir := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
		var fs unix.Statfs_t
		if unix.Statfs(dir+processOf(1).line("cgroup", "0::"), &fs) == nil && fs.Type == unix.CGROUP2_SUPER_MAGIC {
			return dir
		}
	}
	return ""
}

// inCgroup relies on a cgroup's id being the inode of its directory, cut to 32 bits on some
// machines.
func (p process) inCgroup(mount string, id uint64) bool {
	var st unix.Stat_t
	return unix.Stat(mount+p.line("cgroup", "0::"), &st) == nil && uint32(st.Ino) == uint32(id)
}
