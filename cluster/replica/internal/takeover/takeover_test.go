package takeover

import (
	"reflect"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// copyOf has an entry for each digit of the first word, which is its term. Further words are
// states.
func copyOf(text string) *Copy {
	words := strings.Fields(text)
	c := &Copy{Incomplete: strings.Contains(text, "incomplete"), Ahead: strings.Contains(text, "ahead")}
	c.Syncing, c.Lost = strings.Contains(text, "mixture"), strings.Contains(text, "lost")
	for i, digit := range strings.Trim(words[0], "-") {
		n := wire.Number{Term: uint64(digit - '0'), LSN: uint64(i + 1)}
		if n.Term != c.Last.Term {
			c.Terms = append(c.Terms, n)
		}
		c.Last = n
	}
	return c
}

func memberOf(text string) Member {
	m := Member{InService: !strings.Contains(text, "starting"), Suspected: strings.Contains(text, "suspected"), Equal: strings.Contains(text, "equal")}
	m.Gone, m.Skipped = text == "gone" || text == "skipped", text == "skipped"
	m.Failed, m.Driveless = strings.HasPrefix(text, "failed"), strings.HasPrefix(text, "failed") || strings.HasPrefix(text, "- lost")
	m.Slow, m.Chosen, m.ResyncFailed = strings.Contains(text, "slow"), strings.Contains(text, "chosen"), strings.Contains(text, "full")
	if strings.ContainsAny(text[:1], "-1") {
		m.Copy = copyOf(text)
	}
	return m
}

type with = func(*Situation)

// situationOf has a set that is too small to shrink.
func situationOf(ours string, members []string, change with) *Situation {
	s := &Situation{Copy: *copyOf(ours), OldestEntry: 1, Loaded: true, MinCopies: 1 + len(members)}
	for _, text := range members {
		s.Members = append(s.Members, memberOf(text))
	}
	if change != nil {
		change(s)
	}
	return s
}

func TestDecide(t *testing.T) {
	type members = []string
	for _, c := range []struct {
		name, ours string
		members    members
		change     with
		step       Step
		member     int
	}{
		{"a failover", "111", members{"111", "11"}, nil, SendEntries, 0},
		{"its second member", "111", members{"111 equal", "11"}, nil, SendEntries, 1},
		{"its end", "111", members{"111 equal", "11 equal"}, nil, Sign, Nobody},
		{"a member is silent", "111", members{"111", "silent"}, nil, Wait, 1},
		{"the longest log leads", "1", members{"11", "111"}, nil, HandOver, 1},
		{"a later term goes before a longer log", "1111", members{"114"}, nil, HandOver, 0},
		{"we have restarted", "111", members{"11"}, func(s *Situation) { s.OldestEntry = 4 }, MakeEqual, 0},
		{"a member has entries that we have ended", "114", members{"1111"}, nil, MakeEqual, 0},
		{"a member lacks a takeover's entry, and may have been skipped", "1114", members{"111"}, nil, MakeEqual, 0},
		{"a member has that entry", "11144", members{"1114"}, nil, SendEntries, 0},
		{"the longest is not in service yet", "1", members{"1", "111 starting"}, nil, Wait, 1},
		{"the longest is suspected", "1", members{"111 suspected"}, nil, Wait, 0},
		{"the second best can lead", "1", members{"111 starting", "11"}, nil, HandOver, 1},

		{"a short whole copy goes before a mixture", "111 mixture", members{"1"}, nil, HandOver, 0},
		{"even if it is not in service yet", "111 mixture", members{"11 mixture", "1 starting"}, nil, Wait, 1},
		{"a mixture is resynced", "1", members{"111 mixture"}, nil, MakeEqual, 0},
		{"of two mixtures, ours stays", "1 mixture", members{"111 mixture"}, nil, MakeEqual, 0},
		{"a mixture becomes whole last", "1 mixture", members{"1 equal starting"}, nil, MakeWhole, Nobody},
		{"our resync is ending", "1 mixture", members{"111"}, func(s *Situation) { s.Ending = true }, Wait, Nobody},
		{"our objects are ahead", "11 ahead", members{"11"}, nil, MakeEqual, 0},
		{"its objects are ahead", "11", members{"11 ahead"}, nil, MakeEqual, 0},

		{"our drive has failed", "111", members{"111"}, func(s *Situation) { s.DriveFailed = true }, Wait, Nobody},
		{"a mixture goes before a lost copy", "- lost", members{"1 mixture incomplete"}, nil, HandOver, 0},
		{"all copies are lost", "- lost", members{"- lost"}, nil, ReportLost, Nobody},
		{"a person has decided then", "- lost", members{"- lost"}, func(s *Situation) { s.Forced = true }, ContinueEmpty, Nobody},
		{"our drive has returned then", "111", members{"- lost"}, func(s *Situation) { s.ReportedLost = true }, NewTerm, Nobody},
		{"a lost copy leaves the set", "111", members{"- lost"}, func(s *Situation) { s.MinCopies = 1 }, TakeOut, 0},
		{"unless that is too small", "111", members{"- lost"}, nil, MakeEqual, 0},

		{"a resume with all members fetches lost objects", "111 incomplete", members{"11 incomplete"}, nil, SendEntries, 0},
		{"one without a member waits", "111 incomplete", members{"11 incomplete"}, func(s *Situation) { s.LacksMember = true }, Wait, Nobody},
		{"unless a member is complete", "111 incomplete", members{"11"}, func(s *Situation) { s.LacksMember = true }, SendEntries, 0},
		{"or a person has decided", "111 incomplete", nil, func(s *Situation) { s.LacksMember, s.Forced = true, true }, Sign, Nobody},
		{"our store has yet to find out", "111", nil, func(s *Situation) { s.LacksMember, s.Loaded = true, false }, Wait, Nobody},
		{"a member lacks its drive", "111 incomplete", members{"- lost"}, func(s *Situation) { s.Resuming = true }, Wait, Nobody},

		{"a failed drive is skipped", "111", members{"111", "failed"}, nil, Skip, 1},
		{"unless it can leave the set", "111", members{"failed"}, func(s *Situation) { s.MinCopies = 1 }, Wait, 0},
		{"or the set is about to change", "111", members{"failed"}, func(s *Situation) { s.Changing = true }, Wait, 0},
		{"or it may have the only complete copy", "111 incomplete", members{"failed"}, func(s *Situation) { s.Resuming = true }, Wait, 0},
		{"a member that is gone holds nothing up", "111", members{"gone", "11"}, nil, SendEntries, 1},
		{"a full member is asked again", "111", members{"1 full"}, func(s *Situation) { s.MinCopies = 1 }, AskAgain, 0},
		{"a resync is under way", "111", members{"1"}, func(s *Situation) { s.Phase = Resyncing }, Wait, Nobody},
		{"a hand-over is", "1", members{"11 chosen"}, nil, Wait, Nobody},
		{"a dispute is", "111", members{"1"}, func(s *Situation) { s.Disputed = true }, Wait, Nobody},

		{"all are equal", "111", members{"1 equal"}, func(s *Situation) { s.Phase = Signing }, Commit, Nobody},
		{"a drive fails then", "111", members{"failed"}, func(s *Situation) { s.Phase = Signing }, BeginAgain, Nobody},
		{"a late report arrives then", "111", nil, func(s *Situation) { s.Phase, s.ReportedLost = Signing, true }, BeginAgain, Nobody},
		{"a skipped member returns", "111", nil, func(s *Situation) { s.Phase, s.Returned = Serving, true }, BeginAgain, Nobody},
		{"while the set changes", "111", nil, func(s *Situation) { s.Phase, s.Returned, s.Changing = Serving, true, true }, Wait, Nobody},
	} {
		s := situationOf(c.ours, c.members, c.change)
		if a := Decide(s); a.Step != c.step || a.Member != c.member || (a.Why != "") != (a.Step == Wait) {
			t.Errorf("%s: got %+v, want step %d for member %d", c.name, a, c.step, c.member)
		}
	}
}

func TestProposal(t *testing.T) {
	type members = []string
	minCopies := func(n int) with { return func(s *Situation) { s.MinCopies = n } }
	failed := func(s *Situation) { s.DriveFailed, s.MinCopies = true, 1 }
	resumes := func(s *Situation) { s.Resuming, s.MinCopies = true, 1 }
	nothing, noCopy := Proposal{To: Nobody}, Proposal{To: Nobody, NoCopy: true}
	remove := func(list ...int) Proposal { return Proposal{Remove: list, To: Nobody} }
	for _, c := range []struct {
		name, ours string
		members    members
		change     with
		want       Proposal
	}{
		{"all is well", "111", members{"111", "silent"}, minCopies(1), nothing},
		{"members hold us up", "111", members{"silent suspected", "gone"}, minCopies(1), remove(1, 0)},
		{"the set keeps min-copies", "111", members{"silent suspected", "gone"}, minCopies(2), remove(1)},
		{"and two copies, if they are only slow", "111", members{"1 slow", "1 slow"}, minCopies(1), remove(0)},
		{"a hand-over removes members too", "1", members{"11 chosen", "gone"}, minCopies(1), Proposal{Remove: []int{1}, To: 0}},
		{"a new term", "1", nil, func(s *Situation) { s.Chosen = true }, Proposal{To: Self}},

		{"our drive has failed", "111", members{"gone", "1 suspected", "1"}, failed, Proposal{To: 2}},
		{"placement prefers a member then", "111", members{"1", "1"}, func(s *Situation) { failed(s); s.Members[0].Rank = 1 }, Proposal{To: 1}},
		{"the members may have failed too", "111", members{"silent"}, func(s *Situation) { failed(s); s.Listens = true }, nothing},
		{"they have", "111", members{"failed"}, failed, noCopy},

		{"all copies are lost", "- lost", members{"- lost", "gone"}, minCopies(1), noCopy},
		{"that is reported once", "- lost", nil, func(s *Situation) { s.ReportedLost = true }, nothing},
		{"a person has decided then", "- lost", nil, func(s *Situation) { s.Forced = true }, nothing},
		{"a member has yet to answer", "- lost", members{"silent"}, nil, nothing},
		{"it is suspected", "- lost", members{"111 suspected"}, minCopies(1), Proposal{To: 0}},
		{"and not in service", "- lost", members{"silent suspected starting"}, minCopies(1), noCopy},
		{"an incomplete copy needs a silent member", "111 incomplete", members{"silent suspected"}, resumes, Proposal{To: 0}},
		{"a dispute", "111", members{"gone"}, func(s *Situation) { s.Disputed, s.MinCopies = true, 1 }, noCopy},
	} {
		if got := Decide(situationOf(c.ours, c.members, c.change)).Proposal; !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestRecoveredIsWhatAllMembersHave(t *testing.T) {
	s := &Situation{Copy: *copyOf("111")}
	if a := Decide(s); a.Step != Sign || a.Recovered != 3 {
		t.Errorf("got %+v", a)
	}
	s.Members = []Member{memberOf("skipped")}
	if a := Decide(s); a.Step != Sign || a.Recovered != 0 {
		t.Errorf("with a skipped member, got %+v", a)
	}
}
