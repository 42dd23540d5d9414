package state

import (
	"slices"
	"testing"
)

// pair is two servers with one group, of which one can miss changes and then be the last copy.
type pair struct {
	*testing.T
	m    *Map
	a, b Member
}

func newPair(t *testing.T, level int) *pair {
	m, all := cluster(t, 2, 2, 1)
	p := &pair{T: t, m: m, a: all[0], b: all[1]}
	p.prepare(level)
	return p
}

func (p *pair) prepare(level int) {
	p.do(Command{Raise: &Raise{Level: level, Members: []Member{p.a, p.b}}})
	p.do(Command{Set: &Set{Key: "trash-time", Value: "0s"}})
	p.do(Command{Set: &Set{Key: "min-copies", Value: "1"}})
	p.do(Command{CreateVDI: &CreateVDI{Name: "vm", Size: 8 << 20}})
}

// do also requires that the map can be stored and read.
func (p *pair) do(c Command) (r Result) {
	p.Helper()
	p.m, r = must(p.T, p.m, c)
	if err := new(*p.m).derive(); err != nil {
		p.Fatal(err)
	}
	return r
}

func (p *pair) snapshot(name, tag string) *VDI {
	p.Helper()
	r := p.do(Command{CloseVDI: &CloseVDI{Name: name, Tag: tag}})
	freeze := &FreezeVDI{Vid: r.Vid, Closing: r.Index}
	for _, g := range p.m.Groups {
		freeze.Terms = append(freeze.Terms, g.Term)
	}
	p.do(Command{FreezeVDI: freeze})
	return p.m.VDI(r.Vid)
}

func (p *pair) collect(name, tag string) {
	p.Helper()
	p.do(Command{DeleteVDI: &DeleteVDI{Name: name, Snap: tag}})
	p.settle()
}

// settle has the first group report all that is deleted.
func (p *pair) settle() {
	p.Helper()
	for _, s := range p.m.CollectSteps() {
		p.do(Command{Collected: &Collected{Vid: s.VDI.Vid, Gen: s.VDI.Gen, Index: p.m.Index, Groups: []GroupID{0}}})
	}
}

func (p *pair) leave() { p.do(Command{Ended: &Ended{Members: []Member{p.a}, Leased: []Member{p.b}}}) }

func (p *pair) force() {
	p.do(Command{Ended: &Ended{Members: []Member{p.b}}})
	p.m, p.a = came(p.T, p.m, p.a.Node)
	p.do(Command{Force: &Force{Groups: []GroupTerm{{0, p.m.Groups[0].Term}}, Leased: []Member{p.a}}})
}

func (p *pair) chain(name string) []VidGen { return slices.Clone(p.m.Chain(p.m.Working(name).Vid)) }

func TestH7ForceRevivesMergedLayers(t *testing.T) {
	p := newPair(t, 6)
	for _, tag := range []string{"one", "two", "three"} {
		p.snapshot("vm", tag)
	}
	p.do(Command{CloneVDI: &CloneVDI{Name: "vm", Snap: "two", New: "clone"}})
	before, cloned := p.chain("vm"), p.chain("clone")
	p.leave()
	p.collect("vm", "three")
	p.collect("vm", "one")
	for range 20 { // what the older copy has never seen is not remembered
		p.snapshot("vm", "later")
		p.collect("vm", "later")
	}
	if len(p.m.Merged) != 3 || len(p.m.VDIs) != 3 {
		t.Fatalf("%d VDIs, merged: %+v", len(p.m.VDIs), p.m.Merged)
	}
	stale := p.m.Index
	p.force()
	if got := p.chain("vm")[1:]; !slices.Equal(got, before) || !slices.Equal(p.chain("clone"), cloned) {
		t.Fatalf("the chains are %v and %v, want %v and %v", got, p.chain("clone"), before, cloned)
	}
	v := p.m.CollectSteps()[0].VDI
	late := &Command{Collected: &Collected{Vid: v.Vid, Gen: v.Gen, Index: stale, Groups: []GroupID{0}}}
	if _, r := p.m.Apply(p.m.Index+1, late); r.Code == OK {
		t.Error("a report from before the force counts")
	}
	if p.settle(); len(p.m.VDIs) != 3 {
		t.Errorf("%d VDIs are left after the second collection", len(p.m.VDIs))
	}
	p.m, p.b = came(t, p.m, p.b.Node, p.a)
	p.do(Command{Sync: &SyncChange{By: p.a, Changes: []SetChange{{Group: 0, Term: p.m.Groups[0].Term, To: NoNode, Add: []Member{p.b}}}}})
	if p.m.Merged != nil {
		t.Errorf("without an older copy the map remembers %+v", p.m.Merged)
	}
}

// A resync may bring newer layers to an older copy before its node fails again.
func TestH7ResyncExtendsAnOlderCopy(t *testing.T) {
	p := newPair(t, 6)
	p.leave()
	p.snapshot("vm", "one")
	second := p.snapshot("vm", "two")
	p.m, p.a = came(t, p.m, p.a.Node, p.b)
	p.leave()
	p.collect("vm", "two")
	if _, ok := p.m.mergedAt(second.Vid); !ok {
		t.Errorf("merged: %+v", p.m.Merged)
	}
}

func TestH8ForceAltersLaterSnapshots(t *testing.T) {
	for _, level := range []int{5, 6} {
		p := newPair(t, level)
		early := p.snapshot("vm", "early")
		p.leave()
		late := p.snapshot("vm", "late")
		p.do(Command{CreateVDI: &CreateVDI{Name: RestoringName("other"), Size: 1 << 20}})
		before := p.m
		p.force()
		if got := p.m.OriginOf(p.m.VDI(early.Vid)); got != before.OriginOf(early) {
			t.Errorf("level %d: the early snapshot has the origin %s", level, got)
		}
		got := p.m.OriginOf(p.m.VDI(late.Vid))
		if IsAltered(got) != (level == 6) || Unaltered(got) != before.OriginOf(late) {
			t.Errorf("level %d: the late snapshot has the origin %s", level, got)
		}
		if gone := p.m.Working(RestoringName("other")) == nil; gone != (level == 6) {
			t.Errorf("level %d: the unfinished restore is gone: %v", level, gone)
		}
	}
}

// beginFill imports a VDI of two objects, and returns its fill.
func (p *pair) beginFill(name string) *VDI {
	p.do(Command{CreateVDI: &CreateVDI{Name: RestoringName(name), Size: 8 << 20}})
	r := p.do(Command{BeginFill: &BeginFill{Name: name, Staged: p.m.Working(RestoringName(name)).Identity(),
		Fill: Fill{Source: "image", Identity: "x", Pending: Ranges{{0, 2}}}}})
	return p.m.VDI(r.Vid)
}

func (p *pair) fill(layer *VDI, done Ranges) {
	r := p.do(Command{OpenFill: &OpenFill{Layer: VidGen{layer.Vid, layer.Gen}, Identity: "x", Client: "c", Source: "image"}})
	p.do(Command{AdvanceFill: &AdvanceFill{Sess: r.Sess.ID, Done: done}})
}

func TestH8Fills(t *testing.T) {
	p := newPair(t, 6)
	half, whole := p.beginFill("half"), p.beginFill("whole")
	p.beginFill("abandoned")
	overHalf, overWhole, overAbandoned := p.snapshot("half", "s"), p.snapshot("whole", "s"), p.snapshot("abandoned", "s")
	altered := func(v *VDI) bool { return IsAltered(p.m.OriginOf(p.m.VDI(v.Vid))) }
	p.do(Command{GiveUpFill: &GiveUpFill{Name: "abandoned", Zeros: true}})
	if !altered(overAbandoned) || altered(overHalf) {
		t.Errorf("altered above the fill that was given up: %v, above another: %v", altered(overAbandoned), altered(overHalf))
	}
	p.leave()
	p.fill(half, Ranges{{0, 1}})
	p.fill(whole, Ranges{{0, 2}})
	p.settle()
	p.force()
	if f := p.m.VDI(half.Vid).Fill; f.Pending.Count() != 2 || p.m.Session(f.Filler) != nil || altered(overHalf) {
		t.Errorf("the unfinished fill is %+v", f)
	}
	if !altered(overWhole) {
		t.Error("the older copy lacks the filled blocks, and the snapshot above them keeps its origin")
	}
}

func TestH8RescueAltersUncertainSnapshots(t *testing.T) {
	p := newPair(t, 6)
	sure := p.snapshot("vm", "sure")
	r := Rescue{Survivors: []NodeID{p.a.Node}, Sure: p.m.Index}
	unsure := p.snapshot("vm", "unsure")
	m, err := p.m.Rescued(r, "new")
	if err != nil {
		t.Fatal(err)
	}
	if a, b := m.OriginOf(m.VDI(sure.Vid)), m.OriginOf(m.VDI(unsure.Vid)); a != p.m.OriginOf(sure) || !IsAltered(b) {
		t.Errorf("the origins are %s and %s", a, b)
	}
}

// Copies of the lost nodes may return with writes of which the survivor knows nothing.
func TestRollbackAfterARescueIsNoRepeat(t *testing.T) {
	p := newPair(t, 12)
	p.snapshot("vm", "s")
	back := Rollback{Name: "vm", Snap: "s"}
	p.do(Command{Rollback: &back})
	m, err := p.m.Rescued(Rescue{Survivors: []NodeID{p.a.Node}, Sure: p.m.Index}, "new")
	if err != nil {
		t.Fatal(err)
	}
	if before, after := p.m.repeats(back), m.repeats(back); !before || after {
		t.Errorf("the rollback is skipped before the rescue: %v; after it: %v", before, after)
	}
}

// One group of two has reported a snapshot collected when it is set back.
func TestH7ForceVoidsReports(t *testing.T) {
	m, all := cluster(t, 2, 2, 2)
	p := &pair{T: t, m: m, a: all[0], b: all[1]}
	p.prepare(6)
	snap := p.snapshot("vm", "one")
	p.leave()
	p.do(Command{DeleteVDI: &DeleteVDI{Name: "vm", Snap: "one"}})
	p.settle()
	if !p.m.CollectedIn(p.m.VDI(snap.Vid), 0) {
		t.Fatal("the report does not count")
	}
	if p.force(); p.m.CollectedIn(p.m.VDI(snap.Vid), 0) {
		t.Error("the older copy counts as collected")
	}
}
