package vdi

import "github.com/sheepdog-go/sheepdog/cluster/state"

// served is what a Backend knows of the one VDI or snapshot that it serves.
type served struct {
	identity uint64
	name     string // when it was last opened
	// earlier are the identities that the VDI had, as far as its snapshots show them. A rollback
	// gives the VDI a new identity, but its snapshots keep theirs and follow it through a rename.
	earlier map[uint64]bool
}

func newServed(m *state.Map, v *state.VDI) *served {
	s := &served{identity: v.Identity(), name: v.Name, earlier: map[uint64]bool{v.Disk: true}}
	for _, snap := range m.Snapshots(v.Name) {
		s.earlier[snap.Disk] = true
	}
	return s
}

// currentName is the name of a served working VDI now, or its last one if it is gone.
func (s *served) currentName(m *state.Map) string {
	if v := m.Disk(s.name, s.identity); v != nil {
		return v.Name
	}
	for _, v := range m.VDIs {
		if v.State == state.Frozen && s.earlier[v.Disk] && !m.Outlived(v) {
			return v.Name
		}
	}
	return s.name
}
