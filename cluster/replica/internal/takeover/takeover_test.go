package takeover

import (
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
	if text != "silent" {
		m.Copy = copyOf(text)
	}
	return m
}

func TestDecide(t *testing.T) {
	type with = func(*Situation)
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
		{"a lost copy leaves the set", "111", members{"- lost"}, func(s *Situation) { s.MayShrink = true }, TakeOut, 0},
		{"unless that is too small", "111", members{"- lost"}, nil, MakeEqual, 0},

		{"a resume with all members fetches lost objects", "111 incomplete", members{"11 incomplete"}, nil, SendEntries, 0},
		{"one without a member waits", "111 incomplete", members{"11 incomplete"}, func(s *Situation) { s.LacksMember = true }, Wait, Nobody},
		{"unless a member is complete", "111 incomplete", members{"11"}, func(s *Situation) { s.LacksMember = true }, SendEntries, 0},
		{"or a person has decided", "111 incomplete", nil, func(s *Situation) { s.LacksMember, s.Forced = true, true }, Sign, Nobody},
		{"our store has yet to find out", "111", nil, func(s *Situation) { s.LacksMember, s.Loaded = true, false }, Wait, Nobody},
		{"a member lacks its drive", "111 incomplete", members{"- lost"}, func(s *Situation) { s.LacksDrive = true }, Wait, Nobody},
	} {
		s := &Situation{Copy: *copyOf(c.ours), OldestEntry: 1, Loaded: true}
		for _, text := range c.members {
			s.Members = append(s.Members, memberOf(text))
		}
		if c.change != nil {
			c.change(s)
		}
		if a := Decide(s); a.Step != c.step || a.Member != c.member || (a.Why != "") != (a.Step == Wait) {
			t.Errorf("%s: got %+v, want step %d for member %d", c.name, a, c.step, c.member)
		}
	}
}

func TestRecoveredIsWhatAllMembersHave(t *testing.T) {
	s := &Situation{Copy: *copyOf("111")}
	if a := Decide(s); a.Step != Sign || a.Recovered != 3 {
		t.Errorf("got %+v", a)
	}
	s.Skips = true
	if a := Decide(s); a.Step != Sign || a.Recovered != 0 {
		t.Errorf("with a skipped member, got %+v", a)
	}
}
