package node

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pkg/xattr"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// stores are the node's disks. They are opened, or made, once the node belongs to a cluster.
type stores struct {
	prepare  func(*objstore.Store) error // if set, runs on each store that is opened
	checkNew func(dir string) error      // Config.CheckNewDrive

	cfg     objstore.Config
	named   []string // the directories that the node was started with
	self    *dir     // the node's, which remembers its disks
	gateway bool     // the node stores nothing: no disk is made
	boot    string   // of the machine
	log     *slog.Logger

	class   string              // Config.Class
	classes sync.Map            // a drive's UUID → the class that was detected
	agreed  func() *state.Map   // the newest cluster map
	member  func() state.Member // this node

	replaceFlag bool     // the node was started with Config.Replace
	rescuer     *rescuer // set by newDisks

	opMu  opMutex              // one change of the list at a time; guards locks
	locks map[string]io.Closer // of the directories but the node's own
	incMu opMutex              // one at a time tells disks the incarnations; taken after opMu
	list  atomic.Pointer[[]*disk]
	homes sync.Map // state.GroupID → *objstore.Store
	// seconds were found when the disks were opened, and wait for moveGroups.
	seconds atomic.Pointer[[]secondCopy]
	// opening has the progress of each directory whose store is being opened.
	opening sync.Map
	// opened is when the disks were; it is set before list.
	opened time.Time
}

// opMutex is a mutex that is held while a disk is closed, or the cluster agrees to something. It is
// a channel so that a simulated clock can pass while somebody waits for it.
type opMutex chan struct{}

func (m opMutex) Lock()   { m <- struct{}{} }
func (m opMutex) Unlock() { <-m }

// disk is one of the node's disks. It is never changed: another value takes its place in the list.
type disk struct {
	knownDisk
	store *objstore.Store // nil: it is missing, or failed in an earlier process; closed if it has failed
	total int             // groups on it when its removal began, or at the node's start
	stuck string          // why not all groups move that should move to or from it, or why it stays in quarantine

	quarantine health.Quarantine // of a failed drive, once it was examined
	returning  bool              // it is being taken back, and its copies are not sorted out yet

	device uint64 // its file system; 0: it is not known
}

// usable says that groups may be given a place on it.
func (d *disk) usable() bool {
	return d.store != nil && d.store.Err() == nil && d.State != DiskRemoving && d.State != DiskFailed
}

// newStores refuses disks that cannot be this node's, locks their directories, and makes sure that
// a store can live in each.
func newStores(cfg Config, self *dir) (*stores, error) {
	s := &stores{cfg: cfg.Store, self: self, gateway: cfg.VNodes == 0, boot: cfg.BootID, log: cfg.Logger, locks: map[string]io.Closer{}, opMu: make(opMutex, 1), incMu: make(opMutex, 1),
		replaceFlag: cfg.Replace, class: cfg.Class, checkNew: cfg.CheckNewDrive}
	for _, d := range cfg.Dirs {
		if s.cfg.FS == nil {
			if abs, err := filepath.Abs(d); err == nil {
				d = abs
			}
		}
		s.named = append(s.named, d)
	}
	if err := s.claimAll(); err != nil {
		s.unlock()
		return nil, err
	}
	s.makeUnusedPrivate()
	return s, nil
}

// claimAll claims the directories of all drives that are there.
func (s *stores) claimAll() error {
	// This comes first: nothing is written to a directory whose disk is not mounted.
	disks, _, err := s.check(s.self.get().Cluster)
	if err != nil {
		return err
	}
	if self := s.self.get(); self.Cluster == "" || self.Replacing { // a witness keeps its votes there
		if err := s.refuseNew(s.named[0]); err != nil {
			return err
		}
	}
	for _, f := range disks {
		if f.disk == "" {
			if err := s.refuseNew(f.dir); err != nil {
				return err
			}
		}
		// A drive that does not work, a read-only one for example, fails when it is opened.
		if err := s.claim(f.dir); err != nil && (f.disk == "" || f.dir == s.named[0] || !vfs.DriveError(err)) {
			return err
		}
	}
	return nil
}

// refuseNew says why a directory that holds nothing of this node yet must not be used.
func (s *stores) refuseNew(dir string) error {
	if s.checkNew == nil || s.cfg.FS != nil {
		return nil
	}
	return s.checkNew(dir)
}

// claim locks a directory, and sees whether objects can live there. The node's own is locked
// already.
func (s *stores) claim(dir string) error {
	if s.cfg.FS != nil { // a simulation's: nobody else has it
		return nil
	}
	s.makePrivate(dir)
	if dir == s.named[0] {
		return probeXattr(dir)
	}
	if s.locks[dir] != nil {
		return nil
	}
	lock, err := lockDir(vfs.OS{}, dir)
	if err != nil {
		return err
	}
	if err := probeXattr(dir); err != nil {
		lock.Close()
		return err
	}
	s.locks[dir] = lock
	return nil
}

// probeXattr refuses a file system that cannot hold objects, before a cluster is formed on it.
func probeXattr(dir string) error {
	f, err := os.CreateTemp(dir, ".probe-*")
	if vfs.NoRoom(err) { // whatever needs the room waits for it, and says so
		return nil
	}
	if err != nil {
		return fmt.Errorf("use %s: %w", dir, err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := xattr.FSet(f, "user.sheepdog", []byte("probe")); err != nil && !vfs.NoRoom(err) {
		return fmt.Errorf("the file system of %s does not support user extended attributes: use ext4, xfs or btrfs, or mount it with user_xattr (%w)", dir, err)
	}
	return nil
}

func (s *stores) config(dir string) objstore.Config {
	cfg := s.cfg
	cfg.Dir, cfg.Logger = dir, s.log
	return cfg
}

// detach has a disk that hangs hold nobody up, if the node has others. opMu is held.
func (s *stores) detach() {
	all := s.all()
	for _, st := range all {
		st.Detach(len(all) > 1)
	}
}

// late is the longest time that a working disk has not answered.
func (s *stores) late() (longest time.Duration) {
	for _, d := range s.disks() {
		if d.store != nil && d.store.Err() == nil {
			longest = max(longest, d.store.Late())
		}
	}
	return longest
}

// disks lists the node's disks. There are none before they are open.
func (s *stores) disks() []*disk {
	if l := s.list.Load(); l != nil {
		return *l
	}
	return nil
}

// all lists the open stores.
func (s *stores) all() (list []*objstore.Store) {
	for _, d := range s.disks() {
		if d.store != nil {
			list = append(list, d.store)
		}
	}
	return list
}

// lostDisk says whether the node has lost what was on one of its disks, or has yet to take it back.
func (s *stores) lostDisk() bool {
	return slices.ContainsFunc(s.disks(), func(d *disk) bool {
		return d.State == DiskFailed || d.State == DiskMissing || d.returning || d.store != nil && errors.Is(d.store.Err(), objstore.ErrDiskFailed)
	})
}

// bytes is the size of all disks together.
func (s *stores) bytes() uint64 {
	var sum uint64
	for _, d := range registered(s.disks()) {
		sum += d.Bytes
	}
	if s.list.Load() == nil { // they are made when the node joins a cluster
		f := s.cfg.FS
		if f == nil {
			f = vfs.OS{}
		}
		seen := map[uint64]bool{0: false}
		for _, d := range s.named {
			dev := s.device(d)
			if st, err := f.Statfs(d); err == nil && !seen[dev] {
				sum += uint64(st.Total)
				seen[dev] = dev != 0
			}
		}
	}
	return sum
}

// close checkpoints and closes every store.
func (s *stores) close() error {
	s.opMu.Lock()
	defer s.opMu.Unlock()
	var errs []error
	for _, d := range s.disks() {
		if d.store == nil {
			continue
		}
		if err := d.store.Close(); err != nil && !errors.Is(err, objstore.ErrDiskFailed) {
			errs = append(errs, fmt.Errorf("close store %s: %w", d.Dir, err))
		}
	}
	return errors.Join(errs...)
}

func (s *stores) unlock() {
	for _, l := range s.locks {
		l.Close()
	}
}

// publish makes a list the present one. opMu is held.
func (s *stores) publish(list []*disk) {
	s.list.Store(&list)
	s.detach()
}

// replace puts a disk's new value into the list. opMu is held.
func (s *stores) replace(old, now *disk) {
	list := slices.Clone(s.disks())
	if i := slices.Index(list, old); i >= 0 {
		list[i] = now
	}
	s.publish(list)
}

// note makes a disk's state durable.
func (s *stores) note(d *disk) error {
	return s.self.change(func(id *identity) {
		for i := range id.Disks {
			if id.Disks[i].UUID == d.UUID {
				id.Disks[i].State, id.Disks[i].Why = d.State, d.Why
			}
		}
	})
}

func (s *stores) release(dir string) {
	if l := s.locks[dir]; l != nil {
		l.Close()
		delete(s.locks, dir)
	}
}

// known is what node.json says about a drive.
func (s *stores) known(uuid string) knownDisk {
	list := s.self.id.Load().Disks
	if i := slices.IndexFunc(list, func(k knownDisk) bool { return k.UUID == uuid }); i >= 0 {
		return list[i]
	}
	return knownDisk{}
}

// find returns the disk with that directory or identity.
func (s *stores) find(name string) *disk {
	for _, d := range s.disks() {
		if d.UUID == name || d.Dir == filepath.Clean(name) {
			return d
		}
	}
	return nil
}

// join makes a disk that is new, or back, one of the list. First the disk is told the node's
// incarnations, and node.json notes the disk. opMu is held.
func (s *stores) join(d *disk) error {
	s.incMu.Lock()
	defer s.incMu.Unlock()
	history := s.self.get().Incarnations
	if err := setIncarnations(d.store, history); err != nil {
		return err
	}
	d.Inc = history[len(history)-1]
	err := s.self.change(func(id *identity) {
		if i := slices.IndexFunc(id.Disks, func(k knownDisk) bool { return k.UUID == d.UUID }); i >= 0 {
			id.Disks[i], id.Since = d.knownDisk, 0 // it lacks what was acknowledged meanwhile
			return
		}
		id.Disks = append(id.Disks, d.knownDisk)
	})
	if err != nil {
		return err
	}
	list := slices.Clone(s.disks())
	if i := slices.IndexFunc(list, func(o *disk) bool { return o.UUID == d.UUID }); i >= 0 {
		list[i] = d
	} else {
		list = append(list, d)
	}
	s.publish(list)
	s.spreadDriveList()
	return nil
}

// refuseDir says why a directory cannot be another disk.
func (s *stores) refuseDir(dir string) error {
	if s.cfg.FS != nil {
		return nil
	}
	st, err := os.Stat(dir)
	if err != nil {
		return err
	}
	if !st.IsDir() {
		return fmt.Errorf("it is not a directory: %w", syscall.ENOTDIR)
	}
	for _, d := range s.disks() {
		if d.State == DiskMissing {
			continue
		}
		if have, err := os.Stat(d.Dir); err == nil && os.SameFile(st, have) {
			return fmt.Errorf("it is already a drive of this node (%s): %w", d.UUID, fs.ErrExist)
		}
	}
	return nil
}
