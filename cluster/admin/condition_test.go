package admin

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// situation is a cluster of three nodes a, b and c, which all vote, with one group of three copies,
// at least two to write. Node a is asked.
func situation(change func(f *facts)) *facts {
	m := state.New()
	f := &facts{now: time.Now(), cluster: "c", lease: true, voters: []string{"a", "b", "c"}}
	var all []state.Member
	for i, uuid := range f.voters {
		id := state.NodeID(i)
		m, _ = m.Apply(m.Index+1, &state.Command{Register: &state.Register{UUID: uuid, Addr: fmt.Sprintf("10.0.0.%d:7000", i+1), Inc: 1, VNodes: 128}})
		all = append(all, state.Member{Node: id, Inc: 1})
		f.nodes = append(f.nodes, Node{ID: id, UUID: uuid, Incarnation: 1, Host: fmt.Sprint("10.0.0.", i+1), Port: 7000,
			Self: &Self{Lease: true, Leader: i == 2, Level: 4, Disks: []Disk{{Path: "/srv/first"}}}})
	}
	m, _ = m.Apply(m.Index+1, &state.Command{InService: &state.InService{Members: all, Leased: all}})
	f.m, _ = m.Apply(m.Index+1, &state.Command{Format: &state.Format{Cluster: "c", Copies: 3, PGs: 1, Level: 4}})
	g := f.m.Groups[0]
	g.InSync, g.Target, g.Primary = all, []state.NodeID{0, 1, 2}, all[0]
	change(f)
	return f
}

// down ends nodes; what they held stays theirs.
func (f *facts) down(ids ...int) {
	for _, id := range ids {
		f.m.Nodes[id].Up, f.m.Nodes[id].Ended, f.nodes[id].Self = false, true, nil
	}
}

// unmount gives node a a full drive, and node b one that is missing.
func (f *facts) unmount() {
	f.nodes[0].Self.Disks = append(f.nodes[0].Self.Disks, Disk{Path: "/srv/a", State: "full", Full: true})
	f.nodes[1].Self.Disks = append(f.nodes[1].Self.Disks, Disk{Path: "/srv/b", State: "missing"})
}

// rescuedWithout ends nodes, and has a rescue give them up.
func (f *facts) rescuedWithout(ids ...int) {
	f.down(ids...)
	f.m.Rescues = []state.Rescue{{}}
	for _, id := range ids {
		f.m.Rescues[0].Lost = append(f.m.Rescues[0].Lost, f.m.Current(state.NodeID(id)))
	}
}

// TestConditions has each condition once or more, with what must and must not be said.
func TestConditions(t *testing.T) {
	seen := map[Condition]bool{}
	for _, c := range []struct {
		is         Condition
		change     func(f *facts)
		text, next string // parts of them
		never      string
	}{
		{Unformatted, func(f *facts) { f.m, f.cluster = state.New(), "" }, "formatted", "sheep cluster format", ""},
		{Joining, func(f *facts) { f.m, f.nodes = state.New(), f.nodes[:1] }, "majority", "start the other nodes", ""},
		{Joining, func(f *facts) { f.m, f.fetching, f.nodes = state.New(), true, f.nodes[:1] }, "majority", "`sheep cluster rescue` on a node that has its log", ""},
		{Joining, func(f *facts) {
			f.m, f.formatted, f.nodes = state.New(), true, f.nodes[:2]
			f.nodes[1].Self.NoRoom = &NoRoom{Path: "/srv", For: "log", Seconds: 7}
		}, "space for raft's log", "free space in the first directory of 10.0.0.2:7000", "enough of its nodes"},
		{Superseded, func(f *facts) { f.m, f.rescue.Successor = state.New(), &rescue.Successor{Addr: "10.0.0.3:7000"} }, "10.0.0.3:7000 is a rescued node", "rescue --join", ""},
		{Rescuing, func(f *facts) { f.rescue.Plan = &rescue.Plan{Survivors: []rescue.Peer{{Addr: "10.0.0.2:7000"}}} }, "begun with 10.0.0.2:7000", "rescue --cancel", ""},
		{TooFewCopies, func(f *facts) { f.rescuedWithout(1, 2) }, "writes to 1 of 1", "bring back 10.0.0.2:7000, 10.0.0.3:7000, or repair the network to them; otherwise add new nodes", "node rm"},
		{Superseded, func(f *facts) { f.rescue.Successor = &rescue.Successor{Diverged: true} }, "keeps its data", "To keep them, stop the rescued nodes and run `sheep cluster rescue --cancel`", "loses nothing"},
		{Forked, func(f *facts) {
			f.m, f.fork = state.New(), &rescue.Fork{Addr: "10.0.0.1:7000", Other: "10.0.0.2:7000"}
		}, "changes that 10.0.0.2:7000 lacks", "`sheep cluster rescue` on 10.0.0.1:7000", ""},
		{Degraded, func(f *facts) {
			f.down(2)
			f.nodes[2].Self = &Self{Fork: &rescue.Fork{Addr: "10.0.0.3:7000", Other: "10.0.0.1:7000"}}
		}, "10.0.0.3:7000 is forked", "`sheep node rm 10.0.0.3:7000` on 10.0.0.1:7000", ""},
		{Split, func(f *facts) {
			f.down(2)
			f.split = &rescue.Split{Others: []string{"10.0.0.3:7000"}, Successor: new(rescue.Successor)}
		}, "the rescued side (10.0.0.3:7000)", "--undo --dry-run` on 10.0.0.3:7000", "--join"},
		{TooFewCopies, func(f *facts) {
			f.rescuedWithout(1, 2)
			f.split = &rescue.Split{Others: []string{"10.0.0.2:7000"}}
		}, "the old side (10.0.0.2:7000) has continued", "--undo --dry-run", "min-copies"},
		{DataAway, func(f *facts) {
			f.m.Groups[0].Primary, f.m.Groups[0].InSync = state.Member{Node: state.NoNode}, f.m.Groups[0].InSync[1:]
			f.rescuedWithout(1, 2)
		}, "no node in service has all", "bring back 10.0.0.2:7000, 10.0.0.3:7000, or repair the network to them; if that is impossible", "node rm"},
		{Degraded, func(f *facts) {
			f.rescuedWithout(2)
			f.nodes[2].Self = &Self{Rescue: &RescueStatus{Pending: rescue.Pending{Successor: &rescue.Successor{Diverged: true}}}}
		}, "fewer than 3 copies", "10.0.0.3:7000, which may have writes that this cluster lacks", "loses nothing"},
		{Degraded, func(f *facts) {
			f.rescuedWithout(2)
			f.nodes[2].Self = &Self{Rescue: &RescueStatus{Pending: rescue.Pending{Successor: new(rescue.Successor)}}}
		}, "fewer than 3 copies", "rescue --join` on 10.0.0.3:7000", "add new"},
		{ShuttingDown, func(f *facts) { f.m.ShutDown = true }, "shutting down", "", ""},
		{NoRoomToVote, func(f *facts) {
			f.lease = false
			f.down(1)
			f.nodes[2].Self.NoRoom = &NoRoom{Path: "/srv", For: "log", Seconds: 7}
		}, "10.0.0.3:7000: no space in /srv for raft's log, for 7s", "free space", "10.0.0.2"},
		{NoMajority, func(f *facts) { f.lease = false; f.down(1, 2) }, "only 1 of the 3", "start 10.0.0.2:7000, 10.0.0.3:7000, or repair the network", "--vnodes 0"},
		{NoMajority, func(f *facts) { f.lease, f.voters = false, f.voters[:2]; f.down(1) }, "only 1 of the 2", "--vnodes 0", "10.0.0.3"},
		{CutOff, func(f *facts) { f.lease, f.nodes[0].Self.Lease = false, false }, "the leader 10.0.0.3:7000", "network", "start 10"},
		{CutOff, func(f *facts) { f.lease, f.nodes[0].Self.Lease, f.nodes[2].Self = false, false, nil }, "cannot reach the leader", "repair the network to 10.0.0.3:7000", "start 10"},
		{Electing, func(f *facts) {
			f.lease = false
			for i := range f.nodes {
				f.nodes[i].Self = &Self{}
			}
		}, "electing a leader", "a few seconds", "10.0.0"},
		{DisksLost, func(f *facts) {
			f.m.Groups[0].Primary, f.m.Groups[0].InSync = state.Member{Node: state.NoNode}, f.m.Groups[0].InSync[:1]
			f.m.Groups[0].NoCopy = 1
		}, "drives with their only copies have failed", "recover force", ""},
		{DataAway, func(f *facts) {
			f.m.Groups[0].Primary, f.m.Groups[0].InSync = state.Member{Node: state.NoNode}, f.m.Groups[0].InSync[1:2]
			f.down(1)
		}, "10.0.0.2:7000 is down", "start 10.0.0.2:7000", "10.0.0.3"},
		{Returning, func(f *facts) {
			f.m.Groups[0].Primary = state.Member{Node: state.NoNode}
			for _, n := range f.m.Nodes {
				n.Inc = 2
			}
			f.down(1)
		}, "wait for the rest", "automatically after 30s", "start"},
		{TooFewCopies, func(f *facts) { f.down(1, 2) }, "writes to 1 of 1 groups wait", "start 10.0.0.2:7000, 10.0.0.3:7000", ""},
		{Slow, func(f *facts) { f.waits = []Wait{{Node: "10.0.0.1:7000", For: "disk", Writes: 1, Seconds: 12}} }, "1 write", "its drives", ""},
		{DisksLost, func(f *facts) {
			f.m.Groups[0].NoCopy = 1
			f.unmount()
		}, "missing: drive /srv/b of 10.0.0.2:7000", "mount drive /srv/b of 10.0.0.2:7000", "start"},
		{DiskMissing, func(f *facts) { f.unmount() }, "missing: drive /srv/b of 10.0.0.2:7000", "mount it", "copies"},
		{DiskMissing, func(f *facts) {
			f.m.Groups[0].InSync = f.m.Groups[0].InSync[:2]
			f.unmount()
		}, "1 of 1 groups have fewer than 3 copies", "disk remove", "down"},
		{Degraded, func(f *facts) { f.down(2); f.unmount() }, "10.0.0.3:7000 is down", "start 10.0.0.3:7000", "/srv/a"},
		{Running, func(f *facts) { f.nodes[0].Self.Disks[0].Near = true }, "running", "", ""},
		{SlowNode, func(f *facts) { f.slow = []string{"10.0.0.3:7000"} }, "10.0.0.3:7000 cannot keep up", "network to 10.0.0.3:7000", "start"},
		{DriveSlow, func(f *facts) {
			f.slowDrives = []manage.SlowDrive{{Node: "10.0.0.3:7000", Path: "/srv/b", Call: "sync", Latency: time.Second, Peers: time.Millisecond}}
		}, "drive /srv/b of 10.0.0.3:7000 is slow: a sync takes 1s, against 1ms", "replace it", "start"},
		{Detour, func(f *facts) { f.detours = []string{"10.0.0.1:7000", "10.0.0.3:7000"} }, "through other nodes", "between 10.0.0.1:7000, 10.0.0.3:7000", "start"},
		{Degraded, func(f *facts) { f.down(2) }, "10.0.0.3:7000 is down", "start 10.0.0.3:7000", "10.0.0.2"},
		{Degraded, func(f *facts) { f.m.Nodes[2].Up = false }, "started, but not in service yet: 10.0.0.3:7000", "", "is down"},
		{Degraded, func(f *facts) {
			f.down(2)
			other := state.NodeID(7)
			f.nodes[2].Taken = &other
		}, "node 7 uses its address 10.0.0.3:7000", "give each its own", "is down"},
		{Moving, func(f *facts) { f.m.Groups[0].Target = []state.NodeID{0, 1} }, "being moved", "", ""},
		{Running, func(*facts) {}, "running", "", ""},
	} {
		f := situation(c.change)
		d := diagnose(f)
		if d.Condition != c.is || !strings.Contains(d.text, c.text) || !strings.Contains(d.next, c.next) || c.next == "" && d.next != "" ||
			c.never != "" && strings.Contains(d.text+d.next, c.never) {
			t.Errorf("%s: %+v", c.is, d)
		}
		seen[c.is] = true
	}
	page, err := os.ReadFile("../../docs/reference/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, is := range Conditions {
		if !seen[is] {
			t.Errorf("%s was not tried", is)
		}
		if !strings.Contains(string(page), "| `"+string(is)+"` |") {
			t.Errorf("alerts.md has no row for %s", is)
		}
	}
}
