package node

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// open opens the stores of all disks at once, and makes those that are not there yet.
func (s *stores) open(cluster string) error {
	// A rescue asks without a quorum, while others may hold the mutex and wait for one.
	if s.list.Load() != nil {
		return nil
	}
	s.opMu.Lock()
	defer s.opMu.Unlock()
	if s.list.Load() != nil {
		return nil
	}
	disks, missing, err := s.check(cluster)
	if err != nil {
		return err
	}
	if err = s.noteMissing(missing); err != nil {
		return err
	}
	if disks, err = s.setAside(disks); err != nil {
		return err
	}
	if err := forAll(disks, func(i int) error { return s.create(&disks[i], cluster) }); err != nil {
		return err
	}
	if err := s.noteDisks(disks); err != nil { // before anything is written to them
		return err
	}
	opened := make([]*objstore.Store, len(disks))
	err = forAll(disks, func(i int) (err error) {
		opened[i], err = s.openStore(disks[i].dir, len(disks) > 1)
		if unusable(err) {
			disks[i].stale = err.Error()
		}
		return err
	})
	if works := slices.DeleteFunc(slices.Clone(opened), func(st *objstore.Store) bool { return st == nil }); err != nil && onlyFailed(disks, opened) {
		opened = works // those that fail or hang at the start count as failed
		disks, err = s.setAside(disks)
	}
	var homes map[objstore.GroupID]*objstore.Store
	var seconds []secondCopy
	if err == nil {
		homes, seconds, err = chooseCopies(opened, s.log)
	}
	if err != nil {
		for _, st := range opened {
			if st != nil {
				st.Close()
			}
		}
		return err
	}
	var list []*disk
	for _, k := range s.self.get().Disks {
		d := &disk{knownDisk: k}
		for i := range disks {
			if disks[i].disk == k.UUID {
				d.store = opened[i]
				d.total = len(opened[i].Groups())
				d.device = s.device(d.Dir)
			}
		}
		list = append(list, d)
	}
	for id, st := range homes {
		s.setHome(state.GroupID(id), st)
	}
	s.seconds.Store(&seconds)
	s.opened = time.Now()
	s.list.Store(&list)
	s.detach()
	return nil
}

// Opening describes the drives that the node's start waits for; "": there are none.
func (n *Node) Opening() string {
	var list []string
	for dir, progress := range n.stores.opening.Range {
		list = append(list, fmt.Sprintf("drive %s: %s", dir, progress))
	}
	switch {
	case len(list) == 0 || n.stores.list.Load() != nil:
		return ""
	case len(list) == 1:
		return list[0]
	}
	return fmt.Sprintf("%d drives, such as %s", len(list), slices.Min(list))
}

// onlyFailed says whether all disks that could not be opened are broken.
func onlyFailed(disks []found, opened []*objstore.Store) bool {
	for i, d := range disks {
		if opened[i] == nil && d.stale == "" {
			return false
		}
	}
	return true
}

// secondCopy is a copy of a group of which another drive of the node has a better one.
type secondCopy struct {
	group state.GroupID
	store *objstore.Store
}

// chooseCopies chooses one copy of each group. There are two if a move was cut short (store rule
// 21), or if an outdated copy was not deleted yet. A whole copy wins over a mixture, then the one
// with more entries wins. The others are marked as mixtures, so that they lose after a restart too.
func chooseCopies(opened []*objstore.Store, log *slog.Logger) (at map[objstore.GroupID]*objstore.Store, seconds []secondCopy, err error) {
	at = map[objstore.GroupID]*objstore.Store{}
	dirty := map[*objstore.Store]bool{}
	for _, st := range opened {
		for _, id := range st.Groups() {
			keep, other := st, at[id]
			if other != nil {
				if preferred(other.Group(id), keep.Group(id)) {
					keep, other = other, keep
				}
				log.Info("found a duplicate copy of a placement group", "group", uint32(id), "disk", other.Identity().Disk, "kept", keep.Identity().Disk)
				if err := other.Group(id).SetSyncing(); err != nil {
					return nil, nil, err
				}
				dirty[other] = true
				seconds = append(seconds, secondCopy{state.GroupID(id), other})
			}
			at[id] = keep
		}
	}
	for st := range dirty {
		if err := st.SyncWait(); err != nil {
			return nil, nil, err
		}
	}
	return at, seconds, nil
}

// outdateSeconds has the second copies deleted that the node has found at its start (R34). The
// engine must know them before it serves, because a force may have chosen one of them (R40).
func (j *joiner) outdateSeconds() {
	list := j.stores.seconds.Swap(nil)
	if list == nil {
		return
	}
	for _, c := range *list {
		if err := j.service.engine.Outdated(c.group, c.store, "that another of its drives has too"); err != nil {
			j.log.Debug("give up a second copy", "group", c.group, "err", err) // its drive has failed
		}
	}
}

// preferred says whether a is the copy to keep.
func preferred(a, b *objstore.Group) bool {
	if a.Syncing() != b.Syncing() {
		return b.Syncing()
	}
	x, y := a.Last(), b.Last()
	return x.Term > y.Term || x.Term == y.Term && x.LSN >= y.LSN
}

// forAll calls f for every disk at once.
func forAll(disks []found, f func(i int) error) error {
	errs := make([]error, len(disks))
	var wg sync.WaitGroup
	for i := range disks {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// create makes the store of a directory that has none.
func (s *stores) create(f *found, cluster string) error {
	if f.disk != "" {
		return nil
	}
	id := objstore.Identity{Cluster: state.BaseIdentity(cluster), Disk: newUUID(), Node: s.self.get().UUID}
	if err := objstore.Create(s.config(f.dir), id); err != nil {
		return err
	}
	f.disk = id.Disk
	return nil
}

// noteDisks makes it durable which disks the node has, and where. Disks that failed stay in the
// record. Those whose removal was all but complete go.
func (s *stores) noteDisks(disks []found) error {
	was := s.self.get()
	var now []knownDisk
	gone := was.Gone
	for _, f := range disks {
		k := knownDisk{UUID: f.disk}
		if i := slices.IndexFunc(was.Disks, func(k knownDisk) bool { return k.UUID == f.disk }); i >= 0 {
			k = was.Disks[i]
		}
		k.Dir = f.dir
		now = append(now, k)
	}
	for _, k := range was.Disks {
		switch {
		case slices.ContainsFunc(now, func(n knownDisk) bool { return n.UUID == k.UUID }):
		case k.State == DiskRemoving:
			gone = append(gone, k.UUID)
		default:
			now = append(now, k)
		}
	}
	if slices.Equal(now, was.Disks) && len(gone) == len(was.Gone) {
		return nil
	}
	return s.self.change(func(id *identity) { id.Disks, id.Gone = now, gone })
}

// openStore opens a disk's store. A disk that hangs counts as failed after a while, if another one
// works and answers. If none does, the fault is not the disk's, or giving it up would help nobody.
// Until then the node asks for no lease (service.stuck).
func (s *stores) openStore(dir string, others bool) (*objstore.Store, error) {
	cfg := s.config(dir)
	cfg.Detached = others
	var self atomic.Pointer[objstore.Store]
	cfg.MayEnd = func() bool {
		st := self.Load()
		if st == nil {
			return others
		}
		return slices.ContainsFunc(s.disks(), func(d *disk) bool {
			return d.store != st && d.usable() && d.store.Late() == 0 && !d.store.WaitsForRoom()
		})
	}
	cfg.OnOpening = func(progress string) { s.opening.Store(dir, progress) }
	st, err := objstore.Open(cfg)
	s.opening.Delete(dir)
	self.Store(st)
	if err == nil { // a resync may bring encoded blocks at once
		st.SetLevel(s.self.get().Format)
	}
	if err == nil && s.prepare != nil {
		if err = s.prepare(st); err != nil {
			st.Close()
			return nil, err
		}
	}
	return st, err
}
