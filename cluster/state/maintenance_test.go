package state

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// upCluster is a formatted map at level 3 whose nodes are all in service and vote.
type upCluster struct {
	t *testing.T
	m *Map
}

func newUpCluster(t *testing.T, copies int, names ...string) *upCluster {
	c := &upCluster{t, New()}
	for i := range names {
		c.must(Command{Register: &Register{UUID: fmt.Sprint("u", i), Addr: fmt.Sprintf("10.0.0.%d:7000", i+1), VNodes: 64, Inc: 1}})
		c.must(Command{InService: &InService{Members: []Member{{NodeID(i), 1}}, Leased: c.leased()}})
	}
	c.must(Command{Format: &Format{Cluster: "c", Copies: copies, PGs: 64, Level: 3}})
	for i, name := range names {
		if name != "" {
			c.must(Command{NameNode: &NameNode{By: Member{NodeID(i), 1}, To: name}})
		}
	}
	return c
}

func (c *upCluster) leased(except ...NodeID) (list []Member) {
	for _, n := range c.m.Nodes {
		if !n.Ended && (len(except) == 0 || except[0] != n.ID) {
			list = append(list, c.m.Current(n.ID))
		}
	}
	return list
}

func (c *upCluster) voters() (list []NodeID) {
	for _, n := range c.m.Nodes {
		list = append(list, n.ID)
	}
	return list
}

func (c *upCluster) do(cmd Command) (r Result) {
	cmd.Time = time.Unix(1e9, 0)
	c.m, r = c.m.Apply(c.m.Index+1, &cmd)
	return r
}

func (c *upCluster) must(cmd Command) {
	c.t.Helper()
	if r := c.do(cmd); r.Code != OK {
		c.t.Fatal(r.Error)
	}
}

func (c *upCluster) start(id NodeID, restart bool) Result {
	return c.do(Command{StartMaintenance: &StartMaintenance{Node: id, For: time.Hour, Restart: restart, Voters: c.voters(), Leased: c.leased()}})
}

func (c *upCluster) end(id NodeID) {
	c.must(Command{Ended: &Ended{Members: []Member{c.m.Current(id)}, Leased: c.leased(id)}})
}

func (c *upCluster) restart(id NodeID) {
	n := c.m.Node(id)
	c.must(Command{Register: &Register{UUID: n.UUID, Addr: n.Addr, VNodes: 64, Cluster: "c", PrevInc: n.Inc, Inc: n.Inc + 1, Leased: c.leased(id)}})
	c.must(Command{InService: &InService{Members: []Member{c.m.Current(id)}, Leased: c.leased()}})
}

func (c *upCluster) refuses(id NodeID, restart bool, words string) {
	c.t.Helper()
	if r := c.start(id, restart); r.Code != Busy || !strings.Contains(r.Error, words) {
		c.t.Errorf("node %d: got %d %q, want a refusal with %q", id, r.Code, r.Error, words)
	}
}

func TestNodesTakeTurnsInMaintenance(t *testing.T) {
	c := newUpCluster(t, 3, "a", "b", "c", "d", "e")
	if r := c.start(0, true); r.Code != OK {
		t.Fatal(r.Error)
	}
	c.refuses(1, true, "below min-copies, so writes would wait; node a is restarting")
	c.end(0)
	c.refuses(1, true, "node a is restarting")
	c.restart(0)
	if c.m.InMaintenance(0) {
		t.Error("the maintenance outlasts the restart")
	}
	c.refuses(1, true, "node a is resyncing")
	if o := c.m.StopObstacles([]NodeID{1}, c.voters(), c.leased()); !o.Temporary {
		t.Error("a resync is not worth waiting for")
	}
	c.end(0)
	if o := c.m.StopObstacles([]NodeID{1}, c.voters(), c.leased()); o.Temporary || o.Permit(true) {
		t.Errorf("with a dead node: %+v", o)
	}
	if r := c.start(0, false); r.Code != OK {
		t.Errorf("a node that is down already: %s", r.Error)
	}
	c.must(Command{StartMaintenance: &StartMaintenance{Node: 1, For: time.Hour, Force: true, Voters: c.voters(), Leased: c.leased()}})
}

func TestMaintenanceKeepsTheQuorum(t *testing.T) {
	c := newUpCluster(t, 2, "a", "b")
	c.refuses(0, false, "1 of 2 voters would remain, and it needs 2; the cluster has too few nodes")
	if r := c.start(0, true); r.Code != OK {
		t.Errorf("a cluster of two can never restart a node: %s", r.Error)
	}
	c.refuses(1, true, "node a is restarting")
}

func TestMaintenanceEnds(t *testing.T) {
	c := newUpCluster(t, 3, "a", "b", "c")
	c.start(0, false)
	first := c.m.Node(0).Maintenance.Index
	c.start(0, true)
	if c.restart(0); !c.m.InMaintenance(0) {
		t.Fatal("a reboot has ended an operator's maintenance")
	}
	c.start(0, false)
	if r := c.do(Command{EndMaintenance: &EndMaintenance{Node: 0, Expired: first}}); r.Code != Stale {
		t.Error("a renewed maintenance has expired by its first time")
	}
	for range 2 {
		c.must(Command{EndMaintenance: &EndMaintenance{Node: 0}})
	}
	for _, d := range []time.Duration{0, -time.Hour, MaintenanceMax + 1} {
		if r := c.do(Command{StartMaintenance: &StartMaintenance{For: d}}); r.Code != Invalid || c.m.InMaintenance(0) {
			t.Errorf("for %v: %+v", d, r)
		}
	}
}

func TestNodeInMaintenanceIsTheLastPrimary(t *testing.T) {
	c := newUpCluster(t, 3, "a", "b", "c")
	c.start(0, false)
	was := c.m
	c.end(1)
	for i, g := range c.m.Groups {
		if c.m.PreferredPrimary(g) == 0 || was.Groups[i].Primary.Node == 1 && g.Primary.Node != 2 {
			t.Fatalf("group %+v prefers node %d", g, c.m.PreferredPrimary(g))
		}
	}
	c.end(2)
	if g := c.m.Groups[0]; g.Primary.Node != 0 {
		t.Errorf("the last node does not serve group %+v", g)
	}
}

func TestNodeNames(t *testing.T) {
	c := newUpCluster(t, 1, "alpha", "twin", "Twin", "0", "self", "")
	for id, want := range []string{"alpha", "1", "2", "3", "4", "5"} {
		if got := c.m.NodeName(NodeID(id)); got != want {
			t.Errorf("node %d is called %q, want %q", id, got, want)
		}
	}
	if a, b := c.m.NodeLabel(0), c.m.NodeLabel(1); a != "alpha (10.0.0.1:7000)" || b != "10.0.0.2:7000" {
		t.Errorf("labels %q and %q", a, b)
	}
	for text, want := range map[string]string{"ALPHA": "u0", "0": "u0", "10.0.0.3:7000": "u2", "5": "u5",
		"twin": "1 (10.0.0.2:7000), 2 (10.0.0.3:7000)", "": "no node", "6": "no node 6", "self": "no node", "\x1b[0m": `"\x1b[0m"`} {
		n, err := c.m.FindNode(text)
		if err == nil && n.UUID != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %+v, %v; want %s", text, n, err, want)
		}
	}
	if r := c.do(Command{NameNode: &NameNode{By: Member{0, 1}, To: "<b>"}}); r.Code != Invalid {
		t.Errorf("a name with markup: %+v", r)
	}
	if r := c.do(Command{NameNode: &NameNode{By: Member{0, 7}, To: "old"}}); r.Code != Stale {
		t.Errorf("a name from another incarnation: %+v", r)
	}
}

func FuzzNodeNameOf(f *testing.F) {
	for _, host := range []string{"node1.example.org", "-rf", "<b>\x1b\n", "büro", "...", strings.Repeat("é", 80)} {
		f.Add(host)
	}
	f.Fuzz(func(t *testing.T, host string) {
		name := NodeNameOf(host)
		if name != "" && (CheckNodeName(name) != nil || name[0] == '-' || strings.ContainsAny(name, "<>&\"' ,:/\x1b\n")) {
			t.Errorf("%q becomes %q", host, name)
		}
	})
}
