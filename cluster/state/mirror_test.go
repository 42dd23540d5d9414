package state

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestM1NobodyChangesAStandby(t *testing.T) {
	a, b := mirrorPair(t)
	round := b.set().Round
	a.freeze(a.must(mirrorDemote))
	for _, s := range []*mirrorSite{a, b} {
		for _, c := range []Command{
			mirrorOpen("db"),
			{ResizeVDI: &ResizeVDI{Name: "db", Size: 1 << 30}},
			{RenameVDI: &RenameVDI{Name: "db", New: "x"}},
			{Rollback: &Rollback{Name: "db", Snap: round}},
			{Rollback: &Rollback{Name: "db", Undo: true}},
			{RestoreVDI: &RestoreVDI{Name: "db", Origin: "x"}},
			{SetShared: &SetShared{Name: "db", Shared: true}},
			{ChangeKey: &ChangeKey{Name: "db"}},
			{DeleteVDI: &DeleteVDI{Name: "db", Force: true}},
			{DeleteVDI: &DeleteVDI{Name: "db", Snapshots: 1 << 40}},
			set("db", "mirror="), set("db", "iops=500"), attribute("db", "k", "v"),
		} {
			s.refuses(c, "read-only")
		}
		s.must(Command{CreateVDI: &CreateVDI{Name: "local", Size: 1}})
		s.refuses(set("local", "mirror=shop"), "not the primary site")
	}
}

func TestADrillDoesNotStopTheMirror(t *testing.T) {
	a, b := mirrorPair(t)
	b.must(Command{CloneVDI: &CloneVDI{Name: "db", Snap: b.set().Round, New: "drill"}})
	b.freeze(b.must(Command{CloseVDI: &CloseVDI{Name: "db", Tag: "mine"}}))
	if got := b.m.NewestEqual(b.m.RoundOf("shop")[0]); got.Tag != "mine" {
		t.Errorf("the next round would build on %s", got.Address())
	}
	a.write("db", 2)
	a.freeze(a.must(Command{CloseVDI: &CloseVDI{Name: "db", Tag: "newer"}}))
	if got := a.m.NewestEqual(a.m.RoundOf("shop")[0]); got.Mirror == "" {
		t.Errorf("at the primary site, %s counts as equal to the round", got.Address())
	}
	reader := b.must(Command{OpenRead: &OpenRead{Name: "db", Client: "c", Holder: Member{Node: NoNode}}})
	b.write("drill", 7)
	b.must(mirrorOpen("drill"))
	b.mustPull(a)
	b.has("db:mine[1] db[1 2] drill[1 7] log[]")
	if v := b.m.VDI(reader.Vid); b.m.Session(reader.Sess.ID) == nil || v.Dead() || !slices.Equal(b.read(v), []int{1}) {
		t.Errorf("the reader has lost its moment: %+v", v)
	}
}

func TestM2ARoundIsOneStepOfAStandby(t *testing.T) {
	a, b := mirrorPair(t)
	slow := b.stage(a)
	b.mustPull(a)
	b.refuses(slow, "has changed since")

	a.write("db", 2)
	a.write("log", 2)
	half := b.stage(a)
	half.MirrorUpdate.VDIs[1].Staged++
	b.refuses(half, "was deleted")
	b.must(mirrorForce)
	b.has("db[1] log[]") // the unfinished round is gone

	b.write("db", 3)
	late := b.stage(a)
	b.refuses(late, "receives nothing")
	c := newMirrorSite(t, "c")
	a.refuses(Command{MirrorSnapshot: &MirrorSnapshot{Set: "shop", Peer: c.m.Site()}}, "is cluster b")
	a.must(Command{MirrorEnd: &MirrorEnd{Set: "shop", Unpair: true}})
	c.mustPull(a)
	c.has("db[1 2] log[2]")
}

func TestM3TheNewestCommonSnapshotStays(t *testing.T) {
	a, b := mirrorPair(t)
	first := b.set().Round
	update := b.stage(a)
	a.thin()
	b.must(update)
	a.thin() // it has not heard of the update
	if n := len(a.m.Snapshots("db")); n != 2 {
		t.Fatalf("the primary has %d snapshots, want the common one and the newer one", n)
	}
	a.refuses(Command{DeleteVDI: &DeleteVDI{Name: "db", Snap: first}}, "needs")
	old := []VidGen{layerOf(b.m.Snapshots("db")[0])}
	b.refuses(Command{MirrorThin: &MirrorThin{Set: "shop", Peer: "a", Snapshots: old}}, "not the primary site")
	a.must(a.confirmation(b.set().Round, b))
	for _, s := range []*mirrorSite{a, b} {
		s.freeze(s.must(Command{CloseVDI: &CloseVDI{Name: "db", Tag: MirrorTagPrefix + "mine"}}))
		s.thin()
		if snaps := s.m.Snapshots("db"); len(snaps) != 2 || snaps[0].Tag != b.set().Round {
			t.Fatalf("%s has %d snapshots, the first is %s", s.m.Cluster, len(snaps), snaps[0].Tag)
		}
		s.refuses(Command{DeleteVDI: &DeleteVDI{Name: "db", Snap: b.set().Round}}, "needs")
	}
	b.must(Command{DeleteVDI: &DeleteVDI{Name: "db", Snap: b.set().Round, Force: true}})
	for range roundsMax - 1 {
		a.freeze(a.must(Command{MirrorSnapshot: &MirrorSnapshot{Set: "shop", Peer: "b"}}))
	}
	a.refuses(Command{MirrorSnapshot: &MirrorSnapshot{Set: "shop", Peer: "b"}}, "delete some")
}

func TestM4APlannedMoveLosesNothing(t *testing.T) {
	a, b := mirrorPair(t)
	b.refuses(mirrorPromote, "has not handed")
	a.write("db", 2)
	guest := a.must(mirrorOpen("db"))
	begun := a.must(mirrorDemote)
	if v := a.m.Working("db"); a.m.Session(guest.Sess.ID) != nil || v.SessGen == guest.Sess.Gen {
		t.Fatal("the writer is not fenced")
	}
	a.must(Command{AbortClose: &AbortClose{Vid: begun.Vid, Closing: begun.Index}})
	if NextMirrorStep(b.set(), a.set()) != MirrorWait || a.set().Heir != "" || a.write("db", 9) {
		t.Fatalf("without its last snapshot, the set is %+v", a.set())
	}
	a.freeze(a.must(mirrorDemote))
	a.refuses(Command{DeleteVDI: &DeleteVDI{Name: "db", Snap: a.set().Round, Force: true}}, "last snapshot")
	b.refuses(mirrorPromote, "has not handed")
	b.mustPull(a)
	a.refuses(mirrorPromote, "has not handed")
	b.must(mirrorPromote)
	b.write("log", 3)

	// Both are demoted now. The round that b was promoted from must not count again.
	b.freeze(b.must(mirrorDemote))
	if NextMirrorStep(b.set(), a.set()) != MirrorWait {
		t.Error("b does not wait for a")
	}
	b.refuses(b.stage(a), "diverged")
	a.mustPull(b)
	a.must(mirrorPromote)
	b.refuses(mirrorPromote, "has not handed")
	a.has("db[1 2] log[3]")
}

func TestM4ACancelledMoveIsTakenBackBeforeTheNext(t *testing.T) {
	a, b := mirrorPair(t)
	a.freeze(a.must(mirrorDemote))
	b.mustPull(a)
	a.must(mirrorForce)
	a.write("db", 2)
	a.refuses(mirrorDemote, "was cancelled")
	update := b.stage(a)
	a.must(a.confirmation(b.set().Round, b)) // of the cancelled move
	a.refuses(mirrorDemote, "was cancelled")
	b.must(update)
	a.must(a.confirmation(b.set().Round, b))

	a.write("db", 3)
	a.freeze(a.must(mirrorDemote))
	b.refuses(mirrorPromote, "has not handed")
	b.mustPull(a)
	b.must(mirrorPromote)
	b.has("db[1 2 3] log[]")
}

func TestM5DivergedWritesStay(t *testing.T) {
	for _, demoted := range []bool{false, true} {
		a, b := mirrorPair(t)
		a.write("db", 2)
		if demoted {
			a.freeze(a.must(mirrorDemote))
		}
		b.must(mirrorForce)
		b.write("db", 3)
		if NextMirrorStep(a.set(), b.set()) != MirrorConflict || NextMirrorStep(b.set(), a.set()) != MirrorConflict {
			t.Fatalf("no conflict between %+v and %+v", a.set(), b.set())
		}
		a.refuses(a.stage(b), "mirror set shop")
		a.must(Command{MirrorDiverged: &MirrorDiverged{Set: "shop", Since: a.set().Since}})
		begun := a.must(mirrorYield)
		a.must(Command{AbortClose: &AbortClose{Vid: begun.Vid, Closing: begun.Index}})
		a.refuses(a.stage(b), "receives nothing")
		a.freeze(a.must(mirrorYield))
		a.mustPull(b)
		a.mustPull(b)
		a.has("db:diverged[1 2] db[1 3] log:diverged[] log[]")
		if a.set().Diverged {
			t.Error("the set is still diverged")
		}
	}
}

func TestAStandbyFollowsItsVDIs(t *testing.T) {
	a, b := mirrorPair(t)
	a.freeze(a.must(Command{CloseVDI: &CloseVDI{Name: "db", Tag: "x"}}))
	a.write("db", 2)
	b.mustPull(a)
	a.m = after(t, a.m, "rollback db x, rename db tmp, rename log db, rename tmp log, protect db true")
	a.must(Command{ResizeVDI: &ResizeVDI{Name: "db", Size: 1 << 30}})
	a.must(Command{SetShared: &SetShared{Name: "db", Shared: true}})
	a.must(attribute("db", "k", "v"))
	b.mustPull(a)
	b.has("db[] log[1]")
	if v := b.m.Working("db"); v.Size != 1<<30 || !v.Shared || len(v.Attributes) != 1 || v.CheckUnprotected() == nil {
		t.Errorf("the copy is %+v", v)
	}

	a.m = after(t, a.m, "delete log")
	b.mustPull(a)
	b.refuses(mirrorOpen("log"), "has left")
	a.m = after(t, a.m, "undelete log")
	b.mustPull(a)
	if b.has("db[] log[1]"); b.set().Left != nil {
		t.Errorf("an undeleted VDI has not come back: %v", b.set().Left)
	}

	a.m = after(t, a.m, "delete-all log")
	a.join("log", "new")
	b.m = after(t, b.m, "create new")
	b.refuses(b.stage(a), "rename one of them")
	b.m = after(t, b.m, "rename new local")
	b.mustPull(a)
	b.has("db[] local[] log[1] log[] new[]") // log-left-N, and the new log
	left := b.m.Member("shop", b.set().Left[0]).Name
	b.must(set(left, "mirror="))
	if !b.write(left, 5) || b.set().Left != nil || len(b.m.Snapshots(left)) > 0 {
		t.Errorf("%s is no ordinary VDI: %+v", left, b.set())
	}
}

func TestOnlyCopiesOfTheSameSiteGiveUpTheirNames(t *testing.T) {
	_, b := mirrorPair(t)
	b.must(Command{MirrorFollow: &MirrorFollow{Set: "same", Peer: "a"}})
	b.must(Command{MirrorFollow: &MirrorFollow{Set: "third", Peer: "c"}})
	if same, third := b.m.CheckMirrorName("same", "db"), b.m.CheckMirrorName("third", "db"); same != nil || third == nil {
		t.Errorf("a set of the same site gets %v, and one of a third site %v", same, third)
	}
	if b.must(mirrorForce); b.m.CheckMirrorName("same", "db") == nil {
		t.Error("a promoted VDI would be renamed")
	}
}

func TestAMirrorEnds(t *testing.T) {
	a, b := mirrorPair(t)
	a.m = after(t, a.m, "delete db")
	a.must(set("log", "mirror="))
	if a.set() != nil || len(a.m.Snapshots("db"))+len(a.m.Snapshots("log")) > 0 {
		t.Errorf("an empty set remains, or its snapshots do: %+v", a.set())
	}
	a.must(Command{MirrorFollow: &MirrorFollow{Set: "shop", Peer: "b"}})
	a.refuses(mirrorForce, "no complete copy")
	if a.m = after(t, a.m, "undelete db"); !a.write("db", 2) || len(a.m.Members("shop")) > 0 {
		t.Error("an undeleted VDI has joined a standby")
	}
	b.must(Command{MirrorEnd: &MirrorEnd{Set: "shop"}})
	b.write("db", 3)
	if b.has("db[1 3] log[]"); b.m.Mirrors != nil || len(b.m.Snapshots("db")) > 0 {
		t.Error("the set or its snapshots remain")
	}
}

func TestARoundFromTheFutureDoesNotShortenTheLag(t *testing.T) {
	a, b := mirrorPair(t)
	before := a.set().Equal
	b.must(b.stage(a))
	confirm := a.confirmation(b.set().Round, b)
	confirm.Time = a.set().Taken.Add(-time.Hour)
	a.m, _ = a.m.Apply(a.m.Index+1, &confirm)
	if s := a.set(); s.Confirmed != s.Round || !s.Equal.Equal(before) {
		t.Errorf("the set was equal at %v, and is now %+v", before, s)
	}
}

func TestNoRoundBeginsWhileGroupsAreUnavailable(t *testing.T) {
	a, _ := mirrorPair(t)
	a.must(Command{Ended: &Ended{Members: []Member{{0, 1}}}})
	a.refuses(Command{MirrorSnapshot: &MirrorSnapshot{Set: "shop", Peer: "b"}}, "unavailable")
}

func TestCommandsThatMeetARoundSaySo(t *testing.T) {
	a, _ := mirrorPair(t)
	a.must(Command{Raise: &Raise{Level: OldestLevel, Members: []Member{{0, 1}}}})
	resize := Command{ResizeVDI: &ResizeVDI{Name: "log", Size: 1 << 30}}
	begun := a.must(Command{CloseVDI: &CloseVDI{Name: "log"}})
	if r := a.do(resize); r.Code != Busy || r.MetRound() {
		t.Errorf("during a user's snapshot: %+v", r)
	}
	a.freeze(begun)
	a.must(Command{MirrorSnapshot: &MirrorSnapshot{Set: "shop", Peer: "b"}})
	for _, c := range []Command{resize, {CloseVDI: &CloseVDI{Name: "db"}}, {DeleteVDI: &DeleteVDI{Name: "db"}}, set("db", "mirror=")} {
		if r := a.do(c); !r.MetRound() {
			t.Errorf("during a round: %+v", r)
		}
	}
}

// Two sites get commands in any order, and rounds arrive late. No write is ever lost, and only
// force makes two primaries.
func TestMirrorSitesInAnyOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := mirrorPair(t)
		sites, writes, forced := []*mirrorSite{a, b}, 1, false
		a.hasty, b.hasty = true, true
		pending := map[*mirrorSite][]Command{}
		for range 40 {
			i := rapid.IntRange(0, 1).Draw(t, "site")
			s, other := sites[i], sites[1-i]
			switch action := rapid.SampledFrom([]string{"write", "stage", "update", "pull", "pull", "demote", "promote", "force", "yield"}).Draw(t, "action"); action {
			case "write":
				if s.write("db", writes+1) {
					writes++
				}
			case "stage", "pull":
				if NextMirrorStep(s.set(), other.set()) != MirrorPull {
				} else if action == "pull" {
					s.mustPull(other)
				} else {
					pending[s] = append(pending[s], s.stage(other))
				}
			case "update":
				if len(pending[s]) > 0 {
					s.do(rapid.SampledFrom(pending[s]).Draw(t, "round"))
					s.thin()
				}
			case "demote", "yield":
				r := s.do(map[string]Command{"demote": mirrorDemote, "yield": mirrorYield}[action])
				if r.Vid != 0 && rapid.Bool().Draw(t, "aborted") {
					s.must(Command{AbortClose: &AbortClose{Vid: r.Vid, Closing: r.Index}})
				} else if r.Vid != 0 {
					s.freeze(r)
				}
			case "promote":
				s.do(mirrorPromote)
			case "force":
				forced = true
				s.must(mirrorForce)
			}
			if !forced && a.set().Role == MirrorPrimary && b.set().Role == MirrorPrimary {
				t.Fatal("both sites are primary")
			}
			if err := mirrorKeepsAll(sites, writes); err != nil {
				t.Fatal(err)
			}
		}
		for _, s := range sites {
			if _, err := DecodeMap(written(t, s.m)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// mirrorKeepsAll requires each write in a VDI or a snapshot that no round will delete.
func mirrorKeepsAll(sites []*mirrorSite, writes int) error {
	var kept []int
	for _, s := range sites {
		for _, v := range s.m.VDIs {
			if v.State != Deleted && v.Mirror == "" && !v.BackupHelper() {
				kept = append(kept, s.read(v)...)
			}
		}
	}
	for n := 1; n <= writes; n++ {
		if !slices.Contains(kept, n) {
			return fmt.Errorf("write %d is lost", n)
		}
	}
	return nil
}
