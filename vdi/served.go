package vdi

import "github.com/sheepdog-go/sheepdog/cluster/state"

// served is what a Backend knows of the one VDI or snapshot that it serves.
type served struct {
	state.Ref // as it was last opened
	// snapshots are those that the VDI had then. A rollback gives the VDI a new identity, but its
	// snapshots stay, and follow it through a rename.
	snapshots map[state.VidGen]bool
}

func newServed(m *state.Map, v *state.VDI) *served {
	s := &served{Ref: v.Ref(), snapshots: map[state.VidGen]bool{}}
	for _, snap := range m.Snapshots(v.Name) {
		s.snapshots[state.VidGen{Vid: snap.Vid, Gen: snap.Gen}] = true
	}
	return s
}

// currentName is the name of a served working VDI now, or its last one if it is gone.
func (s *served) currentName(m *state.Map) string {
	if v := m.Find(s.Ref); v != nil {
		return v.Name
	}
	name := s.Name
	for _, v := range m.VDIs {
		if v.State != state.Frozen || m.Outlived(v) {
			continue
		}
		later := m.MayContinue(v, s.Ref)
		if s.snapshots[state.VidGen{Vid: v.Vid, Gen: v.Gen}] || later && v.Name == s.Name {
			return v.Name
		} else if later {
			name = v.Name
		}
	}
	return name
}
