package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/balance"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// DiskState is the state of a disk. doc.go draws what may follow what.
type DiskState = nodedir.DiskState

const (
	DiskInUse    = nodedir.DiskInUse
	DiskFilling  = nodedir.DiskFilling
	DiskRemoving = nodedir.DiskRemoving
	DiskMissing  = nodedir.DiskMissing
	DiskFailed   = nodedir.DiskFailed
)

// DiskInfo describes one disk of a node.
type DiskInfo struct {
	UUID, Dir  string
	State      DiskState
	Why        string            // it failed or is missing, or its groups do not move
	Store      *objstore.Store   // nil: it is missing, or failed before the node was started
	Groups     int               // on it; DiskFailed: that have no other disk yet
	Sharing    int               // disks of this node on its file system, itself included
	Device     uint64            // the number of its file system; 0: unknown
	Class      string            // "": it has no store
	Note       string            // DiskFailed: why it is not taken back
	Quarantine health.Quarantine // DiskFailed: what it waits for
	Returned   time.Time         // when it last came back from quarantine; zero: never
	LastFault  string            // why it had failed then
	Total      int               // DiskRemoving: groups on it when that began, or at the node's start
}

// disks changes which disks the node has while it runs, and moves groups to where they should be.
type disks struct {
	*membership
	life   *lifetime
	log    *slog.Logger
	stores *stores
	engine *replica.Engine
	leased func() bool
	end    func(error) // ends the node

	wake chan struct{} // has moveGroups look at the disks now
	none bool          // no disk works, and the node's groups went to others; watchDrives' own

	failedIn uint64                                                     // the last incarnation in which a drive has failed; opMu guards it
	renew    func(context.Context, state.Member, []state.GroupID) error // Node.reincarnate

	fixedVNodes bool
	evening     evening
	misplaced   atomic.Pointer[[]balance.Shortage] // groups for which no drive of their class has room
}

func newDisks(n *Node) *disks {
	n.stores.rescuer = n.rescuer
	return &disks{membership: n.membership, life: n.life, log: n.log, stores: n.stores, engine: n.engine, leased: n.Leased, wake: make(chan struct{}, 1),
		renew: n.reincarnate, end: n.service.fail,
		fixedVNodes: n.cfg.FixedVNodes && n.cfg.VNodes > 0}
}

// infos describes the disks.
func (ds *disks) infos() []DiskInfo {
	s := ds.stores
	var list []DiskInfo
	for _, d := range s.disks() {
		i := DiskInfo{UUID: d.UUID, Dir: d.Dir, State: d.State, Why: d.Why, Store: d.store, Total: d.total, Device: d.device}
		if d.store != nil {
			i.Sharing, i.Class = sharing(s.disks(), d), s.classOf(d)
			i.Groups = len(d.store.Groups())
			// A store that is being let go has another error.
			if err := d.store.Err(); errors.Is(err, objstore.ErrDiskFailed) && i.State != DiskFailed {
				i.State, i.Why = DiskFailed, faultOf(err)
			}
			if i.State == DiskFailed {
				i.Groups = len(ds.engine.GroupsOn(d.store))
			}
		}
		switch i.State {
		case DiskRemoving, DiskFilling:
			i.Why = d.stuck
		case DiskFailed:
			i.Note, i.Quarantine = d.stuck, cmp.Or(d.quarantine, health.QuarantineWaiting)
		}
		if d.Returned != 0 {
			i.Returned, i.LastFault = time.Unix(d.Returned, 0), d.LastFault
		}
		list = append(list, i)
	}
	return list
}

// add takes a directory in as another disk: see Node.AddDisk.
func (ds *disks) add(ctx context.Context, dir string) (uuid string, err error) {
	if uuid, err = ds.takeDir(ctx, dir); err != nil {
		return "", fmt.Errorf("add drive %s: %w", dir, err)
	}
	ds.poke()
	return uuid, nil
}

// answerWait is how long `sheep node disk add` waits for a directory that does not answer.
const answerWait = 20 * time.Second

// returnedAt returns the drive that is away and is now in dir, if it passes its examination. "" and
// no error: dir holds no such drive.
func (ds *disks) returnedAt(ctx context.Context, dir string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	for _, d := range ds.stores.disks() {
		if !d.away() {
			continue
		}
		select {
		case err := <-ds.stores.startExamination(d.UUID, dir):
			if !errors.Is(err, errNotThere) || d.Dir == dir && errors.As(err, new(unreadableError)) {
				return d.UUID, err
			}
		case <-ctx.Done():
			return "", fmt.Errorf("it does not answer: %w", ctx.Err())
		}
	}
	return "", nil
}

func (ds *disks) takeDir(ctx context.Context, dir string) (string, error) {
	s := ds.stores
	switch {
	case ds.Self().Node == state.NoNode || s.list.Load() == nil:
		return "", fmt.Errorf("this node is not part of a cluster yet: %w", syscall.EAGAIN)
	case s.gateway:
		return "", fmt.Errorf("this node is a witness and stores no data: start it without --witness or --vnodes 0: %w", fs.ErrInvalid)
	case !filepath.IsAbs(dir):
		return "", fmt.Errorf("use an absolute path: %w", fs.ErrInvalid)
	}
	dir = filepath.Clean(dir)
	back, err := ds.returnedAt(ctx, dir)
	if err != nil {
		return "", err
	}
	s.opMu.Lock()
	defer s.opMu.Unlock()
	if back != "" {
		return back, ds.takeBack(ctx, back, dir)
	}
	if err := s.refuseDir(dir); err != nil {
		return "", err
	}
	f := found{dir: dir}
	id, err := s.identity(dir)
	self := s.self.get()
	switch {
	case err != nil:
		return "", err
	case id.Disk == "":
		if err := cmp.Or(s.refuseInstead(dir), s.refuseNew(dir)); err != nil {
			return "", err
		}
	case slices.Contains(self.Gone, id.Disk):
		return "", fmt.Errorf("it holds drive %s, which was removed from this node: %s: %w", id.Disk, health.ForRemovedDrive(dir), fs.ErrExist)
	case slices.ContainsFunc(self.Disks, func(k knownDisk) bool { return k.UUID == id.Disk }):
		return "", fmt.Errorf("it is a copy of drive %s of this node: %s: %w", id.Disk, health.ForCopiedDrive(dir), fs.ErrExist)
	case id.Cluster == state.BaseIdentity(ds.Cluster()) && id.Node == self.UUID:
		f.disk = id.Disk // an earlier attempt
	case id.Cluster == state.BaseIdentity(ds.Cluster()):
		return "", fmt.Errorf("it belongs to node %s. If that node has lost its first directory, start it with --replace and this directory: %w", id.Node, fs.ErrExist)
	default:
		return "", fmt.Errorf("it belongs to node %s of cluster %s: %w", id.Node, id.Cluster, fs.ErrExist)
	}
	if err := s.claim(dir); err != nil {
		return "", err
	}
	d, err := ds.takeIn(ctx, &f)
	if err != nil {
		s.release(dir)
		return "", err
	}
	ds.log.Info("drive added", "dir", dir, "disk", d.UUID)
	return d.UUID, nil
}

// takeIn makes the disk's store, has the cluster agree that it is ours (store rule 21), and adds it
// to the list. opMu is held.
func (ds *disks) takeIn(ctx context.Context, f *found) (*disk, error) {
	s := ds.stores
	if err := s.create(f, ds.Cluster()); err != nil {
		return nil, err
	}
	st, err := s.openStore(f.dir, len(s.all()) > 0)
	if err != nil {
		return nil, err
	}
	d := &disk{knownDisk: knownDisk{UUID: f.disk, Dir: f.dir, State: DiskFilling}, store: st, device: s.device(f.dir)}
	if err := ds.proposeDisks(ctx, append(slices.Clone(s.disks()), d)); err != nil {
		st.Close()
		return nil, err
	}
	if speed := ds.Map().Settings.ScrubSpeed; ds.Map().Formatted() {
		st.SetScrubRate(speed)
	}
	if err := s.join(d); err != nil {
		st.Close()
		return nil, err
	}
	return d, nil
}

func (ds *disks) proposeDisks(ctx context.Context, disks []*disk) error {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	res, err := ds.Propose(ctx, &state.Command{ID: consensus.NewID(), Time: time.Now(), Disks: ds.description(disks)})
	if err != nil {
		return fmt.Errorf("register it with the cluster: %w", err)
	}
	return res.Err()
}

// poke has moveGroups look at the disks now.
func (ds *disks) poke() {
	select {
	case ds.wake <- struct{}{}:
	default:
	}
}

// errLastDisk: the node would have no disk left.
var errLastDisk = errors.New("it is the last working drive of this node: drain the node, or add another drive first")

// remove begins to empty a disk: see Node.RemoveDisk.
func (ds *disks) remove(name string) error {
	s := ds.stores
	s.opMu.Lock()
	defer s.opMu.Unlock()
	d := s.find(name)
	if d == nil {
		return fmt.Errorf("remove drive %s: it is not a drive of this node: %w", name, fs.ErrNotExist)
	}
	if err := ds.refuseRemoval(d); err != nil {
		return fmt.Errorf("remove drive %s: %w", d.Dir, err)
	}
	if d.State == DiskRemoving {
		return nil
	}
	if d.State == DiskFailed || d.State == DiskMissing {
		return ds.letGo(d)
	}
	now := *d
	now.State, now.Why, now.total = DiskRemoving, "", len(d.store.Groups())
	if err := s.note(&now); err != nil {
		return err
	}
	s.replace(d, &now)
	ds.log.Info("moving a drive's data to the node's other drives", "dir", d.Dir, "disk", d.UUID, "groups", now.total)
	ds.poke()
	return nil
}

// refuseRemoval says why a disk cannot go. opMu is held.
func (ds *disks) refuseRemoval(d *disk) error {
	s := ds.stores
	if d.store == nil || d.State == DiskFailed || d.store.Err() != nil {
		return ds.refuseLoss(d)
	}
	if d.inDoubt() && ds.refuseLoss(d) != nil {
		return errInDoubt
	}
	m, class := ds.Map(), s.classOf(d)
	room, others := map[string]int64{}, map[string]int{} // by class; "": all
	for _, o := range s.disks() {
		if o != d && o.usable() {
			sp := o.store.Space()
			left := min(max(0, m.Settings.CopyRoom(sp.Total, o.store.DataBytes(), sp.Free)), 1<<54)
			for _, class := range []string{"", s.classOf(o)} {
				room[class] += left
				others[class]++
			}
		}
	}
	switch all, ofClass := bytesOn(m, d.store, class); {
	case others[""] == 0:
		return fmt.Errorf("%w: %w", errLastDisk, syscall.EBUSY)
	case ofClass > 0 && others[class] == 0:
		return fmt.Errorf("it is this node's last %s drive, and holds VDIs of that class: add another, or move them to other nodes with `sheep node disk class %s unused`: %w", class, d.Dir, syscall.EBUSY)
	case ofClass > room[class]:
		return fmt.Errorf("the node's other %s drives have room for %d MiB, but it holds %d MiB of that class: add a drive, or drain the node: %w", class, room[class]>>20, ofClass>>20, syscall.ENOSPC)
	case all > room[""]:
		return fmt.Errorf("the node's other drives have room for %d MiB, but it holds %d MiB: add a drive, or drain the node: %w", room[""]>>20, all>>20, syscall.ENOSPC)
	}
	return nil
}

// refuseLoss refuses to let go of a disk that is lost, if it had the only copies of groups as far
// as this node knows. opMu is held.
func (ds *disks) refuseLoss(d *disk) error {
	self := ds.Self()
	if me := ds.Map().Node(self.Node); me == nil || me.Inc != self.Inc { // an old map
		return fmt.Errorf("this node is not in service yet, so it cannot tell whether the drive holds the only copy of any data: %w", syscall.EAGAIN)
	}
	left := ds.onlyCopies(d)
	if left == 0 {
		return nil
	}
	return fmt.Errorf("%d groups have their only copy on it, or on another lost drive of this node: %s: %w", left, health.ForOnlyCopies, syscall.EBUSY)
}

// onlyCopies counts the groups whose in-sync set cannot do without a lost drive of this node.
func (ds *disks) onlyCopies(d *disk) int {
	n := ds.engine.LostGroups()
	if d.store != nil {
		n += ds.engine.NamedOn(d.store)
	}
	return n
}

// bytesOn is what the groups and shards on a disk take: all, and those of pools with a class.
func bytesOn(m *state.Map, s *objstore.Store, class string) (all, ofClass int64) {
	add := func(id state.GroupID, bytes int64) {
		all += bytes
		if p := m.Pool(id.Pool()); p != nil && p.Class == class {
			ofClass += bytes
		}
	}
	for _, id := range s.Groups() {
		bytes, _ := s.BytesIn(id)
		add(state.GroupID(id), bytes)
	}
	for id, bytes := range s.Shards().Usage() {
		add(state.GroupID(id), bytes)
	}
	return all, ofClass
}

// letGo forgets a disk that is empty or lost. After a crash it is called again, and does the rest.
// opMu is held.
func (ds *disks) letGo(d *disk) error {
	s := ds.stores
	if d.State == DiskFailed || d.State == DiskMissing {
		if d.store != nil {
			go d.store.Close() // its disk may never answer
		}
	} else {
		if err := d.store.Close(); err != nil {
			return err
		}
		if err := objstore.Retire(s.config(d.Dir)); err != nil {
			return err
		}
	}
	err := s.self.change(func(id *identity) {
		id.Disks = slices.DeleteFunc(id.Disks, func(k knownDisk) bool { return k.UUID == d.UUID })
		id.Gone = append(id.Gone, d.UUID)
	})
	if err != nil {
		return err
	}
	s.publish(slices.DeleteFunc(slices.Clone(s.disks()), func(o *disk) bool { return o == d }))
	s.release(d.Dir)
	s.incMu.Lock()
	s.spreadDriveList()
	s.incMu.Unlock()
	ds.log.Info("drive removed", "dir", d.Dir, "disk", d.UUID)
	ds.life.spawn(func() { // if this fails, the next registration tells the cluster
		if err := ds.proposeDisks(ds.life.ctx, s.disks()); err != nil {
			ds.log.Info("report a removed drive to the cluster", "err", err)
		}
	})
	return nil
}
