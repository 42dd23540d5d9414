package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// preparedNeeds are met by a preparation, which in turn needs these programs.
var preparedNeeds = map[string][]string{
	"guest": {"qemu-system-x86_64", "apt-get", "cpio", "nbd-client"},
	"csi":   {},
}

// defaultPorts is the need of a test that listens where Go tests must not find a cluster.
const defaultPorts = "default-ports"

// lacking returns the needs that this machine does not meet.
func lacking(needs []string) []string { return slices.DeleteFunc(slices.Clone(needs), met) }

func met(need string) bool {
	_, prepared := preparedNeeds[need]
	switch {
	case prepared, need == defaultPorts:
		return true
	case need == "root":
		return os.Geteuid() == 0
	case need == "history":
		shallow, _ := git("rev-parse", "--is-shallow-repository")
		return shallow == "false"
	case need == "xfs":
		return hasFileSystem("xfs")
	case need == "cgroup-cpu":
		return hasController(cgroupRoot, "cpu", "cpu/cpu.cfs_quota_us")
	case need == "cgroup-io":
		return hasController(cgroupRoot, "io", "blkio/blkio.throttle.write_iops_device")
	case strings.HasPrefix(need, "/"):
		_, err := os.Stat(need)
		return err == nil
	}
	_, err := exec.LookPath(need)
	return err == nil
}

// hasFileSystem has the kernel load the module itself. That also works in a container, which has no
// modules for modprobe.
func hasFileSystem(name string) bool {
	if fd, err := unix.Fsopen(name, 0); err == nil {
		unix.Close(fd)
	}
	return lists("/proc/filesystems", name)
}

const cgroupRoot = "/sys/fs/cgroup"

// hasController reports whether tests/e2e/lib/lib-cgroup.sh can make a group with this controller
// of cgroup v2, or with this file of v1.
func hasController(root, name, v1File string) bool {
	exists := func(file string) bool {
		_, err := os.Stat(filepath.Join(root, file))
		return err == nil
	}
	// Only the machine's own root, which has no type, can enable a controller beside processes.
	return exists(v1File) || lists(filepath.Join(root, "cgroup.subtree_control"), name) ||
		!exists("cgroup.type") && lists(filepath.Join(root, "cgroup.controllers"), name)
}

func lists(file, word string) bool {
	text, _ := os.ReadFile(file) // a missing file lists nothing
	return slices.Contains(strings.Fields(string(text)), word)
}

// install installs the largest set of packages that one of the jobs needs.
func install(ctx context.Context, jobs []*job) error {
	for _, set := range []string{"long", "hosts", "ci", "core"} {
		if slices.ContainsFunc(jobs, func(j *job) bool { return j.packages == set }) {
			cmd := exec.CommandContext(ctx, "scripts/install-deps", set)
			cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
			return cmd.Run()
		}
	}
	return nil
}

const exemptFile = "tests/gate/exempt"

// exemptions match the skips that the gate and --strict accept, each as "TEST: REASON".
type exemptions []*regexp.Regexp

func parseExemptions(text string) (e exemptions, err error) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		pattern, err := regexp.Compile(line)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", exemptFile, err)
		}
		e = append(e, pattern)
	}
	return e, nil
}

func (e exemptions) cover(s skip) bool {
	return slices.ContainsFunc(e, func(p *regexp.Regexp) bool { return p.MatchString(s.String()) })
}
