package libvirt

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/app/nbdtab"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
)

func (s *step) isStopped(unit string) bool {
	return slices.Contains([]string{"", "inactive", "failed", "deactivating"}, s.systemctl("is-active", unit))
}

func (s *step) isEnabled(unit string) bool {
	_, err := s.Run(s.ctx, "systemctl", "--quiet", "is-enabled", unit)
	return err == nil
}

// locked runs f while the hooks of other guests start and stop no units.
func (s *step) locked(f func() error) error {
	lock, err := os.OpenFile(s.record("", "lock"), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return os.NewSyscallError("flock", err)
	}
	return f()
}

func (s *step) needs(guest string) []string { return strings.Fields(read(s.record("needs", guest))) }

// startUnits does not wait for them.
func (s *step) startUnits() error {
	var units []string
	for _, d := range s.disks {
		if d.err != nil {
			return d.err
		}
		units = append(units, d.unit)
	}
	if err := write(s.record("needs", s.guest), strings.Join(units, "\n")); err != nil {
		return err
	}
	for _, d := range s.disks {
		if d.unit == "" || !s.isStopped(d.unit) {
			continue
		}
		if err := s.startUnit(d); err != nil {
			return err
		}
	}
	return nil
}

func (s *step) startUnit(d disk) (err error) {
	stem := strings.TrimSuffix(d.Path, ".sock")
	ours := !s.isEnabled(d.unit)
	if ours {
		err = write(s.record("started", d.unit), stem)
	}
	if filepath.Dir(stem) == nbdtab.SocketDir {
		switch s.removeOptions(stem); {
		case d.Kind == platform.Vhost:
			err = errors.Join(err, write(s.path(stem+nbdtab.VhostSuffix), ""))
		case ours && d.Reconnects && d.line.Number == 0 && d.working() && d.own():
			err = errors.Join(err, write(s.path(stem+nbdtab.DirectSuffix), ""))
		}
	}
	if err == nil {
		_, err = s.Run(s.ctx, "systemctl", "--no-block", "start", d.unit)
	}
	return err
}

func (s *step) removeOptions(stem string) {
	os.Remove(s.path(stem + nbdtab.VhostSuffix))
	os.Remove(s.path(stem + nbdtab.DirectSuffix))
}

// detach stops the units that the hook has started, unless another guest needs them.
func (s *step) detach() {
	if exists(s.record("needs", s.guest)) {
		s.warn(s.locked(s.stopUnits))
	}
}

// passOn adds units to the needs of the guests that have got their disks by a hot plug, for which
// libvirt calls no hook.
func (s *step) passOn(units []string) error {
	byStem := map[string]string{}
	for _, unit := range units {
		if stem, ours := strings.CutSuffix(read(s.record("started", unit)), "\n"); ours {
			byStem[stem] = unit
		}
	}
	files, _ := os.ReadDir(s.path(runningDir)) // without it, no guest runs
	for _, f := range files {
		guest, isStatus := strings.CutSuffix(f.Name(), ".xml")
		if !isStatus || guest == s.guest {
			continue
		}
		status, err := platform.Machine(s.Root).Status(guest)
		s.warn(err)
		for _, d := range status.Disks {
			unit := byStem[strings.TrimSuffix(d.Path, ".sock")]
			if unit == "" || slices.Contains(s.needs(guest), unit) {
				continue
			}
			if err := write(s.record("needs", guest), strings.Join(append(s.needs(guest), unit), "\n")); err != nil {
				return err
			}
		}
	}
	return nil
}

// stopUnits leaves them to systemd at a shutdown, which stops them only after all guests.
func (s *step) stopUnits() error {
	units := s.needs(s.guest)
	if err := os.Remove(s.record("needs", s.guest)); err != nil {
		return err
	}
	if err := s.passOn(units); err != nil {
		return err
	}
	others, err := os.ReadDir(s.record("needs", ""))
	if err != nil {
		return err
	}
	for _, unit := range units {
		started := s.record("started", unit)
		if !exists(started) || slices.ContainsFunc(others, func(e os.DirEntry) bool { return slices.Contains(s.needs(e.Name()), unit) }) {
			continue
		}
		if !s.isEnabled(unit) && !s.hostStops() {
			_, err := s.Run(s.ctx, "systemctl", "stop", unit)
			s.warn(err)
			s.systemctl("reset-failed", unit) // it fails if it is stopped while it waits
			s.removeOptions(strings.TrimSuffix(read(started), "\n"))
		}
		s.warn(os.Remove(started))
	}
	return nil
}
