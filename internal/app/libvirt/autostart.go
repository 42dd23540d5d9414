package libvirt

import (
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/app/nbdtab"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// slowStart is a little less than a server waits for the cluster before it refuses QEMU.
	slowStart  = 25 * time.Second
	awaitPause = 3 * time.Second
	startsMax  = 3 // that fail for another reason than an outage
)

func (s *step) startsByItself() bool {
	return s.hasSystemd() && (exists(s.path("/etc/libvirt/qemu/autostart", s.guest+".xml")) || exists(s.managedSave()))
}

func (s *step) othersWait() bool {
	return s.systemctl("list-units", "--plain", "--no-legend", "--state=active", "sheep-autostart-*") != ""
}

func (s *step) laterUnit() string {
	if unit := "sheep-autostart-" + nbdtab.Escape(s.guest) + ".service"; len(unit) <= unitBytesMax {
		return unit
	}
	return fmt.Sprintf("sheep-autostart-%.8x.service", sha256.Sum256([]byte(s.guest)))
}

// startLater has a unit run the step "await cluster".
func (s *step) startLater() error {
	if !s.isStopped(s.laterUnit()) {
		return nil
	}
	_, err := s.Run(s.ctx, "systemd-run", "--quiet", "--collect", "--no-block", "--unit="+s.laterUnit(), "--property=IgnoreOnIsolate=yes",
		"--description=Start a guest when its Sheepdog disks are ready", s.Script, strings.ReplaceAll(s.guest, "$", "$$"), "await", "cluster")
	return err
}

// servers lists the processes that may serve the guest's disks.
func (s *step) servers() string {
	return s.systemctl(append([]string{"show", "--value", "-p", "MainPID", "sheep.service"}, s.needs(s.guest)...)...)
}

// storageFailed says that a start may have failed for lack of a server or of the cluster. Both may
// be back by now. QEMU reconnects, but does not repeat its first connection.
func (s *step) storageFailed() bool {
	file := s.record("starting", s.guest)
	info, err := os.Stat(file)
	return err == nil && (strings.TrimSpace(read(file)) != s.servers() || time.Since(info.ModTime()) >= slowStart ||
		s.disksReady() != nil || slices.ContainsFunc(s.disks, s.isProbed))
}

// isProbed says that a tool holds the lock that a disk needs, and has changed nothing (G9). In an
// outage even `qemu-img info` does so for long.
func (s *step) isProbed(d disk) bool {
	if !d.working() || !d.own() || d.unit == "" && !d.atNode() {
		return false
	}
	m, v, err := s.find(d)
	return err == nil && v.Tentative() && m.WriterOf(v.Vid) != nil
}

func (s *step) virsh(command string) (string, error) {
	return s.Run(s.ctx, "virsh", "-q", "-c", "qemu:///system", command, "--domain", s.guest)
}

// await starts the guest when no outage is left, however long that takes. It leaves the services to
// the hook of that start, so a cancelled wait leaves nothing behind.
func (s *step) await() error {
	definition, err := s.virsh("dumpxml")
	if err == nil {
		err = s.readDisks(strings.NewReader(definition))
	}
	if err != nil {
		return err
	}
	down := func(d disk) bool { return isOutage(s.diskReady(d)) || s.isProbed(d) }
	for starts := 0; s.startsByItself() && starts < startsMax; {
		if !slices.ContainsFunc(s.disks, down) {
			if state, _ := s.virsh("domstate"); state != "shut off" {
				return nil
			}
			if _, err = s.virsh("start"); err == nil {
				return nil
			}
			if !slices.ContainsFunc(s.disks, down) {
				starts++
			}
		}
		if wait.Sleep(s.ctx, awaitPause) != nil {
			return nil // an operator has cancelled it
		}
	}
	return err
}
