// Package membudget finds a default memory budget, and holds the process to a budget.
package membudget

import (
	"io/fs"
	"math"
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Min is the smallest budget with which a node works.
const Min = 256 << 20

// defaultMax is enough for the tables of 3 TiB in use.
const defaultMax = 16 << 30

// Default is a quarter of the machine's memory, since nodes often share it with guests, or half of
// the cgroup's limit if that is less, since the page cache counts towards the limit.
func Default() int64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return Min
	}
	return budgetFor(int64(info.Totalram)*int64(info.Unit), os.DirFS("/"))
}

// budgetFor takes the machine's memory as sysinfo(2) reports it. In an LXC container that is the
// host's, and the container's limit may show only in /proc/meminfo.
func budgetFor(machine int64, root fs.FS) int64 {
	meminfo, _ := fs.ReadFile(root, "proc/meminfo")
	if total, known := meminfoValue(string(meminfo), "MemTotal"); known {
		machine = min(machine, total)
	}
	return max(Min, min(machine/4, cgroupLimit(root)/2, defaultMax))
}

// cgroupLimit is the lowest memory limit of this process's cgroup and its ancestors. It visits the
// root too, because a container may see its own cgroup there.
func cgroupLimit(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	list, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(list)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // id, controllers, path
		if len(fields) != 3 {
			continue
		}
		var files []string
		switch fields[1] {
		case "": // version 2
			files = []string{"memory.max", "memory.high"}
		case "memory":
			files = []string{"memory.limit_in_bytes"}
		}
		for dir := path.Join("/", fields[2]); ; dir = path.Dir(dir) {
			for _, file := range files {
				text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", fields[1], dir, file))
				if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && n > 0 {
					limit = min(limit, n)
				}
			}
			if dir == "/" {
				break
			}
		}
	}
	return limit
}
