package state

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
)

// A standby can keep a history of a set: snapshots of all its copies, by a rule and a clock of its
// own. No round deletes or changes them (M10).

const (
	// historyTagPrefix begins the tags of a history. VDI.Moment, not the tag, says whose a snapshot
	// is.
	historyTagPrefix = "history-"
	// PromotionTagPrefix begins the tags of the snapshots that a promotion to a moment takes.
	PromotionTagPrefix = "before-promotion-"
)

// InMoment describes a snapshot that belongs to the history of a set.
type InMoment struct {
	// ID is the MirrorID of its VDI. The snapshot is an ordinary one while the VDI has another.
	ID   string `json:"id"`
	Name string `json:"name"` // of the VDI at that time
	// Round and Equal are those of the MirrorSet at that time, and VDIs is its number of copies.
	Round string    `json:"round"`
	Equal time.Time `json:"equal,omitzero"`
	VDIs  int       `json:"vdis"`
}

// MirrorMoment has the snapshots of one moment that still exist, ordered by the VDIs' names.
type MirrorMoment []*VDI

// Tag is the tag of all snapshots of the moment.
func (o MirrorMoment) Tag() string { return o[0].Tag }

// Of returns the snapshot of the VDI with a MirrorID, or nil.
func (o MirrorMoment) Of(id string) *VDI {
	if i := slices.IndexFunc(o, func(v *VDI) bool { return v.Moment.ID == id }); i >= 0 {
		return o[i]
	}
	return nil
}

// Moments lists the history of a set in the order in which they were taken.
func (m *Map) Moments(set string) (list []MirrorMoment) {
	at := map[string]int{}
	for _, v := range m.Members(set) {
		for _, snap := range m.Snapshots(v.Name) {
			if snap.Moment == nil || snap.Moment.ID != v.MirrorID || !strings.HasPrefix(snap.Tag, historyTagPrefix) {
				continue
			}
			if _, ok := at[snap.Tag]; !ok {
				at[snap.Tag], list = len(list), append(list, nil)
			}
			list[at[snap.Tag]] = append(list[at[snap.Tag]], snap)
		}
	}
	slices.SortStableFunc(list, func(a, b MirrorMoment) int { return cmp.Compare(a[0].Gen, b[0].Gen) })
	return list
}

// Moment finds a moment of a set by its tag; nil if there is none.
func (m *Map) Moment(set, tag string) MirrorMoment {
	for _, moment := range m.Moments(set) {
		if moment.Tag() == tag {
			return moment
		}
	}
	return nil
}

// MomentDue reports whether a standby's rule asks for a moment. Without a new round it does not, so
// the history outlasts any silence of the primary site.
func (m *Map) MomentDue(s *MirrorSet, now time.Time) bool {
	rule, err := retain.Parse(s.Keep)
	if err != nil || s.Role != MirrorStandby || s.Round == "" || len(m.Members(s.Name)) == len(s.Left) {
		return false
	}
	history := m.Moments(s.Name)
	if len(history) == 0 {
		return true
	}
	last := history[len(history)-1][0]
	return last.Moment.Round != s.Round && rule.Due(now, last.Frozen)
}

// Expired lists the moments of a set that a rule does not keep. The rule "" keeps none. A moment
// with a protected snapshot stays as a whole.
func (m *Map) Expired(set, rule string, now time.Time) (list []MirrorMoment) {
	history := m.Moments(set)
	r, err := retain.Parse(rule)
	if err != nil {
		return slices.DeleteFunc(history, func(moment MirrorMoment) bool { return hasProtected(moment) })
	}
	var times []time.Time
	for _, moment := range history {
		times = append(times, moment[0].Frozen)
	}
	for i, keep := range r.Keep(now, times) {
		if !keep && i < len(history)-1 && !hasProtected(history[i]) {
			list = append(list, history[i])
		}
	}
	return list
}

// MirrorKeep sets this site's rule for the history of a set, and deletes the moments that the rule
// does not keep. They go to the trash.
type MirrorKeep struct {
	Set  string
	Rule string `json:",omitempty"` // "": no history
}

func (e *edit) mirrorKeep(c *MirrorKeep) *Error {
	s, err := e.mirrorSet(c.Set)
	if err != nil {
		return err
	}
	rule, invalid := retain.Parse(c.Rule)
	if invalid != nil && c.Rule != "" {
		return refuse(Invalid, "%.300v", invalid)
	}
	s.Keep = rule.String()
	e.putMirror(s)
	for _, snap := range slices.Concat(e.m.Expired(s.Name, s.Keep, e.now)...) {
		e.discard(&DeleteVDI{Name: snap.Name}, snap)
	}
	return nil
}

// MirrorRemember adds the standby's round to its history if that is due, and purges the moments
// that the rule no longer keeps.
type MirrorRemember struct{ Set string }

func (e *edit) mirrorRemember(c *MirrorRemember) *Error {
	s, err := e.mirrorSet(c.Set)
	if err != nil || !e.m.MomentDue(s, e.now) {
		return err
	}
	copies := slices.DeleteFunc(e.m.Members(s.Name), s.HasLeft)
	for _, v := range copies {
		snap, _, err := e.freezeCopy(v, historyTagPrefix)
		if err != nil {
			return err
		}
		snap.Moment = &InMoment{ID: v.MirrorID, Name: v.Name, Round: s.Round, Equal: s.Equal, VDIs: len(copies)}
		e.putVDI(snap)
	}
	for _, snap := range slices.Concat(e.m.Expired(s.Name, s.Keep, e.now)...) {
		e.putVDI(e.deleted(snap.Vid))
	}
	return nil
}

// freezeCopy takes a snapshot of a standby's copy, with the time in its tag. It returns the
// snapshot and the next working VDI, which may be changed and then put. Nobody could write the
// copy, so the groups have nothing to make durable (R22).
func (e *edit) freezeCopy(v *VDI, prefix string) (snap, work *VDI, _ *Error) {
	closing, err := e.close(v.Name, &CloseVDI{Tag: prefix + e.now.Format(tagTime)})
	if err != nil {
		return nil, nil, err
	}
	vid := e.newVid(v.Name)
	if vid == 0 {
		return nil, nil, refuse(Invalid, "every VDI number is in use")
	}
	e.putVDI(closing)
	e.freeze(closing, vid)
	work = e.vdi(vid)
	work.RolledBackTo = VidGen{} // callers may give it other contents
	return e.vdi(closing.Vid), work, nil
}

// returnTo gives the copies of a set the contents, names and keys that they had at a moment. Their
// present contents stay as snapshots (M5). Copies that the moment lacks leave the set.
func (e *edit) returnTo(s *MirrorSet, tag string) *Error {
	moment := e.m.Moment(s.Name, tag)
	if moment == nil {
		return refuse(Missing, "mirror set %s has no moment %.80q", s.Name, tag)
	}
	s.Left = nil
	for _, v := range e.m.Members(s.Name) {
		if e.m.VDI(v.Vid).State == Closing { // a promotion must not wait for a snapshot rule
			e.giveUp(v.Vid)
		}
		if moment.Of(v.MirrorID) == nil {
			s.Left = append(s.Left, v.MirrorID)
		}
	}
	e.putMirror(new(*s))
	e.renameStale(s)
	moving := func(to *VDI) string { return "moving/" + to.Moment.ID }
	for _, to := range moment {
		v := e.m.Member(s.Name, to.Moment.ID)
		e.releaseSessions(func(s *Session) bool { return s.Vid == v.Vid }) // readers' data would change
		_, work, err := e.freezeCopy(v, PromotionTagPrefix)
		if err != nil {
			return err
		}
		// Each VDI needs an identity of its own, so this command's index will not do.
		work.Parent, work.Root, work.RootGen, work.Disk = to.Vid, to.Root, to.RootGen, to.Disk
		work.Size, work.Pool, work.Encryption, work.Shared = to.Size, to.Pool, to.Encryption, to.Shared
		e.putVDI(work)
		if v.Name != to.Moment.Name {
			e.rename(v.Name, moving(to))
		}
	}
	for _, to := range moment {
		if e.m.Working(moving(to)) == nil {
			continue
		}
		if e.m.CheckMirrorName(s.Name, to.Moment.Name) != nil {
			return refuse(Exists, "%s was called %s at that moment, and another VDI has this name now: rename that VDI first", to.Name, to.Moment.Name)
		}
		// The primary site may have given the name to a copy in another set, which is read-only
		// here.
		if v := e.m.Working(to.Moment.Name); v != nil && v.State == Closing {
			e.giveUp(v.Vid)
		}
		if err := e.freeName(s.Name, to.Moment.Name); err != nil {
			return err
		}
		e.rename(moving(to), to.Moment.Name)
	}
	return nil
}
