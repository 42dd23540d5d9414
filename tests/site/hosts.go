package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// commandLimit ends a command that hangs. The longest, an upgrade, waits twice for a resync.
const commandLimit = 5 * time.Minute

// host is a Debian 13 in a container, as tests/e2e/lib/lib-systemd.sh makes them.
type host struct {
	site   *site
	number int
	name   string
	cgroup string // the directory of its control group, which exists while it is on
	drive  string // the loop device that is its /dev/sdb
}

func (h *host) String() string  { return h.name }
func (h *host) address() string { return fmt.Sprintf("10.0.0.%d", h.number) }

func (s *site) bootHosts() {
	cgroups, err := output(exec.Command("findmnt", "-fno", "TARGET", "-t", "cgroup2"))
	s.need(err)
	for n := 1; n <= 4; n++ {
		cgroup := filepath.Join(strings.TrimSpace(cgroups), fmt.Sprintf("%s-%d", s.name, n))
		s.hosts = append(s.hosts, &host{site: s, number: n, name: fmt.Sprintf("host%d", n), cgroup: cgroup})
	}
	s.nodes, s.servers, s.standby = s.hosts[:3], s.hosts[:3], s.hosts[3]
	if s.plan.witness {
		s.servers = s.hosts[:2]
	}
	s.need(os.MkdirAll(s.path("common", "backups"), 0o755))
	s.sharePackages()
	s.need(s.rig(`ip netns add "$hosts_net" && in_hosts_net ip link add hosts up type bridge`))
	for _, h := range s.hosts {
		h.newSystem()
		h.newDrive()
	}
	each(s.hosts, (*host).boot)
}

func (s *site) removeHosts() {
	for _, h := range s.hosts {
		h.kill()
		h.removeDrive()
		s.rig(fmt.Sprintf(`cd "$W" && journal %d -o short-precise --utc >%[2]s.journal
			mv %[2]s/upper/var/log/libvirt/qemu %[2]s.qemu; rm -rf --one-file-system %[2]s`, h.number, h))
	}
	s.rig(`ip netns del "$hosts_net"; rm -rf "$W"/{share,initrd,common}`)
}

// rig runs a script on this machine, with the functions of lib-systemd.sh.
func (s *site) rig(script string) error {
	cmd := exec.Command("bash", "-c", `. scripts/rig/lib.sh; . tests/e2e/lib/lib-systemd.sh; hosts_net=${W##*/}; `+script)
	cmd.Dir = s.repo
	cmd.Env = append(os.Environ(), "W="+s.dir, "DEBIAN=13", "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Ctrl-C must not reach the hosts
	_, err := output(cmd)
	return err
}

// output returns stdout. Its error has the end of what the command has printed.
func output(cmd *exec.Cmd) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &stdout, &stderr, time.Second
	err := cmd.Run()
	if err != nil {
		said := strings.TrimSpace(stdout.String() + stderr.String())
		err = fmt.Errorf("%w: %s", err, strings.ToValidUTF8(said[max(0, len(said)-1000):], "?"))
	}
	return stdout.String(), err
}

// newSystem gives a host that is off an empty system disk.
func (h *host) newSystem() {
	s := h.site
	s.need(s.rig(fmt.Sprintf(`[ ! -d "$W/%[2]s" ] || journal %[1]d -o short-precise --utc >>"$W/%[2]s.earlier.journal"
		reinstall %[1]d`, h.number, h)))
}

func (h *host) on() bool {
	_, err := os.Stat(h.site.path(h.name, "pid"))
	return err == nil
}

// processes lists those of a unit. Its slice differs between the releases.
func (h *host) processes(unit string) (pids []int) {
	var files []string
	for _, slice := range []string{"", "*.slice", "*.slice/*.slice"} {
		found, _ := filepath.Glob(filepath.Join(h.cgroup, "payload", slice, unit, "cgroup.procs"))
		files = append(files, found...)
	}
	for _, file := range files {
		list, _ := os.ReadFile(file)
		for field := range strings.FieldsSeq(string(list)) {
			pid, _ := strconv.Atoi(field)
			pids = append(pids, pid)
		}
	}
	return pids
}

// systemd returns the number that process 1 has on this machine, or 0 if the host is off.
func (h *host) systemd() int {
	for _, pid := range h.processes("init.scope") {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		for line := range strings.Lines(string(status)) {
			if strings.HasPrefix(line, "NSpid:") && strings.HasSuffix(line, "\t1\n") {
				return pid
			}
		}
	}
	return 0
}

// file names a file of a running host for this process.
func (h *host) file(path string) string { return fmt.Sprintf("/proc/%d/root%s", h.systemd(), path) }

func (h *host) switchOn() {
	if !h.on() {
		h.site.log.note("%s is switched on", h)
		h.site.need(h.site.rig(fmt.Sprintf("drives[%d/sdb]=%s; boot %[1]d", h.number, h.drive)))
	}
}

func (h *host) boot() {
	h.switchOn()
	h.awaitLogin()
}

// awaitLogin fails if a host that is on keeps its operator out, whatever the state of the cluster.
func (h *host) awaitLogin() {
	if err := h.site.within(90*time.Second, func() error {
		_, err := h.look("systemctl is-active systemd-user-sessions.service; ip -4 address show host0 | grep inet")
		return err
	}); err != nil {
		h.site.failf("%s allows no login 90 s after its boot: %v", h, err)
	}
}

// hang stops or continues all processes of a host.
func (h *host) hang(hung bool) {
	os.WriteFile(filepath.Join(h.cgroup, "cgroup.freeze"), []byte(map[bool]string{true: "1", false: "0"}[hung]), 0)
}

// kill returns when the host is off. It also works after the end of the run.
func (h *host) kill() {
	for end := time.Now().Add(time.Minute); h.on() && time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if pid := h.systemd(); pid != 0 {
			// No program of a host that hangs may run again before it ends.
			os.WriteFile(filepath.Join(h.cgroup, "payload", "cgroup.kill"), []byte("1"), 0)
			syscall.Kill(pid, syscall.SIGKILL)
			h.hang(false)
		}
	}
}

// cutPower stops the hosts in one instant. Their drives lose what was not synced.
func cutPower(hosts ...*host) {
	for _, h := range hosts {
		h.hang(true)
	}
	hosts[0].site.log.note("%v lose their power", hosts)
	each(hosts, func(h *host) {
		h.loseCache()
		h.kill()
		h.awaitUnmount()
	})
}

// link changes the host's port of the switch. A host that is off has none.
func (h *host) link(format string) {
	h.site.rig("in_hosts_net " + fmt.Sprintf(format, "vb-"+h.name))
}

func (h *host) unplug() { h.link("ip link set %s nomaster") }
func (h *host) plug()   { h.link("ip link set %s master hosts") }

// look runs a script as root, and leaves it out of the logbook. It ends at the first error.
func (h *host) look(format string, args ...any) (string, error) {
	pid := h.systemd()
	if pid == 0 {
		return "", fmt.Errorf("%s is off", h)
	}
	ctx, cancel := context.WithTimeout(h.site.ctx, commandLimit)
	defer cancel()
	// A host that powers off stops all its processes. nsenter would then stop itself too, and its
	// unreaped child would keep the container alive. So setsid waits for the command instead.
	return output(exec.CommandContext(ctx, "nsenter", "-t", strconv.Itoa(pid), "-m", "-u", "-i", "-n", "-p", "-r", "-w",
		"--no-fork", "setsid", "--fork", "--wait",
		"env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive",
		"bash", "-eo", "pipefail", "-c", fmt.Sprintf(format, args...)))
}

// ask decodes the JSON that a command prints.
func (h *host) ask(into any, format string, args ...any) error {
	out, err := h.look(format, args...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), into)
}

// try runs a command of the operator.
func (h *host) try(format string, args ...any) (string, error) {
	h.site.endIfOver()
	script := fmt.Sprintf(format, args...)
	h.site.log.command(h, script)
	out, err := h.look("%s", script)
	if err != nil {
		h.site.log.note("%s: %v", h, err)
		err = fmt.Errorf("%s# %s: %w", h, script, err)
	}
	return out, err
}

// must runs a command that has no reason to fail.
func (h *host) must(format string, args ...any) string {
	out, err := h.try(format, args...)
	if err != nil {
		h.site.fatalf("%v", err)
	}
	return strings.TrimSpace(out)
}

// write creates a file that only root can read.
func (h *host) write(path string, lines ...string) {
	h.must("install -Dm600 /dev/stdin %s <<'END'\n%s\nEND", path, strings.Join(lines, "\n"))
}

// unless drops the error of a command that has exited with this status.
func unless(status int, err error) error {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == status {
		return nil
	}
	return err
}

// without returns the other hosts.
func without(hosts []*host, left ...*host) []*host {
	return slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return slices.Contains(left, h) })
}
