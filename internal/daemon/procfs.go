package daemon

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/admin/doctor"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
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
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	if target, err := filepath.EvalSymlinks(dir); err == nil {
		dir = target
	}
	mounts, _ := os.ReadFile("/proc/self/mounts")
	return findMount(string(mounts), dir)
}

var unescapeMount = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// findMount returns the innermost mount above dir. Of several at one place, the last is on top.
func findMount(mounts, dir string) (p manage.DriveProbe) {
	for line := range strings.Lines(mounts) {
		fields := strings.Fields(line) // device, mount point, type, options
		if len(fields) < 4 {
			continue
		}
		at := unescapeMount.Replace(fields[1])
		if len(at) >= len(p.MountPoint) && strings.HasPrefix(dir+"/", strings.TrimSuffix(at, "/")+"/") {
			p.MountPoint, p.FileSystem = at, fields[2]
			p.Options = slices.DeleteFunc(strings.Split(fields[3], ","), func(option string) bool { return !doctor.Matters(option) })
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
