package vdi

import (
	"context"
	"fmt"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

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

// CheckNamesake refuses a new client of a server that was started for target, if that was renamed
// and another VDI has its name now. The client could mean either, and a guest that boots from the
// wrong one notices nothing.
func (b *Backend) CheckNamesake(ctx context.Context, target string) error {
	name, snap := SplitName(target)
	renamed, tag := SplitName(b.Current())
	_, deleted := state.CutOutlived(renamed)
	chosen := snap == "" && tag != "" // a time has chosen that snapshot
	byName := b.o.Only != "" && b.o.Identity == 0 && !chosen
	if !byName || renamed == name || deleted {
		return nil
	}
	other, m, _ := b.c.Lookup(ctx, name, snap)
	current := b.only(m)
	if v, err := m.Lookup(SplitName(current)); other == nil || err != nil || v == other {
		return nil
	}
	return NamesakeError{target, current, b.name()}
}

// NamesakeError is the refusal of CheckNamesake. It is syscall.EBUSY.
type NamesakeError struct{ target, current, export string }

func (e NamesakeError) Error() string {
	return fmt.Sprintf("%s was renamed to %s, and another VDI has taken its name: for the new %[1]s, stop this sheep-nbd's guests and restart it; "+
		"for the renamed one, restart it with `-x %[3]s %[4]s` in place of %[1]s", e.target, e.current, state.Quote(e.export), state.Quote(e.current))
}

func (NamesakeError) Unwrap() error { return syscall.EBUSY }
