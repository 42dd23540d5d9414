package node

import (
	"encoding/binary"
	"hash/fnv"
	"math"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// home is the disk that holds a group; nil if this node has none. A group stays on its disk, where
// its folder makes the choice durable. If the disk has failed, the group gets another. So it does
// if the disk has nothing of the group, and is being removed or is of the wrong class.
func (s *stores) home(id state.GroupID) *objstore.Store {
	disks := s.disks()
	if h, ok := s.homes.Load(id); ok {
		st := h.(*objstore.Store)
		i := slices.IndexFunc(disks, func(d *disk) bool { return d.store == st })
		if i >= 0 && (disks[i].usable() || disks[i].State == DiskRemoving && st.Err() == nil) &&
			(st.Holds(objstore.GroupID(id)) || slices.Contains(s.candidates(id), disks[i])) {
			return st
		}
	}
	d := s.chooseHome(id)
	if d == nil {
		for _, d := range disks { // none is usable: the error of any says why
			if d.store != nil {
				return d.store
			}
		}
		return nil
	}
	s.homes.Store(id, d.store)
	return d.store
}

func (s *stores) setHome(id state.GroupID, st *objstore.Store) { s.homes.Store(id, st) }

// drivesFor lists the stores to which a resync may bring a group.
func (s *stores) drivesFor(id state.GroupID) (list []*objstore.Store) {
	for _, d := range s.eligible(id) {
		list = append(list, d.store)
	}
	return list
}

// candidates are the drives of a group's class. If the node has none, they are all usable drives:
// a group that the node still keeps needs a place.
func (s *stores) candidates(id state.GroupID) []*disk {
	if list := s.eligible(id); len(list) > 0 {
		return list
	}
	return slices.DeleteFunc(slices.Clone(s.disks()), func(d *disk) bool { return !d.usable() })
}

// chooseHome chooses by rendezvous hashing, weighed by the disks' capacities. So a disk that comes
// or goes moves no group between the others.
func (s *stores) chooseHome(id state.GroupID) *disk {
	var best *disk
	bestScore, disks := math.Inf(-1), s.disks()
	for _, d := range s.candidates(id) {
		size := float64(state.Disk{Bytes: uint64(d.store.Space().Total)}.Capacity()) / float64(sharing(disks, d))
		if score := scoreOf(d.UUID, id, size); score > bestScore {
			best, bestScore = d, score
		}
	}
	return best
}

// scoreOf is a disk's score for a group. The share of groups for which a disk has the highest score
// is its share of the whole size.
func scoreOf(disk string, id state.GroupID, size float64) float64 {
	return -size / math.Log(hashOf(disk, id))
}

// hashOf is a number between 0 and 1 that only the disk and the group decide.
func hashOf(disk string, id state.GroupID) float64 {
	h := fnv.New64a()
	h.Write([]byte(disk))
	h.Write(binary.LittleEndian.AppendUint32(nil, uint32(id)))
	x := h.Sum64()
	x ^= x >> 32
	x *= 0xd6e8feb86659fd93
	x ^= x >> 32
	return (float64(x>>11) + 0.5) / (1 << 53)
}

// sharing counts the disks that are on one file system with d, itself included.
func sharing(disks []*disk, d *disk) int {
	n := 1
	for _, o := range disks {
		if o.UUID != d.UUID && o.store != nil && o.device == d.device && d.device != 0 {
			n++
		}
	}
	return n
}

// registered is what the cluster is told of the disks. Disks on one file system share its size.
func registered(disks []*disk) (list []state.Disk) {
	for _, d := range disks {
		if d.store != nil && d.State != DiskFailed && d.store.Err() == nil {
			list = append(list, state.Disk{UUID: d.UUID, Bytes: uint64(max(0, d.store.Space().Total)) / uint64(sharing(disks, d))})
		}
	}
	return list
}
