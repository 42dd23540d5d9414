package events

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

func finding(code health.Code, about health.Subject, since int64) health.Finding {
	return health.Finding{Key: health.Key{Code: code, Subject: about}, Since: time.Unix(since, 0), Text: "x"}
}

func at(second int64, list ...health.Finding) Assessment {
	return Assessment{Time: time.Unix(second, 0), Findings: list}
}

func expect(t *testing.T, list []Entry, want ...string) {
	t.Helper()
	var got []string
	for _, e := range list {
		got = append(got, e.Text)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestNodesAgreeOnOneBeginningAndOneEnd(t *testing.T) {
	drive, down := finding(health.DriveFailed, health.OfDrive(1, "/d"), 10), finding(health.NodeDown, health.OfNode(1), 20)
	leader, slow, away := InMemory("a"), InMemory("b"), InMemory("c")
	for _, a := range []Assessment{at(10, drive), at(20, down), {Time: time.Unix(25, 0), Local: true}, at(30, drive), at(40)} {
		leader.Observe(a)
	}
	drive.Text = "other words"
	slow.Observe(at(15, drive))
	slow.Observe(at(50))
	away.Observe(at(10, drive))
	away.Observe(Assessment{Time: time.Unix(900, 0), Late: true})
	var all []Entry
	for _, l := range []*Log{away, slow, leader} {
		list, _ := l.Read(Filter{})
		if all = append(all, list...); len(l.Since()) > 0 || l == away && len(list) != 1 {
			t.Errorf("node %s has %v, and %v", l.node, list, l.Since())
		}
	}
	expect(t, Filter{}.Select(all), "Finding drive-failed (drive /d of node 1) began: other words", "Finding node-down (node 1) began: x",
		"Finding node-down (node 1) ended after 10s", "Finding drive-failed (drive /d of node 1) ended after 30s")
}

func TestFlappingKeepsTheBeginningOfAnOldFinding(t *testing.T) {
	dir, old := filepath.Join(t.TempDir(), "events"), finding(health.ClusterOpen, health.Subject{}, 1)
	for i := range int64(4) {
		l := open(vfs.OS{}, dir)
		if since := l.Since()[old.Key]; i > 0 && !since.Equal(old.Since) {
			t.Fatalf("after %d restarts it began at %v", i, since)
		}
		flap := finding(health.Moving, health.Subject{}, 10+i)
		if i%2 == 0 { // fills the file
			flap.Text = strings.Repeat("x", fileBytes)
		}
		l.Observe(at(10+i, old, flap))
		l.Observe(at(10+i, old))
		closeAndWait(l)
	}
	l := open(vfs.OS{}, dir)
	defer l.Close()
	if since := l.Since(); len(since) != 1 || !since[old.Key].Equal(old.Since) {
		t.Error(since)
	}
}

func TestDestructionIsSummedAndNothingIsWrittenBelowLevel4(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "events")
	synctest.Test(t, func(t *testing.T) {
		l := Open(vfs.OS{}, dir, "a:1", nil)
		for range 10 {
			l.Count(Cleanup, "deleted copies", 2)
			time.Sleep(7 * time.Second)
		}
		closeAndWait(l)
		list, _ := l.Read(Filter{Local: true})
		expect(t, list, "Node a:1 deleted copies: 18 within a minute", "Node a:1 deleted copies: 2 within a minute")
	})
	if _, err := os.Stat(dir); err == nil {
		t.Error("the log has files")
	}
}

func TestEntriesFromTheFutureHideNothing(t *testing.T) {
	var list []Entry
	for i := range 5 {
		list = append(list, Entry{Time: time.Now().AddDate(1, 0, i), Text: fmt.Sprint("future ", i)}, Entry{Time: time.Unix(int64(i), 0), Text: fmt.Sprint(i)})
	}
	expect(t, Filter{Limit: 4}.Select(list), "2", "3", "4", "future 4")
}

func TestASnapshotNamesItsRequester(t *testing.T) {
	l := InMemory("a:1")
	l.Record([]Entry{
		{Index: 1, Kind: Routine, Operation: "closeVDI", Subject: "vm", By: "ann"},
		{Index: 2, Kind: Routine, Operation: "closeVDI", Subject: "other", By: "bob"},
		{Index: 3, Kind: Change, Operation: "freezeVDI", Subject: "vm"},
	})
	if list, _ := l.Read(Filter{}); len(list) != 1 || list[0].By != "ann" {
		t.Errorf("%+v", list)
	}
}
