package node

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A disk is missing if it is not there when the node starts, or cannot be read. For the node that
// is as if the disk had failed: its other disks serve, and the groups are brought up to date on
// them. Nothing is written to the directory where the disk was.
//
// The node goes on looking there (quarantine.go). It knows a disk by its identity, never by its
// place.

const whyNotThere = "nothing is mounted there, or a different drive is"

// whyBack is said of a disk that was missing, and is there when the node starts.
const whyBack = "it is back, and will be used when the node is in service"

// asMissing describes a known disk that is missing. dir is where it was found; "": nowhere.
func asMissing(k knownDisk, dir, why string) knownDisk {
	if k.State != DiskMissing {
		k.Was, k.State = k.State, DiskMissing
	}
	switch {
	case dir != "":
		k.Dir, k.Why = dir, whyBack
	case k.Lost:
		k.Why = whyLost
	case why != "":
		k.Why = why
	default:
		k.Why = whyNotThere
	}
	return k
}

// unreadable says whether err means that the identity of a disk of this node is damaged or cannot
// be read, or that of one that was removed from it.
func (s *stores) unreadable(dir string, err error) bool {
	var no syscall.Errno
	self := s.self.get()
	damaged := errors.Is(err, objstore.ErrChecksum) || errors.Is(err, objstore.ErrFormat) && !errors.Is(err, errors.ErrUnsupported)
	return (damaged || errors.As(err, &no)) && !vfs.Shortage(err) && (hasDir(self.Disks, dir) || slices.Contains(self.Vacated, dir))
}

// withoutNew leaves out the empty directories while a disk is nowhere to be found. One of them may
// be where the disk should be mounted.
func (s *stores) withoutNew(list []found, missing []knownDisk) []found {
	if !slices.ContainsFunc(missing, func(k knownDisk) bool { return k.State == DiskMissing && k.Why != whyBack }) {
		return list
	}
	return slices.DeleteFunc(list, func(f found) bool {
		if f.disk == "" && f.dir != s.named[0] {
			s.log.Warn("this directory is empty while a drive of the node is missing, so it is not used", "dir", f.dir,
				"next", "mount the drive, or run `sheep node disk add` for a new one")
		}
		return f.disk == ""
	})
}

// noteMissing makes it durable which disks are missing, and where failed ones are now. opMu is
// held.
func (s *stores) noteMissing(missing []knownDisk) error {
	changed := false
	for _, k := range missing {
		if k.State == DiskMissing && k.Why != whyBack && !k.Lost {
			s.log.Error("a drive of this node is missing; continuing with the other drives",
				"dir", k.Dir, "disk", k.UUID, "why", k.Why, "next", "mount it; "+health.SeeStatus)
		}
		changed = changed || !slices.Contains(s.self.get().Disks, k)
	}
	if !changed {
		return nil
	}
	return s.self.change(func(id *identity) {
		for _, k := range missing {
			id.Disks[slices.IndexFunc(id.Disks, func(o knownDisk) bool { return o.UUID == k.UUID })] = k
		}
	})
}

// refuseInstead refuses a new disk in a directory where a missing one should be.
func (s *stores) refuseInstead(dir string) error {
	for _, d := range s.disks() {
		if d.State == DiskMissing && d.Dir == dir {
			return fmt.Errorf("drive %s of this node is missing here: %s: %w", d.UUID, health.ForMissingDrive(d.UUID), fs.ErrExist)
		}
	}
	return nil
}
