package daemon

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/admin/doctor"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

func kernelRelease() string {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	return strings.TrimSpace(string(release))
}

// openFilesLimit is 0 if it is unknown.
func openFilesLimit() uint64 {
	var limit syscall.Rlimit
	syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit)
	return limit.Cur
}

// mountOf describes the file system of a directory, as far as it can.
func mountOf(dir string) manage.DriveProbe {
	mounts, _ := mounttable.Read()
	dir = mounttable.Resolve(dir)
	p, m := findMount(mounts, dir), mounts.Holding(dir)
	p.NeedsJournal = needsJournal(os.DirFS("/sys"), m.Major, m.Minor)
	return p
}

// needsJournal reports whether a device has an ext4 without a journal. There, Linux 6.1 sends the
// drive no flush after an overwrite, and up to 7.2 fsync can return before the metadata is written.
// No later version has been tested, so none is exempt.
func needsJournal(sys fs.FS, major, minor int) bool {
	device, _ := fs.ReadLink(sys, fmt.Sprintf("dev/block/%d:%d", major, minor))
	task, _ := fs.ReadFile(sys, "fs/ext4/"+filepath.Base(device)+"/journal_task")
	return string(task) == "<none>\n"
}

func findMount(mounts mounttable.Table, dir string) manage.DriveProbe {
	m := mounts.Holding(dir)
	p := manage.DriveProbe{MountPoint: m.Mountpoint, FileSystem: m.FSType}
	for option := range strings.SplitSeq(m.Options+","+m.VFSOptions, ",") {
		if doctor.Matters(option) && !slices.Contains(p.Options, option) {
			p.Options = append(p.Options, option)
		}
	}
	return p
}

// reconnectingExports lists the NBD exports to which a QEMU on this machine would reconnect. The
// protocol does not tell a server that, but QEMU's command line does.
func reconnectingExports() (exports []string) {
	names, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, name := range names {
		// Unlike comm, the cmdline of an unrelated process may block while that process hangs.
		if comm, _ := os.ReadFile(name); strings.HasPrefix(string(comm), "qemu") || string(comm) == "kvm\n" {
			cmdline, _ := os.ReadFile(filepath.Join(filepath.Dir(name), "cmdline"))
			exports = append(exports, parseReconnecting(string(cmdline))...)
		}
	}
	return exports
}

// QEMU takes options as key=value, where two commas stand for one, or as JSON.
var (
	reconnectOption = regexp.MustCompile(`reconnect-delay(=|": *"?)[1-9]`)
	exportOption    = regexp.MustCompile(`(?:^|[,.])export=((?:[^,]|,,)+)|"export": *"([^"]+)"|nbds?(?:\+\w+)?://[^/]*/([^?,"]+)`)
)

func parseReconnecting(cmdline string) (exports []string) {
	for arg := range strings.SplitSeq(cmdline, "\x00") {
		if m := exportOption.FindStringSubmatch(arg); m != nil && reconnectOption.MatchString(arg) {
			exports = append(exports, strings.ReplaceAll(m[1], ",,", ",")+m[2]+m[3])
		}
	}
	return exports
}
