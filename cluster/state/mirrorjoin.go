package state

import (
	"slices"
	"time"
)

// The first copy of a VDI that joins a set may take days. From level 4 on the set's rounds continue
// without it. When its transfer is complete, the standby has a copy of an earlier round. That copy
// counts as one that has left the set (M6), until a round brings it to the moment of the others.

// MirrorJoiner is a VDI of the primary site that the standby's round lacks (M9).
type MirrorJoiner struct {
	ID   string `json:"id"` // VDI.MirrorID
	Name string `json:"name"`
	// Round is the earlier round that its copy has; "": none.
	Round string `json:"round,omitempty"`
}

// Joiner returns the entry of Joining with a MirrorID, or nil.
func (s *MirrorSet) Joiner(id string) *MirrorJoiner {
	if i := slices.IndexFunc(s.Joining, func(j MirrorJoiner) bool { return j.ID == id }); i >= 0 {
		return &s.Joining[i]
	}
	return nil
}

// Joiners lists the names of the VDIs that the standby's round lacks.
func (m *Map) Joiners(s *MirrorSet) (names []string) {
	for _, j := range s.Joining {
		if !s.Sends() {
			names = append(names, j.Name)
		} else if v := m.Member(s.Name, j.ID); v != nil {
			names = append(names, v.Name)
		}
	}
	return names
}

func checkJoiners(set string, list []MirrorJoiner) *Error {
	invalid := func(j MirrorJoiner) bool {
		return !mirrorID().MatchString(j.ID) || CheckName(j.Name) != nil || CheckTag(j.Round) != nil
	}
	if len(list) > mirrorVDIsMax || slices.ContainsFunc(list, invalid) {
		return refuse(Invalid, "too many VDIs join mirror set %s, or one has an invalid id, name or round", set)
	}
	return nil
}

// MirrorSeed gives a joining VDI the data of an earlier round, on which a later round builds.
type MirrorSeed struct {
	Set     string
	Version uint64 // as in MirrorUpdate
	Round   string
	Taken   time.Time
	VDI     MirrorVDI
}

func (e *edit) mirrorSeed(c *MirrorSeed) *Error {
	s, err := e.mirrorSet(c.Set)
	if err != nil {
		return err
	}
	if s.Role != MirrorStandby || s.Version != c.Version || s.Joiner(c.VDI.ID) == nil {
		return refuse(Stale, "mirror set %s has changed since this round began", s.Name)
	}
	update := &MirrorUpdate{Set: c.Set, Round: c.Round, Taken: c.Taken, VDIs: []MirrorVDI{c.VDI}}
	if err := update.check(); err != nil {
		return asError(err)
	}
	copies := map[string]*VDI{}
	switch v := e.m.Member(s.Name, c.VDI.ID); {
	case v == nil:
		s.Left = append(slices.Clone(s.Left), c.VDI.ID)
	case v.State == Closing:
		return snapshotUnderWay("a", v.Name)
	default:
		copies[v.MirrorID] = v
	}
	if v := e.m.Working(c.VDI.Name); e.m.MirrorOf(v) == e.m.MirrorSet(s.Name) && !s.HasLeft(v) {
		return refuse(Stale, "another copy has the name %s until the next round", v.Name)
	}
	if err := e.renameCopies(update, copies); err != nil {
		return err
	}
	if err := e.updateCopy(update, &update.VDIs[0]); err != nil {
		return err
	}
	s.Version = e.index
	e.putMirror(s)
	return nil
}
