package node

import (
	"errors"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// whyLost is said of the drive that went with a node's first directory.
const whyLost = "it was lost with the node's identity, and is forgotten when no group depends on it"

// inheritance is what the drives of a replaced node say about it.
type inheritance struct {
	at      map[string]string // drive → the directory where it is now
	history []uint64          // the old node's incarnations, up to its last registered one
	list    driveList         // zero if no drive has one
}

// inherit rebuilds node.json for the drives of old, whose incarnation has ended. It decides nothing
// about a single drive: the start that follows finds which are missing or older copies.
func (s *stores) inherit(m *state.Map, old *state.Node, drives []drive) error {
	s.opMu.Lock()
	defer s.opMu.Unlock()
	h := s.readInheritance(old, drives)
	if h.history == nil {
		return fmt.Errorf("no drive knows its last incarnation %x: they are outdated copies, or had failed. Name its other drives too. %s",
			old.Inc, health.ForNewNode)
	}
	if state.Related(h.list.Cluster, m.Cluster) && state.RescueFrom(m.Rescues, h.list.Cluster) == nil { // N7
		return errors.New("they belong to a rescued cluster that runs apart from this one. " + health.ForRescuedDrives)
	}
	for _, d := range drives {
		if err := s.claim(d.dir); err != nil {
			return err
		}
	}
	known := h.knownDisks(old, s.named[0])
	// Unless the old first directory was no drive, the new one becomes one.
	firstStores := h.list.First == "" || slices.ContainsFunc(h.list.Drives, func(k knownDisk) bool { return k.Dir == h.list.First })
	if err := s.inheritDivergence(h, known, h.diverged(m, old)); err != nil {
		return err
	}
	if h.list.Node == "" {
		// A drive may have been lost earlier. While one is missing, no group passes for empty.
		known = append(known, knownDisk{UUID: newUUID(), Dir: s.named[0], Inc: old.Inc, Lost: true})
	}
	known, err := s.prepareFirst(known, m.Cluster, firstStores)
	if err != nil {
		return err
	}
	gone := h.list.Gone
	for _, d := range drives {
		if !slices.ContainsFunc(known, func(k knownDisk) bool { return k.UUID == d.Disk }) && !slices.Contains(gone, d.Disk) {
			gone = append(gone, d.Disk)
		}
	}
	former := slices.Clone(old.Former)
	if h.list.Node != "" && m.NodeEverOf(h.list.Node) == nil {
		former = append(former, h.list.Node) // a replacement that never registered
	}
	err = s.self.change(func(id *identity) {
		id.Replacing, id.Former, id.Format = false, append(former, old.UUID), m.Level()
		id.Incarnations, id.Disks, id.Gone, id.Vacated = h.history, known, gone, h.list.Vacated
		id.WriteCount = m.WriteCounts[old.ID]
	})
	if err != nil {
		return err
	}
	return s.claimAll()
}

// readInheritance believes only drives that the old node used to its end (store rule 21).
func (s *stores) readInheritance(old *state.Node, drives []drive) *inheritance {
	h := &inheritance{at: map[string]string{}}
	for _, d := range drives {
		h.at[d.Disk] = d.dir
		b, _ := objstore.ReadMeta(s.config(d.dir), nodedir.IncarnationsName)
		history, _ := nodedir.ParseIncarnations(b)
		last := slices.Index(history, old.Inc)
		if last < 0 || !usedBy(old, d.Disk) {
			continue
		}
		h.history = history[:last+1]
		if l := s.readDriveList(d.dir); l != nil {
			h.list = *l
		}
	}
	return h
}

func usedBy(n *state.Node, uuid string) bool {
	return slices.ContainsFunc(n.Disks, func(d state.Disk) bool { return d.UUID == uuid })
}

// knownDisks joins the drives' own list with the map's, which names those that worked at the end.
func (h *inheritance) knownDisks(old *state.Node, first string) []knownDisk {
	list := slices.Clone(h.list.Drives)
	for _, d := range old.Disks {
		if !slices.ContainsFunc(list, func(k knownDisk) bool { return k.UUID == d.UUID }) {
			list = append(list, knownDisk{UUID: d.UUID})
		}
	}
	for i := range list {
		k := &list[i]
		switch {
		case k.State == DiskFailed:
		case usedBy(old, k.UUID):
			k.Inc = old.Inc
			if k.State == DiskMissing { // it was taken back since
				k.State, k.Was, k.Why = k.Was, "", ""
			}
		case k.State != DiskMissing:
			k.State, k.Why, k.Inc = DiskFailed, "the replaced node had stopped using it", old.Inc
		}
		if dir := h.at[k.UUID]; dir != "" {
			k.Dir, k.Lost = dir, false
		} else if k.Dir == "" || k.Dir == h.list.First {
			k.Dir, k.Lost = first, true
		}
	}
	return list
}

// diverged reports whether the drives may hold writes of a history that a rescue has given up.
func (h *inheritance) diverged(m *state.Map, old *state.Node) bool {
	r := state.RescueFrom(m.Rescues, h.list.Cluster)
	return m.MissedRescue(old.ID) && (r == nil || !r.Complete)
}

// inheritDivergence has copies of a lost history marked as mixtures, as `sheep cluster rescue
// --join` does. If the old node had begun with that, the new one continues.
func (s *stores) inheritDivergence(h *inheritance, known []knownDisk, diverged bool) error {
	unmarked := h.list.Unmarked
	if diverged {
		for _, k := range known {
			unmarked = append(unmarked, k.UUID)
		}
	}
	if !h.list.Diverged && len(unmarked) == 0 {
		return nil
	}
	return s.rescuer.distrustDrives(unmarked)
}

// prepareFirst gives an empty first directory a store, and adds it to known. If the directory is
// not to store data, the store is retired at once, as if it had been removed.
func (s *stores) prepareFirst(known []knownDisk, cluster string, stores bool) ([]knownDisk, error) {
	first := found{dir: s.named[0]}
	id, err := s.identity(first.dir)
	if err != nil || id.Disk != "" && id.Node != s.self.get().UUID {
		return known, err // it has kept its store
	}
	first.disk = id.Disk
	if err := s.create(&first, cluster); err != nil {
		return nil, err
	}
	if !stores || s.gateway {
		return known, objstore.Retire(s.config(first.dir))
	}
	return slices.Insert(known, 0, knownDisk{UUID: first.disk, Dir: first.dir, State: DiskFilling}), nil
}

// forgetLost lets go of a drive that was lost with the first directory, once no in-sync set names
// this node for a group that was on it.
func (ds *disks) forgetLost(d *disk) {
	ds.stores.opMu.Lock()
	defer ds.stores.opMu.Unlock()
	// With a lease, the engine has a current map.
	if !ds.leased() || !slices.Contains(ds.stores.disks(), d) || ds.refuseLoss(d) != nil {
		return
	}
	if err := ds.letGo(d); err != nil {
		ds.log.Info("forget a lost drive", "disk", d.UUID, "err", err)
	}
}

// reportFailed takes a failed drive off the node's list in the cluster map. Otherwise a replacement
// could take its outdated copies for current ones.
func (ds *disks) reportFailed(d *disk) {
	if me := ds.Map().Node(ds.Self().Node); me == nil || !usedBy(me, d.UUID) || !ds.leased() {
		return
	}
	ds.stores.opMu.Lock()
	defer ds.stores.opMu.Unlock()
	if err := ds.proposeDisks(ds.life.ctx, ds.stores.disks()); err != nil {
		ds.log.Info("report a failed drive to the cluster", "err", err)
	}
}
