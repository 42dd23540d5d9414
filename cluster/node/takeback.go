package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A drive that was missing or has failed is taken back in four steps: it is examined, its store is
// opened as after a power cut, the node takes a new incarnation if a drive has failed in this one
// (D1), and the drive's copies are sorted out:
//
//	the node has a whole copy elsewhere       that one counts; the drive's is offered (R34)
//	the node has none, or a mixture           the drive's copy is brought up to date
//	no node has another copy                  the group goes on with the drive's copy
//	another drive, in use later, is away too  that one may have a newer copy: this drive's counts as
//	                                          a mixture until the other is back, or is forced (D2)

// away reports whether a drive is missing or in quarantine.
func (d *disk) away() bool { return d.State == DiskMissing || d.State == DiskFailed }

var errNotThere = errors.New(whyNotThere)

// unreadableError says that a directory cannot tell which drive it is.
type unreadableError struct{ error }

func (e unreadableError) Unwrap() []error { return []error{e.error, errNotThere} }

// staleError says why a drive is an older copy of itself.
type staleError string

func (e staleError) Error() string { return string(e) }

// unusable reports whether a store cannot be used because its drive, or what is on it, is broken.
func unusable(err error) bool {
	return !vfs.Shortage(err) && (vfs.DriveError(err) || errors.Is(err, objstore.ErrDiskFailed) ||
		errors.Is(err, objstore.ErrCatalog) || errors.As(err, new(staleError)))
}

// startExamination runs examine in a goroutine that nobody has to wait for.
func (s *stores) startExamination(uuid, dir string) chan error {
	result := make(chan error, 1)
	go func() { result <- s.examine(s.known(uuid), dir) }()
	return result
}

// examine returns nil if dir holds the drive, and that is current and works. It writes nothing to a
// directory that holds something else.
func (s *stores) examine(k knownDisk, dir string) error {
	if id, err := s.identity(dir); err != nil {
		return unreadableError{err}
	} else if id.Disk != k.UUID {
		return errNotThere
	}
	if why, err := s.stale(dir, k); err != nil {
		return err
	} else if why != "" {
		return staleError(why)
	}
	// A replacement by release 0.4 has not noted which incarnation a failed drive should know.
	if _, err := objstore.ReadMeta(s.config(dir), nodedir.IncarnationsName); err == nil && k.Inc == 0 && k.State == DiskFailed && k.Failure == 0 {
		return staleError("it had failed before the node was replaced, and may be an outdated copy of the drive")
	}
	if err := vfs.Probe(s.self.fs, filepath.Join(dir, "obj")); err != nil && !vfs.NoRoom(err) {
		return err
	}
	return nil
}

// takeBack has the node use a drive again that has passed its examination. opMu is held.
func (ds *disks) takeBack(ctx context.Context, uuid, dir string) error {
	s := ds.stores
	was := s.find(uuid)
	if was == nil || !was.away() { // it was removed or added meanwhile
		return nil
	}
	d := &disk{knownDisk: s.known(uuid), returning: true}
	d.Dir, d.Lost = dir, false
	err := s.claim(dir)
	if err == nil {
		err = s.reopen(d)
	}
	if err == nil {
		err = ds.leaveFailureBehind(ctx, uuid)
	}
	if err == nil {
		err = ds.putToUse(ctx, d)
	}
	if err != nil {
		if d.store != nil {
			d.store.Close()
		}
		s.release(dir)
		return err
	}
	kept, err := ds.sortOut(d)
	if d.store.Err() == nil && ds.life.ctx.Err() == nil {
		now := *d
		now.returning = false
		s.replace(d, &now)
		ds.engine.DrivesBack()
		ds.engine.Holder().Announce(d.store)
	}
	if err != nil {
		ds.log.Warn("cannot sort out all copies on a drive that is back", "dir", dir, "err", err,
			"next", "check this drive: `sheep node disk list`, `dmesg`")
	}
	ds.log.Info("a drive that was "+map[DiskState]string{DiskMissing: "missing", DiskFailed: "in quarantine"}[was.State]+" is back",
		"dir", dir, "disk", uuid, "copies used", kept)
	ds.poke()
	return nil
}

// reopen opens a drive's store. The checkpoint repeats the writes at which it may have failed.
func (s *stores) reopen(d *disk) (err error) {
	d.store, err = s.openStore(d.Dir, true)
	if errors.Is(err, objstore.ErrLocked) && d.State == DiskFailed {
		return errors.New("a call to it that was given up has not returned yet")
	}
	if err == nil && d.State == DiskFailed {
		_ = d.store.Checkpoint() // a full drive returns too
		err = d.store.Err()
	}
	return err
}

// leaveFailureBehind takes a new incarnation if a drive has failed in this one (D1). opMu is held.
func (ds *disks) leaveFailureBehind(ctx context.Context, uuid string) error {
	self := ds.Self()
	if ds.failedIn != self.Inc && !slices.ContainsFunc(ds.stores.disks(), (*disk).hasFailed) {
		return nil
	}
	return ds.renew(ctx, self, append(ds.engine.Lacks(), ds.engine.GroupsOfDrive(uuid)...))
}

// putToUse adds the disk to those in use. Before that it marks copies as mixtures if another lost
// disk may have had newer ones. opMu is held.
func (ds *disks) putToUse(ctx context.Context, d *disk) error {
	s := ds.stores
	if s.lostSince(d) {
		for _, id := range d.store.Groups() {
			if err := d.store.Group(id).SetSyncing(); err != nil {
				return err
			}
		}
	}
	if d.State == DiskFailed {
		d.Returned, d.LastFault = time.Now().Unix(), d.Why
	}
	d.State, d.Was, d.Why, d.Failure, d.total, d.device = d.Was, "", "", 0, len(d.store.Groups()), s.device(d.Dir)
	if d.State != DiskRemoving {
		d.State = DiskFilling
	}
	if err := ds.proposeDisks(ctx, append(slices.DeleteFunc(slices.Clone(s.disks()), func(o *disk) bool { return o.UUID == d.UUID }), d)); err != nil {
		return err
	}
	if speed := ds.Map().Settings.ScrubSpeed; ds.Map().Formatted() {
		d.store.SetScrubRate(speed)
	}
	return s.join(d)
}

// lostSince says whether another disk is lost or in doubt, and may have been in use after this one.
func (s *stores) lostSince(d *disk) bool {
	return slices.ContainsFunc(s.disks(), func(o *disk) bool {
		return o.UUID != d.UUID && (o.away() || o.hasFailed() || o.inDoubt()) && s.usedLater(o.UUID, d.UUID)
	})
}

// usedLater reports whether drive a may have been in use after drive b had left. A missing drive
// was in use until its last incarnation ended.
func (s *stores) usedLater(a, b string) bool {
	history, x, y := s.self.get().Incarnations, s.known(a), s.known(b)
	if i, j := slices.Index(history, x.Inc), slices.Index(history, y.Inc); i != j {
		return i > j
	}
	return y.State == DiskFailed && (x.Failure == 0 || x.Failure >= y.Failure)
}

// busyPause is the pause before a busy group is asked again.
const busyPause = 10 * time.Millisecond

// sortOut keeps the disk's copies that are of use, and has the others dropped (R34). A group whose
// writes were all lost in the drive's failure continues empty there, as after a power cut.
func (ds *disks) sortOut(d *disk) (kept int, failed error) {
	groups := ds.engine.GroupsOfDrive(d.UUID)
	for _, id := range d.store.Groups() {
		groups = append(groups, state.GroupID(id))
	}
	slices.Sort(groups)
	for _, id := range slices.Compact(groups) {
		if ds.Map().Group(id) == nil { // its pool is gone, and Engine.DeleteRemoved deals with it
			continue
		}
		flip := func() { ds.stores.setHome(id, d.store) }
		use, err := ds.engine.TakeBack(id, d.store, flip)
		for errors.Is(err, replica.ErrBusy) && wait.Sleep(ds.life.ctx, busyPause) == nil {
			use, err = ds.engine.TakeBack(id, d.store, flip)
		}
		if err == nil && !use && d.store.Holds(objstore.GroupID(id)) {
			err = ds.engine.Outdated(id, d.store, "that were outdated on a drive that returned")
		}
		if err != nil {
			failed = fmt.Errorf("group %d: %w", id, err)
		} else if use {
			kept++
		}
	}
	return kept, failed
}
