package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
)

// A mirror set is the VDIs that have the same value of the setting mirror. Two clusters, the sites,
// have the set. One is its primary site, and the other copies it in rounds. A round is one snapshot
// of each VDI, all of the same moment and with the same tag. docs/design/mirror.md explains the
// invariants. This package enforces them at each site:
//
//	         MirrorDemote          last snapshot         MirrorUpdate
//	primary ─────────────▶ demoting ───────────▶ demoted ───────────▶ standby ◀── MirrorFollow
//	 ▲  │                                           │                  ▲  │
//	 │  └─────────────────▶ yielding ◀──────────────┘                  │  │
//	 │      MirrorYield        └─────────── snapshot diverged-TIME ────┘  │
//	 └──────────────────────────── MirrorPromote ─────────────────────────┘

// MirrorSetting is the key of the setting that puts a VDI into a mirror set.
const MirrorSetting = "mirror"

// mirrorVDIsMax is how many VDIs can join a set. One command holds the attributes of them all.
const mirrorVDIsMax = 128

// MirrorRole is what a site does with a set. Only the primary site can change the set's VDIs.
type MirrorRole string

const (
	MirrorPrimary  MirrorRole = "primary"
	MirrorDemoting MirrorRole = "demoting" // its last snapshot is not complete
	MirrorDemoted  MirrorRole = "demoted"  // it offers its last snapshot to the other site
	MirrorYielding MirrorRole = "yielding" // the snapshot of its diverged writes is not complete
	MirrorStandby  MirrorRole = "standby"
)

// MirrorSet is what one site knows of a set.
type MirrorSet struct {
	Name string     `json:"name"`
	Role MirrorRole `json:"role"`
	// Peer is the other site (Map.Site). It is empty until the first round.
	Peer string `json:"peer,omitempty"`
	// Since is the map index at which the role last changed. Version also changes with the round.
	Since   uint64 `json:"since"`
	Version uint64 `json:"version"`

	// Round is the tag of the newest round that this site took or received. Taken is its time by
	// the clock of the site that took it.
	Round string    `json:"round,omitempty"`
	Taken time.Time `json:"taken,omitzero"`
	// Confirmed is the newest round that the standby has reported as received.
	Confirmed string `json:"confirmed,omitempty"`
	// From is the round from which this site was promoted.
	From string `json:"from,omitempty"`
	// Heir is the site that may be promoted from Round without force (M4).
	Heir string `json:"heir,omitempty"`
	// Offered says that the other site may have a round that names it as the heir. It stays set
	// after a cancelled move, until that site confirms a later round.
	Offered bool `json:"offered,omitempty"`
	// Equal is a time, by this site's clock, up to which the standby has all writes. An idle set
	// does not advance it, because that would cost a command.
	Equal time.Time `json:"equal,omitzero"`
	// Diverged says that the other site was found with a history of its own.
	Diverged bool `json:"diverged,omitempty"`
	// Left lists the standby's copies whose originals were deleted or left the set, by MirrorID.
	Left []string `json:"left,omitempty"`
	// Closing is the VDI.Closing of the snapshots that were last begun for the set.
	Closing uint64 `json:"closing,omitempty"`
	// Joining lists the VDIs that the standby's round lacks, because they are still being copied.
	Joining []MirrorJoiner `json:"joining,omitempty" level:"4"`

	// Keep is this site's rule for the set's history (package retain); "": it keeps none.
	Keep string `json:"keep,omitempty" level:"4"`
	// Verified is when this site last compared all VDIs with the other one. Differs lists those
	// whose last comparison found differences, by MirrorID.
	Verified time.Time `json:"verified,omitzero" level:"4"`
	Differs  []string  `json:"differs,omitempty" level:"4"`
}

// renewed returns the fields of a set that outlast its rounds.
func (s *MirrorSet) renewed() *MirrorSet {
	return &MirrorSet{Name: s.Name, Role: s.Role, Peer: s.Peer, Since: s.Since, Keep: s.Keep, Verified: s.Verified, Differs: s.Differs}
}

// Sends says that the other site can pull the set from this one. s may be nil.
func (s *MirrorSet) Sends() bool {
	return s != nil && (s.Role == MirrorPrimary || s.Role == MirrorDemoting || s.Role == MirrorDemoted)
}

// HasLeft says that v is a copy which no longer follows an original.
func (s *MirrorSet) HasLeft(v *VDI) bool { return slices.Contains(s.Left, v.MirrorID) }

// MirrorStep is what a site has to do about a set.
type MirrorStep uint8

const (
	MirrorWait     MirrorStep = iota // nothing
	MirrorPull                       // copy the set from the other site
	MirrorConflict                   // report that the sites have diverged
)

// NextMirrorStep compares a set at this site and at the other. Either may be nil.
func NextMirrorStep(here, there *MirrorSet) MirrorStep {
	switch {
	case !there.Sends(), here != nil && here.Role == MirrorYielding:
		return MirrorWait
	case here != nil && here.Role != MirrorStandby && !here.precedes(there.From):
		if there.precedes(here.From) {
			return MirrorWait
		}
		return MirrorConflict
	case there.Role == MirrorDemoting:
		return MirrorWait
	}
	return MirrorPull
}

// precedes says that a site which was promoted from this round has all writes that were made here.
func (s *MirrorSet) precedes(from string) bool {
	return s.Role == MirrorDemoted && s.Round == from
}

var (
	mirrorName = lazyPattern(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)
	mirrorID   = lazyPattern(`^[0-9a-f]{16}$`)
)

// CheckMirrorSet refuses a name that no set can have.
func CheckMirrorSet(name string) error {
	if !mirrorName().MatchString(name) {
		return refuse(Invalid, "Invalid mirror set %.80q: use up to 64 letters, digits and . _ -", name)
	}
	return nil
}

// Site is the identity by which the other site knows this cluster. A rescue does not change it.
func (m *Map) Site() string { return BaseIdentity(m.Cluster) }

// MirrorSet finds a set by name; nil if there is none.
func (m *Map) MirrorSet(name string) *MirrorSet {
	if i, ok := m.mirrorAt(name); ok {
		return m.Mirrors[i]
	}
	return nil
}

func (m *Map) mirrorAt(name string) (int, bool) {
	return slices.BinarySearchFunc(m.Mirrors, name, func(s *MirrorSet, name string) int { return strings.Compare(s.Name, name) })
}

// MirrorOf is the set of a working VDI; nil if it has none. v may be nil.
func (m *Map) MirrorOf(v *VDI) *MirrorSet {
	if v == nil {
		return nil
	}
	return m.MirrorSet(v.Settings[MirrorSetting])
}

// Standby says that v is a working VDI that only its mirror may change (M1). v may be nil.
func (m *Map) Standby(v *VDI) bool {
	s := m.MirrorOf(v)
	return s != nil && s.Role != MirrorPrimary
}

// Members are the working VDIs of a set, ordered by name. They include the copies that have left.
func (m *Map) Members(set string) (list []*VDI) {
	for _, v := range m.VDIs {
		if v.MirrorID != "" && v.State <= Closing && v.Settings[MirrorSetting] == set {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, func(a, b *VDI) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// Member finds a working VDI of a set by its MirrorID; nil if there is none.
func (m *Map) Member(set, id string) *VDI {
	for _, v := range m.VDIs {
		if v.MirrorID == id && v.State <= Closing && v.Settings[MirrorSetting] == set {
			return v
		}
	}
	return nil
}

// mirrorSnapshots are the mirror's snapshots of a VDI, oldest first.
func (m *Map) mirrorSnapshots(name string) []*VDI {
	return slices.DeleteFunc(m.Snapshots(name), func(v *VDI) bool { return v.Mirror == "" })
}

// inRound is a VDI's snapshot of a round; nil if it has none.
func (m *Map) inRound(v *VDI, round string) *VDI {
	for _, snap := range m.mirrorSnapshots(v.Name) {
		if snap.Tag == round {
			return snap
		}
	}
	return nil
}

// RoundOf returns the snapshots of a set's newest round, in the order of Members. It returns nil if
// a VDI lacks its snapshot, for example because it joined later.
func (m *Map) RoundOf(set string) (list []*VDI) {
	s := m.MirrorSet(set)
	for _, v := range m.Members(set) {
		if s.HasLeft(v) {
			continue
		}
		snap := m.inRound(v, s.Round)
		if snap == nil {
			return nil
		}
		list = append(list, snap)
	}
	return list
}

// Holds is the origin of the mirror's snapshot that a standby VDI equals; "" if there is none.
func (m *Map) Holds(v *VDI) string {
	if s := m.MirrorOf(v); s != nil && (s.Role == MirrorStandby || s.Role == MirrorDemoted) {
		if snap := m.inRound(v, s.Round); snap != nil {
			return m.OriginOf(snap)
		}
	}
	return ""
}

// NewestEqual returns the newest snapshot that is known to equal snap, which may be snap itself. On
// a standby these are the snapshots that were taken since its last round. The next round builds on
// the newest, so that they stay ancestors of the VDI, and its backups can be incremental.
func (m *Map) NewestEqual(snap *VDI) *VDI {
	if v := m.Working(snap.Name); v != nil && m.Holds(v) == m.OriginOf(snap) {
		for _, a := range m.Chain(v.Vid) {
			if w := m.VDI(a.Vid); w.State == Frozen {
				return w
			}
		}
	}
	return snap
}

// MirrorKeeps says that a snapshot is, or may be, the newest one that both sites have (M3).
func (m *Map) MirrorKeeps(snap *VDI) bool {
	superseded := func(v *VDI) bool { return v.Common && v.SnapID > snap.SnapID }
	return snap.Mirror != "" && !slices.ContainsFunc(m.mirrorSnapshots(snap.Name), superseded)
}

// MirrorStagingName is the VDI in which the standby assembles the next snapshot of a copy.
func MirrorStagingName(set, id string) string { return RestoringName("mirror@" + set + "@" + id) }

// MirrorStaging lists the working VDIs of a set's unfinished round.
func (m *Map) MirrorStaging(set string) (list []*VDI) {
	prefix := MirrorStagingName(set, "")
	for _, v := range m.VDIs {
		if v.State <= Closing && strings.HasPrefix(v.Name, prefix) {
			list = append(list, v)
		}
	}
	return list
}

// mirrorSet returns a copy of a set that may be changed and then put.
func (e *edit) mirrorSet(name string) (*MirrorSet, *Error) {
	s := e.m.MirrorSet(name)
	if s == nil {
		return nil, refuse(Missing, "this cluster has no mirror set %.80q", name)
	}
	return new(*s), nil
}

func (e *edit) putMirror(s *MirrorSet) {
	e.m.Mirrors = slices.Clone(e.m.Mirrors)
	if i, ok := e.m.mirrorAt(s.Name); ok {
		e.m.Mirrors[i] = s
	} else {
		e.m.Mirrors = slices.Insert(e.m.Mirrors, i, s)
	}
}

func (e *edit) dropMirror(name string) {
	e.m.Mirrors = slices.DeleteFunc(slices.Clone(e.m.Mirrors), func(s *MirrorSet) bool { return s.Name == name })
	if len(e.m.Mirrors) == 0 {
		e.m.Mirrors = nil
	}
}

// become gives a set another role.
func (e *edit) become(s *MirrorSet, role MirrorRole) {
	s.Role, s.Since, s.Version = role, e.index, e.index
}

// pair binds a set to the first site that takes part in it, and refuses all others.
func (e *edit) pair(s *MirrorSet, peer string) *Error {
	switch {
	case checkWord("site", peer, "") != nil || peer == e.m.Site():
		return refuse(Invalid, "%.80q cannot be the other site of mirror set %s", peer, s.Name)
	case s.Peer != "" && s.Peer != peer:
		return refuse(Wrong, "the other site of mirror set %s is cluster %s, not %s", s.Name, s.Peer, peer)
	}
	s.Peer = peer
	return nil
}

// unique is a number that no other command of any cluster gets, except by a rare accident.
func (e *edit) unique() uint64 {
	return fnv1a(fmt.Sprintf("%d %d %s", e.index, e.now.UnixNano(), e.m.Cluster))
}

// mirrorsOf are the sets of some VDIs.
func (m *Map) mirrorsOf(vdis []*VDI) (list []*MirrorSet) {
	if len(m.Mirrors) == 0 {
		return nil
	}
	for _, v := range vdis {
		if s := m.MirrorOf(v); s != nil && !slices.Contains(list, s) {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b *MirrorSet) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

func (m *Map) checkMirrors() error {
	for i, s := range m.Mirrors {
		if s == nil || CheckMirrorSet(s.Name) != nil || i > 0 && m.Mirrors[i-1].Name >= s.Name {
			return fmt.Errorf("mirror set %d is missing, or out of order", i)
		}
		if !s.Sends() && s.Role != MirrorYielding && s.Role != MirrorStandby {
			return fmt.Errorf("mirror set %s has the role %.40q", s.Name, s.Role)
		}
		if _, err := retain.Parse(s.Keep); err != nil && s.Keep != "" {
			return fmt.Errorf("mirror set %s: %.300v", s.Name, err)
		}
	}
	for _, v := range m.VDIs {
		if set := v.Settings[MirrorSetting]; (set != "" || v.MirrorID != "" && v.State <= Closing) && (m.MirrorSet(set) == nil || v.MirrorID == "") {
			return fmt.Errorf("VDI %06x cannot be in the mirror set %.80q", v.Vid, set)
		}
	}
	return nil
}
