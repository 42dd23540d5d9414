package state

import (
	"strings"
	"testing"
	"time"
)

func TestAcknowledgements(t *testing.T) {
	m := New()
	m.Cluster, m.Raised = "c", 5
	apply := func(want Code, c Command) {
		t.Helper()
		var r Result
		old, count := m, len(m.Acknowledgements)
		if m, r = m.Apply(m.Index+1, &c); r.Code != want {
			t.Fatalf("got %+v, want code %d", r, want)
		}
		if len(old.Acknowledgements) != count || old.checkAcknowledgements() != nil {
			t.Fatal("the old map has changed")
		}
	}
	for _, bad := range []Acknowledge{{Reason: "x", For: time.Hour}, {Code: "a", For: time.Hour}, {Code: "a", Reason: "\n", For: time.Hour},
		{Code: "a", Reason: "x"}, {Code: "a", Reason: "x", For: acknowledgeMax + 1}, {Code: "a", Reason: strings.Repeat("x", 301), For: time.Hour}} {
		apply(Invalid, Command{Acknowledge: &bad})
	}
	for _, subject := range []string{"node 1", "node 2", "node 1"} {
		apply(OK, Command{Acknowledge: &Acknowledge{Code: "a", Subject: subject, Reason: "x", For: time.Hour}})
	}
	apply(Stale, Command{EndAcknowledgement: &EndAcknowledgement{Code: "a", Subject: "node 1", Lapsed: m.Index - 2}})
	if len(m.Acknowledgements) != 2 {
		t.Fatalf("a renewal leaves %d", len(m.Acknowledgements))
	}
	for range 2 {
		apply(OK, Command{EndAcknowledgement: &EndAcknowledgement{Code: "a", Subject: "node 1"}})
	}
	if m.Acknowledged("a", "node 1") != nil || m.Acknowledged("a", "node 2") == nil {
		t.Errorf("%+v", m.Acknowledgements)
	}
}
