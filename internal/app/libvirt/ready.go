package libvirt

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// patience is short, because libvirt starts no other autostart guest while the hook waits, and
	// may answer no command.
	patience  = 45 * time.Second
	pollPause = 300 * time.Millisecond
)

// Waiting may help against these two kinds of error, and against no other.
type (
	outage  struct{ error } // of the cluster or of this host's node, which all guests share
	pending struct{ error } // of one disk
)

func isOutage(err error) bool { return errors.As(err, new(outage)) }

// awaitReady repeats check while waiting may help. After patience, it leaves a guest that starts by
// itself to a unit.
func (s *step) awaitReady(check func() error) error {
	for begun := time.Now(); ; {
		err := check()
		if !isOutage(err) && !errors.As(err, new(pending)) || s.hostStops() {
			return err
		}
		// A host with many guests does not wait for each of them in turn.
		if time.Since(begun) >= patience || isOutage(err) && s.othersWait() {
			if s.Incoming || !s.startsByItself() {
				return err
			}
			if failed := s.startLater(); failed != nil {
				return errors.Join(err, failed)
			}
			return fmt.Errorf("%w. The guest will start when its disks are ready, unless you run: systemctl stop '%s'", err, s.laterUnit())
		}
		if err := wait.Sleep(s.ctx, pollPause); err != nil {
			return err
		}
	}
}

func (s *step) disksReady() error {
	for _, d := range s.disks {
		if err := s.diskReady(d); err != nil {
			return err
		}
	}
	return nil
}

func (s *step) diskReady(d disk) error {
	switch {
	case d.unit != "":
		return s.unitReady(d)
	case d.atNode() && !s.isServed(d):
		return outage{errors.New("this host's node does not run: see systemctl status sheep")}
	case d.atNode():
		if _, _, err := s.find(d); isOutage(err) {
			return err
		}
	case !s.isServed(d) && strings.Contains(s.systemctl("list-jobs", "--no-legend", "sheep.service"), " start "):
		return outage{errors.New("this host's node, which may be the server of a disk, has not started yet")}
	}
	return nil
}

// unitReady takes the hook's own view of a VDI only as the explanation of a failure, since the
// disk's sheep-nbd may have another token.
func (s *step) unitReady(d disk) error {
	_, v, err := s.find(d)
	if isOutage(err) {
		return err
	}
	if s.systemctl("is-active", d.unit) == "active" {
		return nil
	}
	// Exit code 2 says that sheep-nbd has not reached the cluster.
	refuses := s.systemctl("show", "--value", "-p", "SubState", d.unit) == "auto-restart" &&
		!slices.Contains([]string{"0", "2"}, s.systemctl("show", "--value", "-p", "ExecMainStatus", d.unit))
	switch {
	case refuses && d.working() && errors.Is(err, fs.ErrNotExist):
		return err
	case refuses && v != nil && v.Encryption != nil && d.line.Values("key-file", "key-command") == nil:
		return fmt.Errorf("VDI %s is encrypted, and its server cannot open it: name its key with --key-file in a line of nbdtab, and see journalctl -u '%s'", d.vdi, d.unit)
	}
	return pending{fmt.Errorf("%s has not started: see journalctl -u '%[1]s'", d.unit)}
}
