package world

import (
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// awaitAcknowledged waits until a node's status has the finding, acknowledged or not.
func awaitAcknowledged(w *World, m *Machine, code health.Code, want bool) manage.Status {
	w.T.Helper()
	return awaitStatus(w, m, string(code), func(st *manage.Status) bool {
		return slices.ContainsFunc(st.Findings, func(f health.Finding) bool { return f.Code == code && (f.Acknowledged != nil) == want })
	})
}

func acknowledge(w *World, m *Machine, code health.Code, d time.Duration) []health.Finding {
	w.T.Helper()
	return must(m.Admin().Acknowledge(w.Ctx, manage.AcknowledgeRequest{Code: string(code), Seconds: int(d.Seconds()), Reason: "a board\nis ordered"}))
}

func TestAnAcknowledgementLastsUntilTheFindingGetsWorseOrEnds(t *testing.T) {
	tier.Long(t)
	Run(t, Options{Nodes: 5, Secure: true, Setup: named}, func(t *testing.T, w *World) {
		awaitNames(w)
		w.Create("vm", 64<<20)
		leader := w.Leader()
		others := w.Others(leader)
		asked, first, second := others[0], others[1], others[2]
		gone := func(code health.Code, subject string) func() bool {
			return func() bool { return w.Map().Acknowledged(string(code), subject) == nil }
		}
		subject, spared := health.OfNode(idOf(first)).Label(), manage.StopRequest{Nodes: "host-" + second.Host + ",host-" + asked.Host}
		first.Kill()
		awaitAcknowledged(w, asked, health.NodeDown, false)
		w.Pass(15 * time.Second)
		before, stop := must(asked.Admin().Status(w.Ctx)), must(asked.Admin().OKToStop(w.Ctx, spared))
		if _, err := asked.Admin().Acknowledge(w.Ctx, manage.AcknowledgeRequest{Code: "node-down", About: "other", Seconds: 9, Reason: "x"}); !errors.Is(err, fs.ErrNotExist) ||
			!strings.Contains(err.Error(), "only about host-"+first.Host) {
			t.Errorf("another subject: %v", err)
		}
		if list := acknowledge(w, asked, health.NodeDown, time.Hour); len(list) != 1 || list[0].Acknowledged.Reason != "a board is ordered" {
			t.Fatalf("%+v", list)
		}
		acknowledge(w, asked, health.CopiesMissing, time.Hour)

		// No decision changes, and the acknowledgements outlast the leader.
		after := must(asked.Admin().Status(w.Ctx))
		if after.Text != before.Text || after.Next != before.Next || len(after.Findings) != len(before.Findings) {
			t.Errorf("the status was %q, and is %q", before.Text, after.Text)
		}
		if now := must(asked.Admin().OKToStop(w.Ctx, spared)); now.OK || !slices.Equal(now.Reasons, stop.Reasons) {
			t.Errorf("ok-to-stop said %+v, and says %+v", stop, now)
		}
		if _, err := asked.Admin().AwaitStatus(w.Ctx, manage.WaitRequest{Seconds: 25}); !errors.Is(err, manage.ErrNoAnswer) {
			t.Errorf("the wait for health: %v", err)
		}
		awaitAcknowledged(w, leader, health.CopiesMissing, true)
		leader.Kill()
		awaitAcknowledged(w, asked, health.NodeDown, false)
		w.Until(time.Minute, "more copies are missing", gone(health.CopiesMissing, ""))
		leader.Start()
		w.Pass(30 * time.Second)
		awaitAcknowledged(w, asked, health.CopiesMissing, false)
		awaitAcknowledged(w, asked, health.NodeDown, true)

		acknowledge(w, asked, health.CopiesMissing, 20*time.Second)
		w.Until(time.Minute, "its time is up", gone(health.CopiesMissing, ""))
		first.Start()
		w.Until(time.Minute, "the finding has ended", gone(health.NodeDown, subject))
		first.Kill()
		awaitAcknowledged(w, asked, health.NodeDown, false)
		acknowledge(w, asked, health.NodeDown, time.Hour)
		if list := must(asked.Admin().EndAcknowledgement(w.Ctx, manage.FindingRequest{Code: "node-down", About: "host-" + first.Host})); len(list) != 1 || list[0].Acknowledged != nil {
			t.Errorf("after the end: %+v", list)
		}
	})
}
