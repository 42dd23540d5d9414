package server

import (
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// QEMU finds a disk's snapshots by a walk: it begins at the hash of the name, and reads headers
// until a vid is unused. Our vids have gaps where snapshots were deleted. They lie elsewhere if the
// disk was renamed or imported. So the list has fillers:
//
//	hash ─▶ snapshot 1 │ empty filler │ snapshot 3 │ filler with the header of a distant snapshot
type listing struct {
	fillers map[uint32]*state.VDI // nil: an empty one
}

// gapsMax is how many vids a walk may pass, beside the disk's snapshots, to reach one of them.
const gapsMax = 4096

func (l *listing) filler(vid uint32) (v *state.VDI, ok bool) {
	if l != nil {
		v, ok = l.fillers[vid]
	}
	return v, ok
}

func newListing(m *state.Map) *listing {
	l := &listing{fillers: map[uint32]*state.VDI{}}
	names := map[string]bool{}
	for _, v := range m.VDIs {
		if v.State == state.Frozen {
			names[v.Name] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		l.pave(m, name)
	}
	return l
}

// pave adds the fillers that the walk for one name needs.
func (l *listing) pave(m *state.Map, name string) {
	first, snapshots := state.HashName(name), m.Snapshots(name)
	var distant []*state.VDI
	var steps uint32
	for _, v := range snapshots {
		if away := (v.Vid - first) & state.MaxVid; int(away) < gapsMax+len(snapshots) {
			steps = max(steps, away)
		} else {
			distant = append(distant, v)
		}
	}
	for i := uint32(0); (i < steps || len(distant) > 0) && i <= state.MaxVid; i++ {
		vid := (first + i) & state.MaxVid
		if v := m.VDI(vid); v != nil && v.State != state.Deleted || l.fillers[vid] != nil {
			continue
		}
		l.fillers[vid] = nil
		if len(distant) > 0 {
			l.fillers[vid], distant = distant[0], distant[1:]
		}
	}
}

func (c *conn) readVDIs(r *request) error {
	m, err := c.latest(c.ctx)
	if err != nil {
		return err
	}
	l := newListing(m)
	c.list.Store(l)
	set := func(vid uint32) { r.data[vid/8] |= 1 << (vid % 8) }
	for vid := range l.fillers {
		set(vid)
	}
	for _, v := range m.VDIs {
		if v.State != state.Deleted {
			set(v.Vid)
		}
	}
	return nil
}

// internal says whether a VDI is no disk of a user. Its header is empty.
func internal(v *state.VDI) bool {
	_, memory := vmstateOwner(v.Name)
	return memory || strings.HasPrefix(v.Name, state.RestoringName(""))
}
