package state

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"pgregory.net/rapid"
)

// mirrorSite is a cluster with the set shop. It keeps the writes of each layer as numbers.
type mirrorSite struct {
	t      rapid.TB
	m      *Map
	layers map[VidGen][]int
	hasty  bool // it does not check the map after each command
}

func newMirrorSite(t rapid.TB, name string) *mirrorSite {
	s := &mirrorSite{t: t, m: New(), layers: map[VidGen][]int{}}
	node := []Member{{0, 1}}
	s.must(Command{Register: &Register{UUID: name, Inc: 1, VNodes: 1}})
	s.must(Command{InService: &InService{Members: node, Leased: node}})
	s.must(Command{Format: &Format{Cluster: name, Copies: 1, PGs: 1, Level: 3}})
	return s
}

// mirrorPair has the VDIs db and log at a, and their copies at b.
func mirrorPair(t rapid.TB) (a, b *mirrorSite) {
	a, b = newMirrorSite(t, "a"), newMirrorSite(t, "b")
	a.join("db", "log")
	a.write("db", 1)
	b.mustPull(a)
	return a, b
}

func (s *mirrorSite) do(c Command) Result {
	s.t.Helper()
	c.Time = time.Unix(1_800_000_000+int64(s.m.Index), 0)
	var r Result
	if s.hasty {
		s.m, r = s.m.Apply(s.m.Index+1, &c)
		return r
	}
	old, before := s.m, written(s.t, s.m)
	s.m, r = old.Apply(old.Index+1, &c)
	if !bytes.Equal(before, written(s.t, old)) {
		s.t.Fatalf("%+v changed a map that was handed out", c)
	}
	if _, err := DecodeMap(written(s.t, s.m)); err != nil {
		s.t.Fatalf("%+v: %v", c, err)
	}
	return r
}

func (s *mirrorSite) must(c Command) Result {
	s.t.Helper()
	r := s.do(c)
	if r.Code != OK {
		kind, _ := c.Kind()
		s.t.Fatalf("%s at %s: %s", kind.Name, s.m.Cluster, r.Error)
	}
	return r
}

func (s *mirrorSite) refuses(c Command, words string) {
	s.t.Helper()
	if r := s.do(c); r.Code == OK || !strings.Contains(r.Error, words) {
		kind, _ := c.Kind()
		s.t.Fatalf("%s at %s gives %q, want a refusal with %q", kind.Name, s.m.Cluster, r.Error, words)
	}
}

func (s *mirrorSite) set() *MirrorSet { return s.m.MirrorSet("shop") }

func (s *mirrorSite) join(names ...string) {
	for _, name := range names {
		s.must(Command{CreateVDI: &CreateVDI{Name: name, Size: 1 << 20}})
		s.must(set(name, MirrorSetting+"=shop"))
	}
}

// freeze completes the snapshots that a command has begun.
func (s *mirrorSite) freeze(r Result) {
	s.t.Helper()
	s.must(Command{FreezeVDI: &FreezeVDI{Vid: r.Vid, Closing: r.Index, Terms: terms(s.m, r.Vid)}})
}

func mirrorOpen(name string) Command {
	return Command{OpenSess: &OpenSess{Name: name, Client: "guest", Holder: Member{Node: NoNode}}}
}

// write reports whether the map lets a guest write.
func (s *mirrorSite) write(name string, n int) bool {
	r := s.do(mirrorOpen(name))
	if r.Code != OK {
		return false
	}
	layer := layerOf(s.m.VDI(r.Vid))
	s.layers[layer] = append(s.layers[layer], n)
	s.must(Command{CloseSess: &CloseSess{ID: r.Sess.ID}})
	return true
}

func (s *mirrorSite) read(v *VDI) (writes []int) {
	for _, layer := range s.m.Chain(v.Vid) {
		writes = append(writes, s.layers[layer]...)
	}
	slices.Sort(writes)
	return writes
}

// has fails unless the living VDIs are these, as NAME[WRITES]. The mirror's snapshots do not count.
func (s *mirrorSite) has(want string) {
	s.t.Helper()
	var got []string
	for _, v := range s.m.VDIs {
		if name, _, _ := strings.Cut(v.Address(), "-"); v.State != Deleted && v.Mirror == "" {
			got = append(got, fmt.Sprint(name, s.read(v)))
		}
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		s.t.Fatalf("%s has %v, want %s", s.m.Cluster, got, want)
	}
}

// stage takes a round at from if it can, and prepares its data here.
func (s *mirrorSite) stage(from *mirrorSite) Command {
	s.t.Helper()
	if s.set() == nil {
		s.must(Command{MirrorFollow: &MirrorFollow{Set: "shop", Peer: from.m.Site()}})
	}
	if from.set().Role == MirrorPrimary {
		from.freeze(from.must(Command{MirrorSnapshot: &MirrorSnapshot{Set: "shop", Peer: s.m.Site()}}))
	}
	there := from.set()
	c := &MirrorUpdate{Set: "shop", Peer: from.m.Site(), Version: s.set().Version, Round: there.Round, Taken: there.Taken,
		From: there.From, Heir: there.Heir, Equal: there.Taken}
	for _, snap := range from.m.RoundOf("shop") {
		v := from.m.Working(snap.Name)
		x := MirrorVDI{ID: v.MirrorID, Name: v.Name, Origin: from.m.OriginOf(snap), Shared: v.Shared, Encryption: v.Encryption, Settings: v.Settings, Attributes: v.Attributes}
		switch old := s.m.Member("shop", x.ID); {
		case old != nil && s.m.inRound(old, c.Round) != nil:
		case old != nil && s.m.Holds(old) != "" && old.Size == snap.Size && slices.Equal(s.read(old), from.read(snap)):
			x.Base = s.m.Holds(old)
		default:
			name := MirrorStagingName("shop", x.ID)
			s.do(Command{DeleteVDI: &DeleteVDI{Name: name, Snapshots: s.m.Index}})
			r := s.must(Command{CreateVDI: &CreateVDI{Name: name, Size: snap.Size, Encryption: v.Encryption}})
			x.Staged, s.layers[VidGen{r.Vid, r.Index}] = r.Index, from.read(snap)
			s.freeze(s.must(Command{CloseVDI: &CloseVDI{Name: name}}))
		}
		c.VDIs = append(c.VDIs, x)
	}
	return Command{MirrorUpdate: c}
}

// thin deletes all that the map lets it delete.
func (s *mirrorSite) thin() {
	for _, v := range s.m.VDIs {
		if v.State == Frozen {
			s.do(Command{MirrorThin: &MirrorThin{Set: "shop", Snapshots: []VidGen{layerOf(v)}}})
		}
	}
}

func (s *mirrorSite) confirmation(round string, by *mirrorSite) Command {
	return Command{MirrorConfirm: &MirrorConfirm{Set: "shop", Peer: by.m.Site(), Round: round}}
}

func (s *mirrorSite) mustPull(from *mirrorSite) {
	s.t.Helper()
	if step := NextMirrorStep(s.set(), from.set()); step != MirrorPull {
		s.t.Fatalf("%+v does not pull from %+v: step %d", s.set(), from.set(), step)
	}
	s.must(s.stage(from))
	from.must(from.confirmation(s.set().Round, s))
	s.thin()
	from.thin()
}

var (
	mirrorDemote  = Command{MirrorDemote: &MirrorDemote{Set: "shop"}}
	mirrorPromote = Command{MirrorPromote: &MirrorPromote{Set: "shop"}}
	mirrorForce   = Command{MirrorPromote: &MirrorPromote{Set: "shop", Force: true}}
	mirrorYield   = Command{MirrorYield: &MirrorYield{Set: "shop"}}
)
