package health_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// TestConditions has each condition once or more, with what must and must not be said. Unlike the
// records, it holds for any wording.
func TestConditions(t *testing.T) {
	seen := map[manage.Condition]bool{}
	for _, c := range []struct {
		scene      string
		is         manage.Condition
		text, next string // parts of them
		never      string
	}{
		{"new", manage.Unformatted, "formatted", "sheep cluster format", ""},
		{"new, cloned", manage.Unformatted, "formatted", health.ForClonedNode, "cluster format"},
		{"started alone", manage.Joining, "majority", "start the other nodes", ""},
		{"started without a log", manage.Joining, "majority", "`sheep cluster rescue` on a node that has its log", ""},
		{"started, full log", manage.Joining, "space for raft's log", "free space in the first directory of " + addrB, "enough of its nodes"},
		{"started, format failed", manage.Joining, "not completed", "run `sheep cluster format` again", "start"},
		{"started, formatting", manage.Joining, "being formatted by " + addrB, "none", "start"},
		{"started, never formatted", manage.Joining, "none of the nodes", "was interrupted, run it again", "start the other"},
		{"started with a quorum", manage.Joining, "enough of its nodes run", "none", "start"},
		{"started, wrong clocks", manage.Joining, addrB + ", " + addrC + " cannot be used: its clock is wrong", "correct the clock", "start"},
		{"superseded", manage.Superseded, addrC + " is a rescued node", "rescue --join", ""},
		{"superseded, diverged", manage.Superseded, "keeps its data", "To keep them, stop the rescued nodes and run `sheep cluster rescue --cancel`", "loses nothing"},
		{"rescuing", manage.Rescuing, "begun with " + addrB, "rescue --cancel", ""},
		{"rescued", manage.TooFewCopies, "writes to 1 of 1", "bring back " + addrB + ", " + addrC + ", or repair the network to them; otherwise add new nodes", "node rm"},
		{"rescued without data", manage.DataAway, "no node in service has all", "or repair the network to them; if that is impossible", "node rm"},
		{"forked", manage.Forked, "changes that " + addrB + " lacks", "`sheep cluster rescue` on " + addrA, ""},
		{"another forked", manage.Degraded, addrC + " is forked", "`sheep node rm " + addrC + "` on " + addrA, ""},
		{"split, old side", manage.Split, "the rescued side (" + addrC + ")", "--undo --dry-run` on " + addrC, "--join"},
		{"split, rescued side", manage.TooFewCopies, "the old side (" + addrB + ") has continued", "--undo --dry-run", "min-copies"},
		{"no quorum, split", manage.NoMajority, "has split the cluster", "repair the network to them; stop the guests", "continues without them"},
		{"another diverged", manage.Degraded, "fewer than 3 copies", addrC + ", which may have writes that this cluster lacks", "loses nothing"},
		{"another superseded", manage.Degraded, "fewer than 3 copies", "rescue --join` on " + addrC, "add new"},
		{"level too old", manage.LevelTooOld, "needs at least level 11", "`sheep cluster upgrade`, which cannot be undone; or go back", ""},
		{"shutting down", manage.ShuttingDown, "shutting down", "repeat `sheep cluster shutdown`", ""},
		{"no quorum, full log", manage.NoRoomToVote, addrC + ": no space in /srv for raft's log, for 7s", "free space", "10.0.0.2"},
		{"no quorum", manage.NoMajority, "only 1 of the 3", "start " + addrB + ", " + addrC + ", or repair the network", "--witness"},
		{"no quorum of two", manage.NoMajority, "only 1 of the 2", "--witness", "10.0.0.3"},
		{"no quorum, wrong clocks", manage.NoMajority, "can use only 1 of the 3 voters", "correct the clock", "start"},
		{"no quorum, wrong addresses", manage.NoMajority, "can use only 1 of the 3 voters", "sheep cluster rescue", "start"},
		{"no lease", manage.CutOff, "the leader " + addrC, "network", "start 10"},
		{"leader out of reach", manage.CutOff, "cannot reach the leader", "repair the network to " + addrC, "start 10"},
		{"electing", manage.Electing, "electing a leader", "a few seconds", "10.0.0"},
		{"only copy failed", manage.DisksLost, "drives with their only copies have failed", "recover force", ""},
		{"only copy unmounted", manage.DisksLost, "missing: drive /srv/b of " + addrB, "mount drive /srv/b of " + addrB, "start"},
		{"only copy down", manage.DataAway, addrB + " is down", "start " + addrB, "10.0.0.3"},
		{"returning", manage.Returning, "wait for the rest", "automatically after 30s", "start"},
		{"two nodes down", manage.TooFewCopies, "writes to 1 of 1 groups wait", "start " + addrB + ", " + addrC, ""},
		{"requests wait", manage.Slow, "1 write", "its drives", ""},
		{"drive missing", manage.DiskMissing, "missing: drive /srv/b of " + addrB, "mount it", "copies"},
		{"drive missing with copies", manage.DiskMissing, "1 of 1 groups have fewer than 3 copies", "disk remove", "down"},
		{"drive missing, node down", manage.Degraded, addrC + " is down", "start " + addrC, "/srv/a"},
		{"node slow", manage.SlowNode, addrC + " cannot keep up", "network to " + addrC, "start"},
		{"drive slow", manage.DriveSlow, "drive /srv/b of " + addrC + " is slow: a sync takes 1s, against 1ms", "replace it", "start"},
		{"detour", manage.Detour, "through other nodes", "between " + addrA + ", " + addrC, "start"},
		{"node down", manage.Degraded, addrC + " is down", "start " + addrC, "10.0.0.2"},
		{"node starting", manage.Degraded, "started, but not in service yet: " + addrC, "", "is down"},
		{"node unusable", manage.Degraded, "its clock is wrong", "correct the clock", "is down"},
		{"node address taken", manage.Degraded, "node 7 uses its address (" + addrC, "give each its own", "is down"},
		{"moving", manage.Moving, "being moved", "", ""},
		{"drives near full", manage.Running, "running", "", ""},
		{"healthy", manage.Running, "running", "", ""},
	} {
		s, _ := newScene(scenes[c.scene]).judge()
		if s.Is != string(c.is) || !strings.Contains(s.Text, c.text) || !strings.Contains(s.Next, c.next) || c.next == "" && s.Next != "" ||
			c.never != "" && strings.Contains(s.Text+s.Next, c.never) {
			t.Errorf("%s: %+v", c.scene, s)
		}
		seen[c.is] = true
	}
	page, err := os.ReadFile("../../docs/reference/findings.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, is := range manage.Conditions {
		if !seen[is] {
			t.Errorf("%s was not tried", is)
		}
		if is != manage.Running && !regexp.MustCompile("(?m)`"+string(is)+"`[^|]*\\|$").Match(page) {
			t.Errorf("findings.md lacks %s in its column of conditions", is)
		}
	}
}

// TestEveryWayWithoutLossComesBeforeForce: data cannot be read, one node is down, and a drive of
// another is not mounted. Either may bring the data back.
func TestEveryWayWithoutLossComesBeforeForce(t *testing.T) {
	for name, change := range map[string]func(*scene){
		"too few shards": func(s *scene) { s.nodes[0].Self.Shards = []manage.ShardGroup{{Unreadable: 1}} },
		"no copy":        func(s *scene) { s.m.Groups[0].NoCopy = 1 },
	} {
		s, _ := newScene(scenes["drive missing, node down"], change).judge()
		safe, force, _ := strings.Cut(s.Next, "recover force")
		if !strings.Contains(safe, "mount drive /srv/b") || !strings.Contains(safe, "start "+addrC) || !strings.Contains(force, "lost") {
			t.Errorf("%s: %s", name, s.Next)
		}
	}
}

// TestFindingsOfScenes has what the model once overlooked, or saw where it was not.
func TestFindingsOfScenes(t *testing.T) {
	for name, want := range map[string]string{
		"clock ahead here": "clock-wrong node 0", // no late backup, and no token at its end
		"clock behind":     "clock-wrong node 2",
		"node crashing":    "node-crashing node 1",
		"token ends":       "credentials-expire token key1",
		"token ended":      "credentials-expire token key0",
		"token long gone":  "",
		"token replaced":   "",

		"replaced token in use": "credentials-expire token key1",

		"certificates end":   "credentials-expire certificate nbd of node 1, credentials-expire certificate authority",
		"space in the trash": "",
	} {
		var got []string
		_, findings := newScene(scenes[name]).judge()
		for _, f := range findings {
			if got = append(got, fmt.Sprint(f.Code, " ", f.Subject.Label())); strings.Contains(fmt.Sprint(f), "host") {
				t.Errorf("%s: readers learn a user's name: %+v", name, f)
			}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%s: the findings are %q, want %q", name, got, want)
		}
	}
}

func TestNewNodesComeBeforeUnsafeWritesInASecureCluster(t *testing.T) {
	_, findings := newScene(scenes["secure with one node"]).judge()
	if f := findings[0]; f.Code != health.TooFewCopies || f.Remedies[0].Steps[0].Kind != health.AddNode {
		t.Errorf("%+v", f)
	}
}

func TestAffectedVDIsComeBeforeAutomaticSnapshots(t *testing.T) {
	_, findings := newScene(func(s *scene) {
		for i, name := range []string{"auto", "web", "kept", "db"} {
			if v := s.vdi(state.CreateVDI{Name: name}); i%2 == 0 {
				v.State, v.SnapID, v.ByRule = state.Frozen, 1, i == 0
			}
		}
	}, scenes["two nodes down"]).judge()
	if got := findings[0].Affected(); got != "db, web, kept:1, auto:1" {
		t.Error(got)
	}
}
