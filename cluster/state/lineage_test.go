package state

import (
	"testing"
	"time"
)

// historyOf has one command for each number, at the indexes from 1 on.
func historyOf(numbers ...uint64) (h History) {
	for i, number := range numbers {
		h = h.Then(uint64(i+1), number, time.Time{})
	}
	return h
}

func TestL1Histories(t *testing.T) {
	newer := historyOf(0, 7, 7, 7, 8, 8)
	for name, c := range map[string]struct {
		other               History
		contains, conflicts bool // other contains newer
	}{
		"the same":                         {newer, true, false},
		"a continuation":                   {historyOf(0, 7, 7, 7, 8, 8, 8, 9), true, false},
		"a prefix":                         {historyOf(0, 7, 7), false, false},
		"restored, and still shorter":      {historyOf(0, 7, 7, 9), false, true},
		"restored, and longer by now":      {historyOf(0, 7, 7, 9, 9, 9, 9), false, true},
		"restored within its last leader":  {historyOf(0, 7, 7, 7, 8).Then(9, 9, time.Time{}), false, true},
		"restored to below level 4":        {historyOf(0, 0, 0, 0, 0, 0, 0), false, true},
		"too far ahead to tell":            {historyOf(0, 7, 7, 9, 9, 9, 9, 10).Tail(1), true, false},
		"restored, and shown only in part": {historyOf(0, 7, 7, 9, 9, 9, 9, 10).Tail(2), false, true},
	} {
		if got := c.other.Contains(newer); got != c.contains {
			t.Errorf("%s: Contains is %v", name, got)
		}
		if c.other.Conflicts(newer) != c.conflicts || newer.Conflicts(c.other) != c.conflicts {
			t.Errorf("%s: Conflicts is not %v both ways", name, c.conflicts)
		}
		if err := c.other.Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if !historyOf(0).Contains(historyOf(0, 0, 0)) {
		t.Error("a history from below level 4 is refused")
	}
}

func TestLineageIsBounded(t *testing.T) {
	var h History
	for i := uint64(1); i <= 2*LineageMax; i++ {
		h = h.Then(i, i, time.Time{})
	}
	if len(h.Marks) != LineageMax || h.Check() != nil || !h.Contains(historyOf(1, 99)) {
		t.Errorf("%d marks: %v", len(h.Marks), h.Check())
	}
}

// The marks of a log's commands are those of the map that they lead to, also if they are refused or
// repeated.
func TestLineageOfCommandsIsThatOfTheMap(t *testing.T) {
	m, logged := New(), History{}
	m.Raised = 4
	for i, number := range []uint64{7, 7, 8, 9} {
		b, err := m.EncodeCommand(m.Sign(&Command{ID: "the same", Lineage: 1, Ended: &Ended{}}, number))
		if err == nil {
			m, _, err = m.Next(uint64(10*i+10), b)
		}
		logged = logged.Then(m.Index, LineageOf(b), time.Time{})
		if err != nil || m.History().Number() != number || !logged.Contains(m.History()) || !m.History().Contains(logged) {
			t.Fatalf("after command %d the map has %v, and the log %v (%v)", i, m.History(), logged, err)
		}
	}
	if c := New().Sign(&Command{Lineage: 1}, 7); c.Lineage != 0 {
		t.Errorf("a command below level 4 has the number %d", c.Lineage)
	}
}

func TestL2WriteCountsOnlyRise(t *testing.T) {
	m := New()
	m.Nodes = []*Node{{ID: 0}, {ID: 1}, {ID: 2, Removed: true}}
	m.WriteCounts = map[NodeID]uint64{0: 5, 1: 5, 2: 5}
	e := &edit{old: m, m: new(*m)}
	err := e.countWrites(&CountWrites{Counts: map[NodeID]uint64{0: 4, 1: 6, 9: 1}})
	if got := e.m.WriteCounts; err != nil || len(got) != 2 || got[0] != 5 || got[1] != 6 || m.WriteCounts[1] != 5 {
		t.Errorf("the counts are %v, and were %v (%v)", got, m.WriteCounts, err)
	}
}

func FuzzLineageOf(f *testing.F) {
	f.Add([]byte("\x04{\"lineage\":12,\"id\":\"a\"}"))
	f.Add([]byte("\x04{\"lineage\":99999999999999999999,"))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		LineageOf(b)
		if c, err := DecodeCommand(b); err == nil {
			if again, err := EncodeCommand(c); err == nil && LineageOf(again) != c.Lineage {
				t.Errorf("%q has the number %d, not %d", again, LineageOf(again), c.Lineage)
			}
		}
	})
}
