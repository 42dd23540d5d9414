package replica

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// loggedResyncs is a resyncLog on the primary of three groups, which node 1 should have too.
type loggedResyncs struct {
	resyncLog
	m     *state.Map
	lines strings.Builder
}

func newLoggedResyncs() *loggedResyncs {
	r := &loggedResyncs{m: &state.Map{Nodes: []*state.Node{{ID: 0, Up: true}, {ID: 1, Up: true}}}}
	for range 3 {
		r.m.Groups = append(r.m.Groups, &state.Group{Target: []state.NodeID{0, 1}})
	}
	return r
}

// take returns the lines that are due.
func (r *loggedResyncs) take() string {
	defer r.lines.Reset()
	bare := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
			return slog.Attr{}
		}
		return a
	}
	r.write(slog.New(slog.NewTextHandler(&r.lines, &slog.HandlerOptions{ReplaceAttr: bare})), r.m, state.Member{})
	return r.lines.String()
}

// resync brings one group up to date, which takes a second.
func (r *loggedResyncs) resync(group int) {
	r.begin(1)
	time.Sleep(time.Second)
	r.copied(1, 4096, true)
	r.m.Groups[group].InSync = []state.Member{{Node: 1}}
	r.end(1, true)
}

func TestResyncIsLoggedForEachNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLoggedResyncs()
		want := func(when, lines string) {
			t.Helper()
			if got := strings.TrimSpace(r.take()); got != lines {
				t.Fatalf("%s: the log has %q, want %q", when, got, lines)
			}
		}
		want("at first", "")
		r.resync(0)
		want("after one group", `msg="began to resync a node" node=1 groups=3`)
		r.begin(1)
		r.copied(1, 100, false)
		r.end(1, false)
		want("after a failure", "")
		r.resync(1)
		r.resync(2)
		want("after all groups", `msg="finished resyncing a node" node=1 groups=3 objects=3 bytes=12388 took=3s failed_attempts=1 groups_left_in_cluster=0`)

		time.Sleep(resyncLogRest)
		r.m.Groups[0].InSync = nil
		r.begin(1)
		want("later", `msg="began to resync a node" node=1 groups=1`)
		r.m.Nodes[1].Up = false
		r.end(1, false)
		want("when it is down", `msg="stopped resyncing a node, because it is down" node=1 groups=0 objects=0 bytes=0 took=0s failed_attempts=1 groups_left_in_cluster=1`)
	})
}

func TestNodeThatFlapsDoesNotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, log := newLoggedResyncs(), ""
		for range 20 {
			for group := range r.m.Groups {
				r.resync(group)
			}
			log += r.take()
		}
		if n := strings.Count(log, "\n"); n != 2 {
			t.Errorf("%d lines in a minute:\n%s", n, log)
		}
		time.Sleep(resyncLogRest)
		if log = r.take(); !strings.Contains(log, "groups=57 objects=57 bytes=233472") {
			t.Errorf("the later resyncs are not added up:\n%s", log)
		}
	})
}
