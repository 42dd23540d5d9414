package state

// This file has the commands with which people move a mirror set between its sites.

// MirrorDemote makes the VDIs of a set read-only, fences their writers, and begins a last round
// that names the other site as its heir (M4). If that snapshot is aborted, the command is repeated.
type MirrorDemote struct{ Set string }

func (e *edit) mirrorDemote(c *MirrorDemote) *Error {
	s, err := e.mirrorSet(c.Set)
	switch {
	case err != nil:
		return err
	case !s.Sends():
		return refuse(Invalid, "this cluster is not the primary site of mirror set %s", s.Name)
	case s.Role == MirrorDemoted:
		return nil
	case s.Peer == "":
		return refuse(Invalid, "no other site has pulled mirror set %s yet, so none could take it over", s.Name)
	case s.Diverged:
		return refuse(Invalid, "mirror set %s has diverged: one site must yield first", s.Name)
	case s.Role == MirrorPrimary && len(e.m.Joiners(s)) > 0: // the set would be read-only until then
		return refuse(Invalid, "the standby of mirror set %s is still copying %s: wait until `sheep mirror status` shows ok",
			s.Name, e.m.Joiners(s)[0])
	case s.Offered: // it could be promoted from that move, without the writes made since (M4)
		return refuse(Invalid, "the other site has not learned yet that the last move of mirror set %s was cancelled: "+
			"do not promote it, and try again after its next round", s.Name)
	}
	if err := e.fenceSet(s); err != nil {
		return err
	}
	e.become(s, MirrorDemoting)
	return e.closeSet(s, e.roundTag())
}

// fenceSet ends the sessions of a set's writers.
func (e *edit) fenceSet(s *MirrorSet) *Error {
	for _, v := range e.m.Members(s.Name) {
		// A fenced client cannot send again what groups lost of its writes (R17).
		if owing := e.m.Owing(v.Vid); owing != nil {
			return refuse(Busy, "%s has yet to send again what groups lost of %s", owing.Owner, v.Name)
		}
		if len(e.m.SessionsOf(v.Vid)) > 0 && e.m.lostGroup(v) {
			return refuse(Busy, "%s is in use, and some of its placement groups are unavailable", v.Name)
		}
		e.fence(v.Vid)
	}
	return nil
}

// MirrorPromote makes this cluster the primary site of a set, and deletes an unfinished round.
// Without Force it needs the last round of a demoted site (M4). Copies that have left become
// ordinary VDIs, from level 4 on under other names (M6).
type MirrorPromote struct {
	Set   string
	Force bool `json:",omitempty"`
	// To is the tag of a moment of the standby's history, to which the set goes back.
	To string `json:",omitempty" level:"4"`
}

// Inherits says that this cluster can be promoted without force.
func (m *Map) Inherits(s *MirrorSet) bool {
	return s.Role == MirrorStandby && s.Heir == m.Site()
}

func (e *edit) mirrorPromote(c *MirrorPromote) *Error {
	s, err := e.mirrorSet(c.Set)
	switch {
	case err != nil:
		return err
	case c.To != "" && s.Role != MirrorStandby:
		return refuse(Invalid, "mirror set %s is %s here, and only a standby can be promoted to a moment: "+
			"use `sheep vdi rollback` with the moment's snapshots", s.Name, s.Role)
	case s.Role == MirrorPrimary:
		return nil
	case len(e.m.Members(s.Name)) == len(s.Left) && c.To == "":
		return refuse(Missing, "this cluster has no complete copy of mirror set %s", s.Name)
	case e.m.Inherits(s):
		s.Equal = e.now
	case !c.Force:
		return refuse(Stale, "the other site has not handed mirror set %s over to this one", s.Name)
	}
	for _, v := range e.m.Members(s.Name) {
		if v.State == Closing && v.Closing == s.Closing {
			e.giveUp(v.Vid)
		}
	}
	if c.To != "" {
		if err := e.returnTo(s, c.To); err != nil {
			return err
		}
	}
	e.renameStale(s)
	for _, id := range s.Left {
		if v := e.m.Member(s.Name, id); v != nil {
			e.leave(v)
		}
	}
	if s.Role == MirrorStandby {
		s.From, s.Confirmed = s.Round, s.Round
	} else {
		s.Round = "" // forces a new round, which takes the handover back from the standby
	}
	s.Heir, s.Left, s.Closing, s.Joining = "", nil, 0, nil
	e.become(s, MirrorPrimary)
	e.putMirror(s)
	e.dropStaging(s.Name)
	return nil
}

// leave makes an ordinary VDI of a member of a set.
func (e *edit) leave(v *VDI) {
	e.dropRounds(v.Name)
	e.putVDI(e.withoutSet(v.Vid))
}

// dropStaging deletes the unfinished round of a set.
func (e *edit) dropStaging(set string) {
	for _, v := range e.m.MirrorStaging(set) {
		e.dropStaged(v)
	}
}

func (e *edit) dropStaged(v *VDI) {
	if e.m.VDI(v.Vid).State == Closing {
		e.giveUp(v.Vid)
	}
	e.fence(v.Vid)
	for _, part := range append(e.m.Snapshots(v.Name), v) {
		e.putVDI(e.deleted(part.Vid))
	}
}

// MirrorYield gives up a set in favour of the other site. It fences the writers and begins the
// snapshots diverged-TIME. The set becomes a standby only when these are complete (M5). If they are
// aborted, the command is repeated.
type MirrorYield struct{ Set string }

func (e *edit) mirrorYield(c *MirrorYield) *Error {
	s, err := e.mirrorSet(c.Set)
	if err != nil {
		return err
	}
	if s.Role == MirrorStandby {
		return refuse(Invalid, "this cluster is the standby of mirror set %s already", s.Name)
	}
	if len(e.m.Members(s.Name)) == 0 && e.m.AtLevel(12) {
		e.completeYield(s)
		e.putMirror(s)
		return nil
	}
	if err := e.fenceSet(s); err != nil {
		return err
	}
	e.become(s, MirrorYielding)
	return e.closeSet(s, DivergedTagPrefix+e.now.Format(tagTime))
}

// completeYield makes a set a standby without a round.
func (e *edit) completeYield(s *MirrorSet) {
	*s = MirrorSet{Name: s.Name, Peer: s.Peer, Offered: s.Offered, Keep: s.Keep, Differs: s.Differs}
	e.become(s, MirrorStandby)
}

// MirrorEnd dissolves a set at this site. Its VDIs stay, and can be written. Copies that have left
// are renamed as by MirrorPromote.
type MirrorEnd struct {
	Set string
	// Unpair keeps the set at its primary site, and only forgets the standby. The next cluster that
	// pulls the set takes its place.
	Unpair bool `json:",omitempty"`
}

func (e *edit) mirrorEnd(c *MirrorEnd) *Error {
	s, err := e.mirrorSet(c.Set)
	if err != nil {
		return err
	}
	if c.Unpair && s.Role != MirrorPrimary {
		return refuse(Invalid, "this cluster is not the primary site of mirror set %s", s.Name)
	}
	e.renameStale(s)
	for _, v := range e.m.Members(s.Name) {
		if v.State == Closing && v.Closing == s.Closing {
			e.giveUp(v.Vid)
		}
		if c.Unpair {
			e.dropRounds(v.Name)
		} else {
			e.leave(v)
		}
	}
	e.dropStaging(s.Name)
	e.dropMirror(s.Name)
	if c.Unpair && len(e.m.Members(s.Name)) > 0 {
		next := &MirrorSet{Name: s.Name, Keep: s.Keep}
		e.become(next, MirrorPrimary)
		e.putMirror(next)
	}
	return nil
}
