package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"time"
)

// trouble is something that happens to the site. It has passed when run returns.
type trouble struct {
	name string
	kind kind
	run  func(*blow)
}

// kind groups the troubles, so that a step can say which it bears.
type kind int

const (
	crash kind = 1 << iota
	outage
	network
	power
	space
	corruption
	repair // it lasts until a person comes, so no step bears it

	anyKind = corruption<<1 - 1
)

var troubles = []*trouble{
	{"killed-node", crash, killNode},
	{"killed-servers", crash, killServers},
	{"killed-services", crash, killServices},
	{"hung-node", crash, hangNode},
	{"stopped-node", outage, stopNode},
	{"no-quorum", outage, stopMostNodes},
	{"hung-host", outage, hangHost},
	{"cut-link", network, cutLink},
	{"cut-path", network, cutPath},
	{"flapping-link", network, flapLink},
	{"full-link", network, fillLink},
	{"power-cut", power, cutOneHost},
	{"blackout", power, cutAllHosts},
	{"missing-drive", power, loseDriveAtBoot},
	{"failed-drive", repair, failDrive},
	{"full-drive", space, fillDrive},
	{"bad-sector", corruption, spoilSectors},
}

// blow is a trouble while it happens. A step may be rebooting its host, so it expects no command to
// succeed there.
type blow struct {
	*day
	rand *rand.Rand
	host *host // which it hits
}

// server is the host, unless that is the witness.
func (b *blow) server() *host {
	if b.host.isWitness() {
		return b.other
	}
	return b.host
}

// The units of programs, as patterns.
const (
	nodeUnit    = "sheep.service"
	serverUnits = "sheep-nbd@*"
)

// signal sends a signal to the processes of units whose command line has a word.
func (h *host) signal(signal syscall.Signal, units, word string) {
	h.site.log.note("%s: %s gets the signal %d", h, strings.TrimSpace(units+" "+word), signal)
	for _, pid := range h.processes(units) {
		if command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); bytes.Contains(command, []byte(word)) {
			syscall.Kill(pid, signal)
		}
	}
}

func killNode(b *blow) {
	b.loseNode(b.host)
	b.host.signal(syscall.SIGKILL, nodeUnit, pick(b.rand, []string{"daemon", ""})) // or with its watchdog
	b.sleep(3 * time.Second)
}

func killServers(b *blow) {
	b.server().signal(syscall.SIGKILL, serverUnits, "")
	b.sleep(3 * time.Second)
}

// killServices also hits the commands that are running for the backup timer.
func killServices(b *blow) {
	b.nodes[0].try("systemctl --no-block start sheep-backup")
	b.sleep(between(b.rand, 0, 2*time.Second))
	b.nodes[0].signal(syscall.SIGKILL, "sheep-backup.service", "")
	b.nodes[1].signal(syscall.SIGKILL, "sheep-watch.service", "")
	b.standby.signal(syscall.SIGKILL, "sheep-mirror.service", "")
}

func hangNode(b *blow) {
	b.loseNode(b.host)
	b.host.signal(syscall.SIGSTOP, nodeUnit, "daemon")
	defer b.host.signal(syscall.SIGCONT, nodeUnit, "daemon")
	b.sleep(b.length)
}

// stopNode lasts until the operator has followed the status's advice.
func stopNode(b *blow) {
	b.loseNode(b.host)
	b.host.try("systemctl stop sheep")
	b.sleep(b.length)
	b.followAdvice(b.host)
}

func stopMostNodes(b *blow) {
	stopped := without(b.nodes, pick(b.rand, []*host{nil, b.host}))
	for _, h := range stopped {
		b.loseNode(h)
	}
	each(stopped, func(h *host) { h.try("systemctl --no-block stop sheep; systemctl kill -s KILL sheep") })
	b.sleep(b.length)
	each(stopped, func(h *host) { h.try("! systemctl -q is-enabled sheep || systemctl --no-block start sheep") })
}

// hangHost leaves the host's kernel answering on the network half of the time.
func hangHost(b *blow) {
	b.loseHost(b.host)
	b.log.note("%s hangs", b.host)
	b.host.hang(true)
	defer b.host.hang(false)
	if b.rand.IntN(2) == 0 {
		cutLink(b)
	} else {
		b.sleep(b.length)
	}
}

func cutLink(b *blow) {
	b.loseHost(b.host)
	b.log.note("%s loses its link", b.host)
	b.host.unplug()
	defer b.host.plug()
	b.sleep(b.length)
}

// cutPath drops the packets from one host to another. The third is connected to both.
func cutPath(b *blow) {
	to := pick(b.rand, without(b.nodes, b.host))
	b.loseHost(b.host)
	b.excuse(to.name)
	b.host.try("ip neighbour replace %s lladdr 02:00:00:00:00:00 dev host0 nud permanent", to.address())
	b.sleep(b.length)
	b.host.try("ip neighbour delete %s dev host0", to.address())
}

func flapLink(b *blow) {
	b.loseHost(b.host)
	down, up := between(b.rand, time.Second, 6*time.Second), between(b.rand, time.Second, 6*time.Second)
	b.log.note("the link of %s is down for %v and up for %v, in turns", b.host, down.Round(time.Second), up.Round(time.Second))
	for end := time.Now().Add(b.length); time.Now().Before(end); b.sleep(up) {
		b.host.unplug()
		b.sleep(down)
		b.host.plug()
	}
}

// fillLink slows all links down, while somebody copies a large file into the cluster. That is no
// excuse for any request.
func fillLink(b *blow) {
	mbit := pick(b.rand, []int{20, 50, 100})
	each(b.nodes, func(h *host) { h.try("tc qdisc replace dev host0 root tbf rate %dmbit burst 64k latency 50ms", mbit) })
	b.server().try("timeout %.0f sh -c 'while head -c 64M /dev/urandom | sheep vdi write bulk; do :; done' || :", b.length.Seconds())
	each(b.nodes, func(h *host) { h.try("tc qdisc delete dev host0 root") })
}

func cutOneHost(b *blow) {
	b.loseHost(b.host)
	cutPower(b.host)
	b.sleep(b.length)
	b.host.boot()
}

func cutAllHosts(b *blow) {
	b.excuse(wholeCluster)
	cutPower(b.nodes...)
	b.bootInAnyOrder(b.rand, b.nodes)
}

// bootInAnyOrder lets one host wait for the others, for the length of the day's trouble.
func (d *day) bootInAnyOrder(r *rand.Rand, hosts []*host) {
	first := pick(r, hosts)
	first.boot()
	if r.IntN(3) != 0 {
		d.sleep(d.length)
	}
	each(without(hosts, first), (*host).boot)
}

// loseDriveAtBoot boots a server without its drive, which appears later. Its guests do not need it.
func loseDriveAtBoot(b *blow) {
	h := b.server()
	b.loseHost(h)
	h.try("touch /srv/unplugged")
	cutPower(h)
	h.boot()
	b.sleep(b.length)
	h.must("rm -f /srv/unplugged; ! grep -q sheepdog /etc/fstab || findmnt /var/lib/sheepdog || systemctl start drives")
}

// failDrive lasts until the operator has been called, who then resets the host.
func failDrive(b *blow) {
	b.sleep(mailAfter - time.Since(b.lastNoise)) // or it may look like the last trouble
	h, begin := b.server(), time.Now()
	b.loseHost(h)
	b.log.note("the file system on the drive of %s fails", h)
	h.loseCache()
	b.awaitAlarms(begin)
	h.kill()
	h.awaitUnmount()
	h.boot()
}

// fillDrive pauses the guests that get "no space". The operator resumes them when there is room.
// If such a guest is migrated, libvirt at the target says that the user has paused it.
func fillDrive(b *blow) {
	h := b.server()
	b.excuse(wholeCluster)
	h.try("findmnt %s && { fallocate -l %d %[1]s/filler || :; }", dataDir, driveBytes)
	b.sleep(b.length)
	b.within(5*time.Minute, func() error {
		_, err := h.try("findmnt %s; rm -f %[1]s/filler; sync -f %[1]s", dataDir)
		if _, unused := h.look("! grep -q sheepdog /etc/fstab"); unused == nil {
			return nil // its drive is being replaced
		}
		return err
	})
	for calm := 0; calm < 3; calm++ {
		b.sleep(3 * time.Second)
		for _, h := range b.servers {
			if resumed, _ := h.look(`for g in $(virsh list --name --state-paused); do
				! virsh domstate --reason $g | grep -E 'I/O|user' >/dev/null || virsh resume $g; done`); resumed != "" {
				b.log.command(h, "virsh resume GUEST # "+strings.Join(strings.Fields(resumed), " "))
				calm = -1
			}
		}
	}
}

// spoilSectors ends with a check, so that the sectors of two days never meet in one block.
func spoilSectors(b *blow) {
	for range 1 + b.rand.IntN(5) {
		b.server().spoilSector(b.rand)
	}
	b.sleep(b.length)
	b.other.must("sheep cluster check")
}
