package backup

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// rejoin puts a restored VDI into the mirror set of its original, if it takes the original's place
// at the set's primary site. Otherwise it warns that the VDI is not mirrored (M6).
func (s *staged) rejoin(ctx context.Context, m *state.Map, work *state.VDI) {
	name, here := s.formerSet(m)
	now := m.MirrorOf(work)
	if state.CheckMirrorSet(name) != nil || now != nil && (now.Name == name || !isDefault(m, work, state.MirrorSetting)) {
		return
	}
	set, replaces := m.MirrorSet(name), here && s.Name == s.head.Disk
	switch {
	case now != nil && (!replaces || set != nil && set.Role != state.MirrorPrimary):
		s.warn("%s is in its tenant's mirror set %s, and not in %s", s.Name, now.Name, name)
	case set != nil && set.Role != state.MirrorPrimary:
		s.warn("%s is not mirrored: this cluster is not the primary site of mirror set %s", s.Name, name)
	case !replaces:
		s.warn("%s is not mirrored: if it replaces a VDI of mirror set %s, give it the setting mirror=%[2]s", s.Name, name)
	default:
		join := &state.SetVDI{Name: s.Name, Settings: map[string]string{state.MirrorSetting: name}}
		if _, err := s.Do(ctx, state.Command{SetVDI: join}); err != nil {
			s.omit("%s is not mirrored, because it could not return to mirror set %s: %v", s.Name, name, err)
		} else {
			s.warn("%s is in mirror set %s again: the standby gets a full copy, and keeps its old one under another name", s.Name, name)
		}
	}
}

// formerSet returns the mirror set of the VDI that is restored, or of the deleted one whose name it
// takes; "" if there is none. here says that this is known to be a set of this cluster.
func (s *staged) formerSet(m *state.Map) (name string, here bool) {
	name = s.head.Mirror
	if set, from := m.MirrorSet(name), ClusterOf(s.head.Origin); set != nil {
		here = from == m.Site() || from == set.Peer
	}
	// The trash is newer than the backup. It also knows a set that has ended with its last VDI.
	if it, err := (&state.Undelete{Name: s.Name}).Find(m); err == nil {
		if last := it.Last().Trash.Settings[state.MirrorSetting]; last != "" || s.Name == s.head.Disk {
			return last, true
		}
	}
	return name, here
}
