package state

import (
	"fmt"
	"slices"
)

// This file has the commands of a round at the site that sends it.

const (
	// MirrorTagPrefix begins the tags of rounds. VDI.Mirror, not the tag, says whose a snapshot is.
	MirrorTagPrefix = "mirror-"
	// DivergedTagPrefix begins the tags of the snapshots that MirrorYield takes.
	DivergedTagPrefix = "diverged-"

	tagTime = "2006-01-02T150405Z"
	// roundsMax bounds the mirror's snapshots of one VDI, so that a faulty standby cannot fill the
	// primary site with them.
	roundsMax = 64
)

// MirrorSnapshot begins a round at the primary site. Its result is that of a CloseVDI for all VDIs
// of the set. MirrorSet.Round changes when they are frozen.
type MirrorSnapshot struct {
	Set  string
	Peer string // the standby
	// Without lists VDIs by MirrorID whose snapshots of an earlier round are still being copied.
	Without *[]string `json:",omitempty" level:"4"`
}

func (e *edit) mirrorSnapshot(c *MirrorSnapshot) *Error {
	s, err := e.sending(c.Set, c.Peer)
	if err != nil {
		return err
	}
	if s.Role != MirrorPrimary {
		return refuse(Stale, "mirror set %s is %s here, and takes no more snapshots", s.Name, s.Role)
	}
	members := e.m.Members(s.Name)
	if c.Without != nil {
		members = slices.DeleteFunc(members, func(v *VDI) bool { return slices.Contains(*c.Without, v.MirrorID) })
	}
	for _, v := range members {
		if e.m.lostGroup(v) { // the snapshot would park all writes of the set until it is aborted
			return refuse(Invalid, "some placement groups of %s are unavailable", v.Name)
		}
		if len(e.m.mirrorSnapshots(v.Name)) >= roundsMax {
			return refuse(Invalid, "%s has %d snapshots of mirror set %s: delete some of them", v.Name, roundsMax, s.Name)
		}
	}
	s.Diverged = false // the other site pulls, so it has yielded
	return e.closeMembers(s, e.roundTag(), members)
}

func (e *edit) roundTag() string {
	return fmt.Sprintf("%s%s-%08x", MirrorTagPrefix, e.now.Format(tagTime), uint32(e.unique()))
}

// sending returns a copy of a set that peer may pull.
func (e *edit) sending(set, peer string) (*MirrorSet, *Error) {
	s, err := e.mirrorSet(set)
	if err != nil {
		return nil, err
	}
	if !s.Sends() {
		return nil, refuse(Stale, "this cluster is not the primary site of mirror set %s", set)
	}
	return s, e.pair(s, peer)
}

// closeSet begins snapshots of all VDIs of a set, and puts the set.
func (e *edit) closeSet(s *MirrorSet, tag string) *Error {
	return e.closeMembers(s, tag, e.m.Members(s.Name))
}

func (e *edit) closeMembers(s *MirrorSet, tag string, members []*VDI) *Error {
	var names []string
	for _, v := range members {
		names = append(names, v.Name)
	}
	if len(names) == 0 {
		return refuse(Missing, "mirror set %s has no VDIs", s.Name)
	}
	s.Closing = e.index
	e.putMirror(s)
	return e.closeVDI(&CloseVDI{Name: names[0], Also: names[1:], Tag: tag})
}

// setFrozen completes closeSet. closed are VDIs as they were just before they were frozen together.
func (e *edit) setFrozen(closed []*VDI) {
	s := e.m.MirrorOf(closed[0])
	if s == nil || s.Closing != closed[0].Closing {
		return
	}
	s = new(*s)
	s.Closing = 0
	defer e.putMirror(s)
	if s.Role == MirrorYielding { // these snapshots are the user's, so no round deletes them (M5)
		e.completeYield(s)
		return
	}
	for _, v := range closed {
		snap := e.vdi(v.Vid)
		snap.Mirror = s.Name
		e.putVDI(snap)
	}
	s.Round, s.Taken, s.Version = closed[0].CloseTag, e.now, e.index
	if s.Role == MirrorDemoting {
		s.Heir, s.Offered = s.Peer, true
		e.become(s, MirrorDemoted)
	}
}

// MirrorConfirm tells the sending site that the standby has a round. Older rounds may go then (M3).
type MirrorConfirm struct {
	Set, Peer, Round string
	// Joining is that of the standby's MirrorSet.
	Joining *[]MirrorJoiner `json:",omitempty" level:"4"`
}

func (e *edit) mirrorConfirm(c *MirrorConfirm) *Error {
	s, err := e.sending(c.Set, c.Peer)
	if err != nil {
		return err
	}
	var joining []MirrorJoiner
	if c.Joining != nil && len(*c.Joining) > 0 {
		joining = *c.Joining
	}
	if err := checkJoiners(s.Name, joining); err != nil {
		return err
	}
	found := false
	for _, v := range e.m.Members(s.Name) {
		if i := slices.IndexFunc(joining, func(j MirrorJoiner) bool { return j.ID == v.MirrorID }); i >= 0 {
			e.markCommon(e.m.inRound(v, joining[i].Round))
			continue
		}
		snap := e.m.inRound(v, c.Round)
		if snap == nil {
			continue
		}
		found = true
		// A received snapshot has the other site's time. A future time is from a wrong clock.
		if snap.Origin == "" && e.m.MirrorKeeps(snap) && !snap.Frozen.After(e.now) {
			s.Equal = snap.Frozen
		}
		if e.m.MirrorKeeps(snap) {
			s.Confirmed, s.Joining = c.Round, joining
		}
		e.markCommon(snap)
	}
	if !found {
		return refuse(Missing, "mirror set %s has no round %.80q", s.Name, c.Round)
	}
	if s.Role == MirrorPrimary && c.Round == s.Round {
		s.Offered = false
	}
	s.Diverged = false
	e.putMirror(s)
	return nil
}

// markCommon records that both sites have a snapshot. snap may be nil.
func (e *edit) markCommon(snap *VDI) {
	if snap != nil {
		snap = e.vdi(snap.Vid)
		snap.Common = true
		e.putVDI(snap)
	}
}

// MirrorThin purges snapshots of a set's mirror. It skips those that are gone. It refuses any other
// snapshot, and one that the mirror still needs (M3).
type MirrorThin struct {
	Set string
	// Peer is the other site, if that asks. It cannot thin the snapshots of a standby.
	Peer      string `json:",omitempty"`
	Snapshots []VidGen
}

func (e *edit) mirrorThin(c *MirrorThin) *Error {
	_, err := e.mirrorSet(c.Set)
	if c.Peer != "" {
		_, err = e.sending(c.Set, c.Peer)
	}
	if err != nil {
		return err
	}
	for _, of := range c.Snapshots {
		switch v := e.m.VDI(of.Vid); {
		case v == nil || v.Gen != of.Gen || v.State == Deleted:
		case v.Mirror != c.Set:
			return refuse(Invalid, "%06x is not a snapshot of mirror set %s", v.Vid, c.Set)
		case e.m.MirrorKeeps(v):
			return refuse(Busy, "mirror set %s still needs %s", c.Set, v.Address())
		default:
			e.putVDI(e.deleted(v.Vid))
		}
	}
	return nil
}

// MirrorDiverged records that NextMirrorStep found a conflict. It changes no data, and stops
// nothing: the roles alone do that.
type MirrorDiverged struct {
	Set   string
	Since uint64 // MirrorSet.Since at the comparison
}

func (e *edit) mirrorDiverged(c *MirrorDiverged) *Error {
	s, err := e.mirrorSet(c.Set)
	if err != nil {
		return err
	}
	if s.Since != c.Since || !s.Sends() {
		return refuse(Stale, "mirror set %s is %s here by now", s.Name, s.Role)
	}
	s.Diverged = true
	e.putMirror(s)
	return nil
}
