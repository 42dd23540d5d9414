package state

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// byIdentity returns the working VDIs, or the snapshots, that have the identity of r.
func byIdentity(m *Map, r Ref) (list []*VDI) {
	for _, v := range m.VDIs {
		if v.State != Deleted && v.Identity() == r.Identity && (v.State == Frozen) == strings.Contains(r.Name, ":") {
			list = append(list, v)
		}
	}
	return list
}

// findsByIdentity tries each Ref of a history in each of its maps, earlier and later. An identity
// that is never shared must be enough to find a VDI.
func findsByIdentity(t *testing.T, story string, maps []*Map) {
	t.Helper()
	refs, shared, frozen := map[Ref]bool{}, map[uint64]bool{}, map[uint64]uint32{}
	for _, m := range maps {
		for _, v := range m.VDIs {
			if v.State != Deleted {
				refs[v.Ref()], refs[Ref{Name: v.Address(), Identity: v.Identity()}] = true, true
				shared[v.Identity()] = shared[v.Identity()] || len(byIdentity(m, v.Ref())) > 1
			}
			if v.State == Frozen { // snapshots may share it one after the other
				shared[v.Gen] = shared[v.Gen] || cmp.Or(frozen[v.Gen], v.Vid) != v.Vid
				frozen[v.Gen] = v.Vid
			}
		}
	}
	for _, m := range maps {
		for r := range refs {
			if shared[r.Identity] {
				continue
			}
			got, want := m.Find(r), cmp.Or(byIdentity(m, r)...)
			// A clone in another set than before looks like a sibling whose original is gone.
			if got == nil && want != nil && want.Disk != want.RootGen && want.MirrorID != "" && r.MirrorID != "" && want.MirrorID != r.MirrorID {
				continue
			}
			if got != want || want != nil && !m.Same(r, want.Ref()) {
				t.Fatalf("%s\nat index %d, %+v finds %+v\nwant %+v", story, m.Index, r, got, want)
			}
		}
	}
}

// refSite records the maps of a site, and what a user with a grant sees of them.
type refSite struct {
	*mirrorSite
	maps, views []*Map
}

func (s *refSite) note() {
	if len(s.maps) == 0 || s.maps[len(s.maps)-1] != s.m {
		s.maps = append(s.maps, s.m)
		s.views = append(s.views, s.m.View(&User{Name: "ann", Tenant: "acme"}))
	}
}

// play runs one line of a story, which the map may refuse.
func (s *refSite) play(t *testing.T, line string) {
	defer s.note()
	w := append(strings.Fields(line), "", "")
	switch w[0] {
	case "snapshot":
		if r := s.do(Command{CloseVDI: &CloseVDI{Name: w[1], Tag: w[2], Also: strings.Fields(w[3])}}); r.Code == OK {
			s.note()
			s.freeze(r)
		}
	case "mirror":
		s.do(set(w[1], MirrorSetting+"="+w[2]))
	case "resize":
		s.do(Command{ResizeVDI: &ResizeVDI{Name: w[1], Size: s.m.Index << 20}})
	case "restore":
		staged := RestoringName(w[1])
		if v := s.m.Working(w[1]); v != nil && s.do(Command{CloneVDI: &CloneVDI{Name: w[1], Snap: w[2], New: staged}}).Code == OK {
			s.play(t, "snapshot "+staged)
			s.do(Command{RestoreVDI: &RestoreVDI{Name: w[1], Origin: "backup", Gen: v.Gen, SessGen: v.SessGen, Staged: s.m.Working(staged).Disk}})
			s.do(Command{DeleteVDI: &DeleteVDI{Name: staged, Snapshots: s.m.Index}})
		}
	case "collect":
		for _, step := range s.m.CollectSteps() {
			s.do(Command{Collected: &Collected{Vid: step.VDI.Vid, Gen: step.VDI.Gen, Groups: []GroupID{NewGroupID(step.VDI.Pool, 0)}, Index: s.m.Index}})
			s.note()
		}
	default:
		s.do(trashCommand(t, s.m, line))
	}
}

func newRefSite(t *testing.T, name string) *refSite {
	s := &refSite{mirrorSite: newMirrorSite(t, name)}
	s.hasty = true
	s.raise()
	return s
}

func TestFindNeedsOnlyAnIdentityThatIsNotShared(t *testing.T) {
	lines := strings.Split("create N, snapshot N T, snapshot N T, snapshot N T N, clone N T N, adopt N T, rename N N, rename N N, "+
		"delete N, delete N T, purge N, purge N T, purge N T, delete-all N, undelete N, undelete N T, undelete-oldest N N, "+
		"rollback N T, undo N, resize N, restore N T, mirror N, mirror N one, mirror N two, collect, collect", ", ")
	for seed := range uint64(40) {
		rng, s := rand.New(rand.NewPCG(seed, 0)), newRefSite(t, "a")
		story := []string{"create acme.a", "snapshot acme.a x", "clone acme.a x acme.b"}
		for range 60 {
			w := strings.Fields(lines[rng.IntN(len(lines))])
			for i := range w {
				if from := map[string][]string{"N": {"acme.a", "acme.b", "c"}, "T": {"x", "y"}}[w[i]]; from != nil {
					w[i] = from[rng.IntN(len(from))]
				}
			}
			story = append(story, strings.Join(w, " "))
		}
		for _, line := range story {
			s.play(t, line)
		}
		findsByIdentity(t, strings.Join(story, ", "), s.maps)
		findsByIdentity(t, "a tenant's view of "+strings.Join(story, ", "), s.views)
	}
}

// A promotion to a moment gives a copy an earlier identity again, on another branch.
func TestFindFollowsACopyThatReturnsToAMoment(t *testing.T) {
	for _, founder := range []bool{true, false} {
		a, b := newRefSite(t, "a"), newRefSite(t, "b")
		a.join("db")
		pull := func() { b.mustPull(a.mirrorSite); a.note(); b.note() }
		if pull(); !founder { // it gets an identity by returning to its round
			a.freeze(a.must(mirrorDemote))
			pull()
			b.must(b.stage(a.mirrorSite))
			a.must(mirrorForce)
		}
		b.must(Command{MirrorKeep: &MirrorKeep{Set: "shop", Rule: "5 hourly"}})
		b.must(Command{MirrorRemember: &MirrorRemember{Set: "shop"}})
		pull()
		a.write("db", 1)
		pull()
		b.must(Command{MirrorPromote: &MirrorPromote{Set: "shop", Force: true, To: b.m.Moments("shop")[0].Tag()}})
		if v := b.m.Working("db"); founder != (v.Disk == v.RootGen) {
			t.Fatalf("the copy is %+v", v)
		}
		for line := range strings.SplitSeq("rename db x, collect, mirror x, rename x y, collect", ", ") {
			b.play(t, line)
		}
		findsByIdentity(t, "the primary site", a.maps)
		findsByIdentity(t, fmt.Sprint("the standby, founder: ", founder), b.maps)
	}
}
