package node

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/events"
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
	if works := slices.DeleteFunc(slices.Clone(opened), func(st *objstore.Store) bool { return st == nil }); err != nil && len(works) > 0 && onlyFailed(disks, opened) {
		opened = works // those that fail or hang at the start count as failed
		disks, err = s.setAside(disks)
	}
	if err == nil {
		err = dropSecondCopies(opened, s.log, s.self.events)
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
				for _, id := range opened[i].Groups() {
					s.homes.Store(state.GroupID(id), opened[i])
				}
			}
		}
		list = append(list, d)
	}
	s.opened = time.Now()
	s.list.Store(&list)
	s.detach()
	return nil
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

// dropSecondCopies leaves one copy of each group. A move that was cut short has left two (store
// rule 21). A whole copy wins over a mixture, then the one with more entries wins.
func dropSecondCopies(opened []*objstore.Store, log *slog.Logger, record *events.Log) error {
	at := map[objstore.GroupID]*objstore.Store{}
	dirty := map[*objstore.Store]bool{}
	for _, st := range opened {
		for _, id := range st.Groups() {
			keep, drop := st, at[id]
			if drop != nil {
				if preferred(drop.Group(id), keep.Group(id)) {
					keep, drop = drop, keep
				}
				log.Info("discarding a duplicate copy of a placement group", "group", uint32(id), "disk", drop.Identity().Disk, "kept", keep.Identity().Disk)
				if err := drop.DropGroup(id); err != nil {
					return err
				}
				dirty[drop] = true
				record.Count(events.Cleanup, "deleted second copies of placement groups that an interrupted move had left", 1)
			}
			at[id] = keep
		}
	}
	for st := range dirty {
		if err := st.SyncWait(); err != nil {
			return err
		}
	}
	return nil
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
		return st == nil && others || st != nil && slices.ContainsFunc(s.disks(), func(d *disk) bool { return d.store != st && d.usable() && d.store.Late() == 0 })
	}
	st, err := objstore.Open(cfg)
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
